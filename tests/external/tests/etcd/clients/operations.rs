//! The commands of `etcdctl` for operators.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::command::run;
use serde_json::Value;

use super::{Etcdctl, on_kvd};

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_inspects_changes_and_saves_the_cluster() -> Result<()> {
    on_kvd(async |etcdctl, cluster| {
        let follower = members(etcdctl, cluster.leader().await?).await?;
        maintenance(etcdctl).await?;
        changes(etcdctl, follower).await
    })
    .await
}

/// It writes for a minute. Its verdict is about speed, which depends on what else the machine runs.
#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_check_perf_meets_no_error() -> Result<()> {
    on_kvd(async |etcdctl, _| {
        let output = etcdctl.output("check perf", "").await?;
        let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        let verdict = printed.rsplit('\r').next().unwrap_or_default();
        println!("{verdict}");
        let is_complete =
            ["Throughput", "Slowest request", "Stddev"].iter().all(|part| verdict.contains(part));
        ensure!(is_complete && !printed.to_lowercase().contains("error"), "{printed}");
        ensure!(etcdctl.revision("get absent").await? > 100, "it has hardly written");
        etcdctl.prints("get --prefix --keys-only /etcdctl-check-perf/", "").await
    })
    .await
}

/// Checks that the list of members and their statuses agree. Returns the id of a follower.
async fn members(etcdctl: &Etcdctl, leader: usize) -> Result<u64> {
    let listed = wait_until(WAIT_TIMEOUT, "all members are listed with their URLs", async || {
        let list = etcdctl.json("member list").await?;
        let ids = etcdctl.urls.iter().map(|url| {
            let mut members = list["members"].as_array().into_iter().flatten();
            members.find(|member| member["clientURLs"][0] == **url).and_then(|member| member["ID"].as_u64())
        });
        ids.collect::<Option<Vec<u64>>>().with_context(|| list.to_string())
    });
    let ids = listed.await?;
    ensure!(ids.iter().collect::<BTreeSet<_>>().len() == 3, "{ids:?}");
    let statuses = etcdctl.json("endpoint status").await?;
    for (i, id) in ids.iter().enumerate() {
        let status = &statuses[i]["Status"];
        ensure!(
            status["header"]["member_id"] == *id && status["leader"] == ids[leader],
            "{ids:?}: {statuses}"
        );
        ensure!(status["dbSize"].as_u64() > Some(0) && status["version"].is_string(), "{status}");
    }
    // With `--cluster`, it finds the others through the list of members.
    let health = Etcdctl::new(&etcdctl.urls[..1]).json("endpoint health --cluster").await?;
    ensure!(column(&health, "/health") == [true; 3], "{health}");
    Ok(ids[(leader + 1) % 3])
}

async fn maintenance(etcdctl: &Etcdctl) -> Result<()> {
    let mut hashes = Vec::new();
    for value in ["1", "2"] {
        let revision = etcdctl.revision(&format!("put hashed {value}")).await?;
        // A member that has not applied the revision yet refuses, also in etcd.
        let hash = async || etcdctl.json(&format!("endpoint hashkv --rev={revision}")).await;
        let found = column(&wait_until(WAIT_TIMEOUT, "all members hash", hash).await?, "/HashKV/hash");
        ensure!(found[0].is_u64() && found == vec![found[0].clone(); 3], "{found:?}");
        hashes.push(found[0].clone());
    }
    ensure!(hashes[0] != hashes[1], "the hash ignores a value");
    etcdctl.prints("alarm list", "").await?;
    etcdctl.prints("alarm disarm", "").await?;
    let printed = etcdctl.run("defrag").await?;
    ensure!(printed.matches("Finished defragmenting").count() == 3, "{printed}");
    Ok(())
}

async fn changes(etcdctl: &Etcdctl, follower: u64) -> Result<()> {
    let printed = etcdctl.run(&format!("move-leader {follower:x}")).await?;
    ensure!(printed.ends_with(&format!(" to {follower:x}")), "{printed}");
    let (one, directory) = (Etcdctl::new(&etcdctl.urls[..1]), tempfile::tempdir()?);
    let printed = one.run("member add fourth --learner --peer-urls=http://127.0.0.1:1").await?;
    ensure!(printed.contains("fourth=http://127.0.0.1:1"), "{printed}");
    let id = printed.split(' ').nth(1).context("an id")?;
    one.run(&format!("member update {id} --peer-urls=http://127.0.0.1:2")).await?;
    let printed = one.run("member list").await?;
    ensure!(printed.contains(&format!("{id}, unstarted, , http://127.0.0.1:2, , true")), "{printed}");
    one.fails(&format!("member promote {id}"), "in sync with leader").await?;
    one.run(&format!("member remove {id}")).await?;
    let directory = directory.path().display();
    one.run(&format!("snapshot save {directory}/snapshot")).await?;
    let restore = format!("snapshot restore {directory}/snapshot --data-dir={directory}/restored");
    run(Command::new("etcdutl").args(restore.split(' '))).map(drop)
}

/// One field of each endpoint's answer.
fn column(answers: &Value, pointer: &str) -> Vec<Value> {
    let answers = answers.as_array().into_iter().flatten();
    answers.map(|answer| answer.pointer(pointer).cloned().unwrap_or_default()).collect()
}
