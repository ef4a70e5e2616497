//! A running cluster changes its authorities and certificates.

use std::fs;

use anyhow::{Result, ensure};
use quorumkv_secure::{ClientTls, Trust};
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::compare_states::{check_serving, wait_identical};
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

use crate::secure::raw::Raw;

/// Reloads all nodes, and waits until each accepts or refuses the administrator of `user`, who trusts `trusted`.
async fn reload(cluster: &Cluster, trusted: &Certs, user: &Certs, is_accepted: bool) -> Result<()> {
    let identity = (user.admin().join("cert.pem"), user.admin().join("key.pem"));
    let tls = ClientTls::new(Trust::Authority(trusted.ca()), Some(identity))?;
    for i in cluster.running() {
        cluster.reload(i)?;
        let has_reloaded = async || {
            let opened = Raw::open(cluster.endpoint(i), &tls).await.map(drop);
            ensure!(opened.is_ok() == is_accepted, "node {i}: {opened:?}");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the node has read its files", has_reloaded).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_authority_needs_no_restart() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let mut cluster = Cluster::builder().secure().start(&zookeeper).await?;
    let (old, new) = (cluster.certs().clone(), Certs::new()?);
    let install = |files: &[&str]| {
        files.iter().try_for_each(|file| fs::copy(new.node().join(file), old.node().join(file)).map(drop))
    };
    let load = Load::start(&cluster, "old", 1, 10);
    load.progress(5).await?;

    for (file, folder) in [("ca.pem", old.node()), ("client-ca.pem", old.node()), ("ca.pem", old.admin())] {
        let both = [fs::read(folder.join(file))?, fs::read(new.node().join(file))?].concat();
        fs::write(folder.join(file), both)?;
    }
    reload(&cluster, &old, &new, true).await?;

    // Until the key that fits has arrived too, the nodes keep the old pair.
    install(&["cert.pem"])?;
    cluster.reload(0)?;
    let has_complained = async || {
        ensure!(cluster.log(0)?.lines().any(|line| line.contains("ERROR") && line.contains("key.pem")));
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the key that does not fit is logged", has_complained).await?;
    reload(&cluster, &old, &old, true).await?;
    install(&["key.pem"])?;
    reload(&cluster, &new, &new, true).await?;
    load.progress(5).await?;
    let record = load.stop().await?;

    install(&["ca.pem", "client-ca.pem"])?;
    reload(&cluster, &new, &old, false).await?;
    cluster.use_certs(&new)?;
    // Only now are links opened with the new certificates.
    cluster.stop(&[0]).await?;
    cluster.restart(&[0]).await?;
    check_serving(&cluster, &[0, 1, 2]).await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    cluster.end_without(&[&old.secrets()?[0]]).await
}
