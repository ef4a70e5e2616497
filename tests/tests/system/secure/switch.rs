//! A plain cluster and its keepers become closed by rolling restarts (docs/design/security.md#switching).

use anyhow::{Result, ensure};
use quorumkv_protocol::ErrorCode;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::secrets::ensure_no_secrets;
use tokio::task::block_in_place;

use crate::secure::raw::{Raw, client_hello};

async fn restart_keepers(keepers: &mut [Keeperd], flags: &[String], load: &Load) -> Result<()> {
    for i in 0..keepers.len() {
        block_in_place(|| {
            let keeper = &mut keepers[i];
            ensure!(keeper.stop()?.success(), "{}", keeper.log());
            ["--secure", "--tls", "--login"].into_iter().for_each(|flag| keeper.remove_arguments(flag));
            flags.iter().for_each(|flag| keeper.add_argument(flag));
            keeper.restart()?;
            keepers.iter_mut().try_for_each(Keeperd::wait_for_leader)
        })?;
        load.progress(5).await?;
    }
    Ok(())
}

async fn restart_nodes(cluster: &Cluster, flags: &[String], load: &Load) -> Result<()> {
    for i in 0..cluster.size() {
        cluster.stop(&[i]).await?;
        cluster.start_node_with(i, |arguments| arguments.extend_from_slice(flags))?;
        cluster.wait_ready().await?;
        load.progress(5).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_on_the_way_from_plain_through_allow_to_require() -> Result<()> {
    let certs = Certs::new()?;
    let allow = [certs.flag(), "--tls=allow".to_owned(), "--login=allow".to_owned()];
    let mut keepers = Keeperd::start_ensemble(3, &["--tick-time=200ms", "--max-session-timeout=60s"])?;
    let addresses: Vec<String> = keepers.iter().map(Keeperd::address).collect();
    let mut cluster = Cluster::builder().prepare(&addresses.join(",")).await?;
    cluster.restart(&[0, 1, 2]).await?;

    let plain = Load::start(&cluster, "plain", 2, 10);
    restart_keepers(&mut keepers, &allow, &plain).await?;
    restart_nodes(&cluster, &allow, &plain).await?;

    cluster.use_certs(&certs)?;
    let secure = Load::start(&cluster, "secure", 2, 10);
    let open_connections = async || -> Result<f64> {
        let mut count = 0.0;
        for i in 0..3 {
            count += cluster.metric(i, "kvd_security_plain_connections").await?;
            count += cluster.metric(i, "kvd_security_anonymous_connections").await?;
        }
        Ok(count)
    };
    ensure!(open_connections().await? > 0.0, "the plain clients are not counted");
    let mut record = plain.stop().await?;
    let have_moved = async || {
        ensure!(open_connections().await? == 0.0);
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "no connection is plain or anonymous", have_moved).await?;

    restart_nodes(&cluster, &allow[..1], &secure).await?;
    restart_keepers(&mut keepers, &allow[..1], &secure).await?;
    // An election shows that the nodes can use the closed keepers.
    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    secure.progress(20).await?;
    record.merge(secure.stop().await?);
    record.verify_without_failures(&wait_identical(&cluster).await?)?;

    let mut raw = Raw::connect(cluster.endpoint(cluster.running()[0]), None).await?;
    ensure!(raw.refusal(&client_hello()).await?.0 == ErrorCode::NotPermitted);
    for keeper in &keepers {
        ensure_no_secrets(
            keeper.directory(),
            &certs.secrets()?.iter().map(String::as_str).collect::<Vec<_>>(),
        )?;
    }
    cluster.end_without(&[]).await
}
