//! `kvd dev --secure`.

use anyhow::{Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, paste, run_kvctl};

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_line_opens_a_cluster_that_is_closed_also_at_the_next_start() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let [base_port, keeper_port] = ports.flags();
    let directory = format!("--data-dir={}", place.path().join("a cluster").display());
    let etcd = format!("--etcd-port={}", ports.etcd(0));
    let first = [directory.clone(), base_port, keeper_port, etcd, "--secure".to_owned()];
    for (start, arguments) in [&first[..], &[directory]].into_iter().enumerate() {
        let dev = Dev::start(arguments)?;
        dev.until_begun().await?;
        let export = dev.until("  export KVCTL_SECURE=").await?;
        dev.until(&format!("  etcdctl --endpoints=https://127.0.0.1:{},", ports.etcd(0))).await?;
        let [put, get, _] = dev.pasteable()?;
        if start == 0 {
            paste(&format!("{export}; {put}"))?;
        }
        ensure!(paste(&format!("{export}; {get}"))?.stdout.starts_with(b"hello"));
        let stranger = run_kvctl(&ports, &["get", "greeting"]).await?;
        ensure!(stranger.status.code() == Some(8), "{stranger:?}");
        let secret = std::fs::read_to_string(dev.directory()?.join("certs/localhost/zookeeper.secret"))?;
        ensure!(!dev.interrupt().await?.contains(secret.trim()));
    }
    Ok(())
}
