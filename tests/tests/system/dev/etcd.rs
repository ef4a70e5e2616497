//! `kvd dev --etcd`. The lines for etcdctl and curl are pasted in `tests/external`, which has those programs.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{MemberListRequest, RangeRequest};
use quorumkv_tests::dev::{Dev, Ports, paste};

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_endpoints_serve_the_keys_of_kvctl_also_at_the_next_start() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let [base_port, keeper_port] = ports.flags();
    let directory = format!("--data-dir={}", place.path().join("cluster").display());
    let first = [directory.clone(), base_port, keeper_port, format!("--etcd-port={}", ports.etcd(0))];
    let expected: Vec<String> = (0..3).map(|i| format!("127.0.0.1:{}", ports.etcd(i))).collect();
    for (start, arguments) in [&first[..], &[directory]].into_iter().enumerate() {
        let dev = Dev::start(arguments)?;
        dev.until_begun().await?;
        dev.until(&format!("  etcdctl --endpoints={} get greeting", expected.join(","))).await?;
        if start == 0 {
            let [put, ..] = dev.pasteable()?;
            paste(&put)?;
        }
        for endpoint in &expected {
            let client = Client::connect(endpoint).await?;
            let found = client.call(RangeRequest::key("greeting")).await?;
            ensure!(found.kvs.first().context("the key of kvctl")?.value == "hello");
            let members = client.call(MemberListRequest::default()).await?.members;
            let url = [format!("http://{endpoint}")];
            ensure!(members.iter().any(|member| member.client_urls == url), "{members:?}");
        }
        dev.interrupt().await?;
    }
    Ok(())
}
