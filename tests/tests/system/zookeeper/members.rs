//! Membership changes while the cluster serves.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Members, NodeId};
use quorumkv_tests::cluster::compare_states::{LOCAL, wait_identical};
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;

/// The exit code of a node that was removed.
const REMOVED: i32 = 3;

/// The exit code of a node whose data directory is a copy of a running one's.
const DUPLICATE: i32 = 4;

/// Runs `kvctl member …`, which has to succeed.
pub(crate) async fn member(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = cluster.kvctl(&[&["member"], arguments].concat()).await?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "kvctl member {arguments:?} exited with {}: {err}", output.status);
    Ok(out.into_owned())
}

/// Waits for these voters, in any order, and no other member.
pub(crate) async fn wait_voters(cluster: &Cluster, nodes: &[usize]) -> Result<Members> {
    let client = cluster.client_of(nodes);
    let mut expected: Vec<&str> = nodes.iter().map(|&i| cluster.endpoint(i)).collect();
    expected.sort_unstable();
    let as_expected = async || -> Result<Members> {
        let members = client.members().await?;
        let mut found: Vec<&str> =
            members.members.iter().map(|known| known.member.address.as_str()).collect();
        found.sort_unstable();
        let all_vote = members.members.iter().all(|known| known.votes);
        ensure!(all_vote && members.committed && found == expected, "the members are {:?}", members.members);
        Ok(members)
    };
    Ok(wait_until(WAIT_TIMEOUT * 2, &format!("the voters are {nodes:?}"), as_expected).await?)
}

pub(crate) fn id_at(members: &Members, address: &str) -> Result<NodeId> {
    let known = members.members.iter().find(|known| known.member.address == address);
    Ok(known.with_context(|| format!("no member is at {address}"))?.member.node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_from_one_to_five_and_shrinks_to_three_under_load() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(4).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 8, 32);
    load.progress(200).await?;
    for new in 1..5 {
        cluster.start_spare(new).await?;
        let told = member(&cluster, &["add", cluster.endpoint(new), "-o", "table"]).await?;
        ensure!(told.contains("is a voter"), "{told}");
        let nodes: Vec<_> = (0..=new).collect();
        wait_voters(&cluster, &nodes).await?;
        load.progress(100).await?;
    }
    // Remove the leader, and then another node.
    for _ in 0..2 {
        let leader = cluster.leader().await?;
        member(&cluster, &["remove", cluster.endpoint(leader)]).await?;
        let ended = cluster.wait_ended(leader).await?;
        ensure!(ended.code() == Some(REMOVED), "a removed node exited with {ended}");
        cluster.start_node(leader)?;
        let ended = cluster.wait_ended(leader).await?;
        ensure!(ended.code() == Some(REMOVED), "after a restart, it exited with {ended}");
        wait_voters(&cluster, &cluster.running()).await?;
        load.progress(100).await?;
    }
    ensure!(cluster.running().len() == 3);
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_comes_back_under_a_new_identity_during_writes() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 32, 32);
    load.reach(3_000).await?;
    let lost = (cluster.leader().await? + 1) % 3;
    let before = id_at(&wait_voters(&cluster, &[0, 1, 2]).await?, cluster.endpoint(lost))?;
    cluster.kill(lost)?;
    fs::remove_dir_all(cluster.data_dir(lost))?;
    cluster.start_node(lost)?;
    load.reach(10_000).await?;
    let members = wait_voters(&cluster, &[0, 1, 2]).await?;
    wait_until(WAIT_TIMEOUT, "the old identity is gone", async || {
        let members = cluster.client().members().await?;
        ensure!(id_at(&members, cluster.endpoint(lost))? != before, "{before:?} is still there");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    ensure!(members.members.len() == 3);
    cluster.wait_ready().await?;
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    // Its vote counts: with it and one other the cluster serves.
    let other = (0..3).find(|&i| i != lost && i != 0).unwrap_or(0);
    cluster.kill(other)?;
    cluster.client().put("after", "all").await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_directory_is_deleted_exits_and_is_restored() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    let lost = cluster.leader().await?;
    // A running node may create a file in a directory that is about to be removed.
    cluster.pause(lost)?;
    fs::remove_dir_all(cluster.data_dir(lost))?;
    cluster.resume(lost)?;
    let ended = cluster.wait_ended(lost).await?;
    ensure!(ended.code() == Some(1), "it exited with {ended}");
    ensure!(cluster.log(lost)?.contains("is gone"), "it does not say why");
    cluster.client().put("key", "later").await?;
    cluster.start_node(lost)?;
    wait_voters(&cluster, &[0, 1, 2]).await?;
    cluster.wait_ready().await?;
    let value =
        cluster.client_of(&[lost]).get_with("key", LOCAL).await?.value.context("it is not restored")?;
    ensure!(value.value == "later");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_damaged_log_is_restored_and_its_old_data_is_kept() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    for i in 0..50 {
        client.put(format!("key-{i}"), format!("the value of number {i}")).await?;
    }
    let members = wait_voters(&cluster, &[0, 1, 2]).await?;
    let old = id_at(&members, cluster.endpoint(1))?;
    wait_identical(&cluster).await?;
    cluster.kill(1)?;
    let value = b"the value of number 20";
    let find = |bytes: &[u8]| bytes.windows(value.len()).position(|window| window == value);
    let mut files = fs::read_dir(cluster.data_dir(1).join("log"))?.map(|file| Ok(file?.path()));
    let files = files.by_ref().collect::<Result<Vec<_>>>()?;
    let holds = |path: &std::path::PathBuf| fs::read(path).is_ok_and(|bytes| find(&bytes).is_some());
    let log = files.into_iter().find(holds).context("it is not in the log")?;
    let mut bytes = fs::read(&log)?;
    let at = find(&bytes).context("it was there")?;
    bytes[at] ^= 1;
    fs::write(&log, &bytes)?;
    cluster.start_node(1)?;
    wait_until(WAIT_TIMEOUT, "it has another identity", async || {
        let members = wait_voters(&cluster, &[0, 1, 2]).await?;
        ensure!(id_at(&members, cluster.endpoint(1))? != old, "it is who it was");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    ensure!(cluster.log(1)?.contains("a part of this node's data is lost"), "it does not say so");
    let aside = cluster.data_dir(1).join("damaged-1").join("log");
    let kept = fs::read(aside.join(log.file_name().context("a name")?))?;
    ensure!(kept == bytes, "the damaged log was changed");
    cluster.wait_ready().await?;
    wait_identical(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_is_replaced_by_a_node_elsewhere() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).spares(1).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 8, 32);
    load.progress(200).await?;
    let dead = (cluster.leader().await? + 1) % 3;
    cluster.kill(dead)?;
    cluster.start_spare(3).await?;
    let told =
        member(&cluster, &["replace", cluster.endpoint(dead), cluster.endpoint(3), "-o", "json"]).await?;
    ensure!(told.contains("\"quorum\":2"), "{told}");
    let left: Vec<_> = (0..4).filter(|&i| i != dead).collect();
    wait_voters(&cluster, &left).await?;
    load.progress(100).await?;
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    // The dead node restarts and learns of its removal.
    cluster.start_node(dead)?;
    let ended = cluster.wait_ended(dead).await?;
    ensure!(ended.code() == Some(REMOVED), "it exited with {ended}");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_disk_knows_nothing_until_it_is_restored() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).memory().start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    let first = wait_voters(&cluster, &[0, 1, 2]).await?;
    let back = 2;
    // While the others do not answer, it cannot be restored.
    [0, 1].into_iter().try_for_each(|i| cluster.pause(i))?;
    cluster.kill(back)?;
    cluster.start_node(back)?;
    let local = cluster.client_of(&[back]);
    let read = async || Ok::<_, anyhow::Error>(local.get_with("key", LOCAL).await?.value);
    let value = wait_until(WAIT_TIMEOUT, "it answers what it has", read).await?;
    ensure!(value.is_none(), "it remembers {value:?}");
    [0, 1].into_iter().try_for_each(|i| cluster.resume(i))?;
    wait_until(WAIT_TIMEOUT, "it is restored", async || {
        let value = read().await?.context("it does not know the key")?;
        ensure!(value.value == "value");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    let members = wait_voters(&cluster, &[0, 1, 2]).await?;
    ensure!(id_at(&members, cluster.endpoint(back))? != id_at(&first, cluster.endpoint(back))?);
    cluster.wait_ready().await?;

    // All state is lost, so the nodes form a new cluster and report that.
    (0..3).try_for_each(|i| cluster.kill(i))?;
    (0..3).try_for_each(|i| cluster.start_node(i))?;
    // A client of the old cluster would reject the new cluster id.
    let client = cluster.client();
    client.put("other", "value").await?;
    ensure!(client.members().await?.cluster != first.cluster, "the cluster id is unchanged");
    ensure!(client.get("key").await?.value.is_none(), "the data is still there");
    let logs = (0..3).map(|i| cluster.log(i)).collect::<Result<Vec<_>, _>>()?;
    ensure!(logs.iter().any(|log| log.contains("forming a new cluster")), "no node logged the new cluster");
    client.put("key", "another").await?;
    // A graceful stop removes their in-memory data.
    cluster.stop(&[0, 1, 2]).await?;
    Ok(cluster.end().await?)
}

/// Waits for the last file that a new member creates. `cp` fails if a file is renamed while it runs.
pub(crate) async fn wait_membership_recorded(cluster: &Cluster, i: usize) -> Result<()> {
    let is_recorded = async || fs::metadata(cluster.data_dir(i).join("log/member-since"));
    wait_until(WAIT_TIMEOUT, "it has recorded its membership", is_recorded).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_data_directory_is_refused() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).spares(1).start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    wait_membership_recorded(&cluster, 0).await?;
    let (original, copy) = (cluster.data_dir(0), cluster.data_dir(3));
    let copied = std::process::Command::new("cp").arg("-a").args([original, copy]).status()?;
    ensure!(copied.success(), "cp exited with {copied}");
    cluster.start_node(3)?;
    let ended = cluster.wait_ended(3).await?;
    ensure!(ended.code() == Some(DUPLICATE), "it exited with {ended}");
    ensure!(cluster.log(3)?.contains("runs already at"), "it does not say why");
    // With the original stopped, the copy counts as a move, and the original is then refused.
    cluster.terminate(0).await?;
    fs::remove_dir_all(copy)?;
    let copied = std::process::Command::new("cp").arg("-a").args([original, copy]).status()?;
    ensure!(copied.success(), "cp exited with {copied}");
    cluster.start_node(3)?;
    wait_voters(&cluster, &[1, 2, 3]).await?;
    cluster.start_node(0)?;
    let ended = cluster.wait_ended(0).await?;
    ensure!(ended.code() == Some(DUPLICATE), "it exited with {ended}");
    cluster.wait_ready().await?;
    wait_voters(&cluster, &[1, 2, 3]).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_still_starting_is_awaited_until_the_timeout() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).spares(2).start_with_zookeeper().await?;
    cluster.start_node_with(1, |arguments| {
        arguments.retain(|argument| !argument.starts_with("--zookeeper="));
        arguments.push(format!("--zookeeper={}", cluster.endpoint(2)));
    })?;
    wait_until(WAIT_TIMEOUT, "it answers", async || cluster.status(1).await).await?;
    let began = Instant::now();
    let output = cluster.kvctl(&["member", "add", cluster.endpoint(1), "--timeout", "5s"]).await?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(4) && text.contains("has not joined a cluster yet"), "{text}");
    ensure!(began.elapsed() >= Duration::from_secs(5), "kvctl gave up after {:?}", began.elapsed());
    cluster.kill(1)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_changes_are_refused_without_effect() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let cluster = Cluster::builder().nodes(3).spares(1).start(&zookeeper).await?;
    let other = Cluster::builder().nodes(1).root("/other").start(&zookeeper).await?;
    let before = wait_voters(&cluster, &[0, 1, 2]).await?;
    let nowhere = cluster.endpoint(3).to_owned();
    let member = cluster.endpoint(1).to_owned();
    for (arguments, code, words) in [
        (vec!["add", other.endpoint(0)], 1, "another cluster"),
        (vec!["add", &nowhere], 5, "no node responds"),
        (vec!["add", &member], 4, "already"),
        (vec!["add", "nonsense"], 2, "nonsense"),
        (vec!["remove", "ffff:1"], 3, "no member"),
        (vec!["replace", &member, &nowhere], 5, "no node responds"),
        (vec!["promote", &member], 4, "already"),
    ] {
        let output = cluster.kvctl(&[&["member"], &arguments[..]].concat()).await?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(
            output.status.code() == Some(code) && text.contains(words) && text.lines().count() == 1,
            "kvctl member {arguments:?} exited with {}: {text}",
            output.status
        );
    }
    // Two of three would be left, of which one answers.
    let dead = (cluster.leader().await? + 1) % 3;
    let alive = (dead + 1) % 3;
    cluster.kill(dead)?;
    wait_until(WAIT_TIMEOUT, "the dead one is missed", async || {
        let members = cluster.client().members().await?;
        let missed = members.members.iter().any(|known| !known.live);
        ensure!(missed, "all of them are live");
        Ok::<_, anyhow::Error>(())
    })
    .await?;
    for arguments in
        [vec!["remove", cluster.endpoint(alive)], vec!["remove", "--dry-run", cluster.endpoint(alive)]]
    {
        let output = cluster.kvctl(&[&["member"], &arguments[..]].concat()).await?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.code() == Some(4) && text.contains("--force"), "{arguments:?}: {text}");
    }
    cluster.restart(&[dead]).await?;
    let after = wait_voters(&cluster, &[0, 1, 2]).await?;
    ensure!(after.configuration == before.configuration, "the configuration was changed");
    let last = other.kvctl(&["member", "remove", other.endpoint(0)]).await?;
    ensure!(last.status.code() == Some(4), "the last voter was removed");
    other.client().put("key", "value").await?;
    other.end().await?;
    Ok(cluster.end().await?)
}
