//! `kvctl verify` as a user runs it: on a healthy cluster, and on one that `kvd dev` does not run.

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::Cluster;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_holds_and_is_left_without_a_trace() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    client.put("kvctl-verify/mine", "stays").await?;
    for consistency in ["quorum", "local"] {
        let ran =
            cluster.kvctl(&["verify", "--seconds", "2", "--consistency", consistency, "-o", "json"]).await?;
        let (told, stdout) = (String::from_utf8_lossy(&ran.stderr), String::from_utf8_lossy(&ran.stdout));
        ensure!(ran.status.code() == Some(0), "{consistency}: {told}\n{stdout}");
        let json: Value = serde_json::from_str(&stdout)?;
        ensure!(json["verdict"] == "holds" && json["cleaned_up"] == true, "{json}");
        ensure!(json["stale"].is_object() == (consistency == "local"), "{json}");
        ensure!(json["transactional"]["verdict"] == "holds", "{json}");
    }
    let covered = verify_transactions(&cluster, &["--workload", "full"]).await?;
    ensure!(covered["old_reads"] == 0, "{covered}");
    ensure!(client.history_status().await?.settings.history.is_none(), "history is still off");
    client.enable_history(Default::default()).await?;
    let covered = verify_transactions(&cluster, &[]).await?;
    ensure!(covered["old_reads"] != 0, "{covered}");
    let left = client.scan("", Default::default()).await?;
    let keys: Vec<_> = left.items.iter().map(|item| item.key.clone()).collect();
    ensure!(keys == ["kvctl-verify/mine"], "{keys:?}");
    let ran = cluster.kvctl(&["verify", "--chaos"]).await?;
    let told = String::from_utf8_lossy(&ran.stderr);
    ensure!(ran.status.code() == Some(8) && told.contains("kvd dev"), "{told}");
    cluster.end().await?;
    Ok(())
}

/// Runs `kvctl verify`, and returns what the check of the transactional workload has covered.
async fn verify_transactions(cluster: &Cluster, more: &[&str]) -> Result<Value> {
    let ran = cluster.kvctl(&[&["verify", "--seconds", "3", "-o", "json"], more].concat()).await?;
    let (told, stdout) = (String::from_utf8_lossy(&ran.stderr), String::from_utf8_lossy(&ran.stdout));
    ensure!(ran.status.code() == Some(0), "{told}\n{stdout}");
    let covered = serde_json::from_str::<Value>(&stdout)?["transactional"]["checked"].take();
    for kind in ["transactions", "reads", "events", "leases", "locks"] {
        ensure!(covered[kind].as_u64() > Some(0), "no {kind}: {stdout}");
    }
    Ok(covered)
}
