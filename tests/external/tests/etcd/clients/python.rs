//! Two Python clients from PyPI, with their default settings: aetcd over gRPC, and etcd3gw over JSON.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::command::run;

use super::{on_etcd, on_kvd};
use crate::python::python;

const CLIENTS: &[&str] = &["aetcd==1.0.0", "etcd3gw==2.7.0"];
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/etcd/clients/clients.py");

#[tokio::test(flavor = "multi_thread")]
async fn python_clients_work_over_grpc_and_json() -> Result<()> {
    let python = python(CLIENTS)?;
    let conforms = |url: &str| {
        for client in ["aetcd", "etcd3gw"] {
            let printed = run(Command::new(&python).args([SCRIPT, url, client]))?;
            ensure!(printed.ends_with("all is well\n"), "{client}: {printed}");
        }
        Ok(())
    };
    on_etcd(async |etcdctl| conforms(&etcdctl.urls[0])).await.context("etcd")?;
    // A follower has to forward the writes and the renewals.
    on_kvd(async |etcdctl, cluster| conforms(&etcdctl.urls[(cluster.leader().await? + 1) % 3])).await
}
