//! Ensembles that shrink to one server, are rescued or lose all disks, and the old directories that return.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorumkv_tests::keeperd::Keeperd;
use zookeeper_client::{Acls, Client, CreateMode};

use super::ensemble::{SUPER, change, connect, names, wait_for_log};

const REFUSAL: &str = "refusing to serve";

/// Servers, and the znodes that they have acknowledged.
struct Trial {
    servers: Vec<Keeperd>,
    list: Vec<String>,
    written: Vec<String>,
    zxid: i64,
}

impl Trial {
    fn plan(count: usize) -> Result<Self> {
        let servers = Keeperd::plan_ensemble(count, &["--reconfig-enabled", SUPER])?;
        Ok(Self { list: servers[0].list(), servers, written: Vec::new(), zxid: 0 })
    }

    /// Three running servers that all have one write.
    async fn of_three() -> Result<Self> {
        let mut trial = Self::plan(3)?;
        trial.start(0..3, 3)?;
        trial.expect_ensemble(3).await?;
        Ok(trial)
    }

    /// Starts these servers with the first `listed` entries of the list.
    fn start(&mut self, servers: impl IntoIterator<Item = usize>, listed: usize) -> Result<()> {
        servers.into_iter().try_for_each(|i| {
            self.servers[i].set_list(i + 1, &self.list[..listed]);
            self.servers[i].spawn()
        })
    }

    fn kill(&mut self, servers: impl IntoIterator<Item = usize>) -> Result<()> {
        servers.into_iter().try_for_each(|i| self.servers[i].kill())
    }

    async fn write(&mut self, server: usize) -> Result<()> {
        self.servers[server].wait_for_leader()?;
        let (name, mode) =
            (format!("n{}", self.written.len()), CreateMode::Persistent.with_acls(Acls::anyone_all()));
        let (stat, _) = connect(&self.servers[server]).await?.create(&format!("/{name}"), b"", &mode).await?;
        ensure!(stat.czxid > self.zxid, "the zxid {:#x} follows {:#x}", stat.czxid, self.zxid);
        self.zxid = stat.czxid;
        self.written.push(name);
        Ok(())
    }

    /// Waits until the first `count` servers are the voters, writes, and checks that each has all writes.
    async fn expect_ensemble(&mut self, count: usize) -> Result<()> {
        for server in &mut self.servers[..count] {
            match count {
                1 => server.wait_until("srvr", "Mode: standalone")?,
                _ => server.wait_until("mntr", &format!("zk_quorum_size\t{count}"))?,
            }
        }
        self.write(0).await?;
        for server in &self.servers[..count] {
            let found = names(server).await?;
            ensure!(
                self.written.iter().all(|name| found.contains(name)),
                "{found:?} lacks some of {:?}",
                self.written
            );
        }
        Ok(())
    }

    /// Waits until a server logs this reason, and checks that it does not serve.
    async fn expect_idle(&mut self, server: usize, reason: &str) -> Result<()> {
        wait_for_log(&self.servers[server], reason).await?;
        self.servers[server].wait_until("srvr", "not currently serving")
    }

    /// Gives the stopped first server a new directory, and `--rescue` with its old one.
    fn prepare_rescue(&mut self) -> Result<()> {
        let old = self.servers[0].set_data_aside()?;
        self.servers[0].add_argument(&format!("--rescue={}", old.display()));
        Ok(())
    }

    /// Starts the first of three servers alone, after it has missed a write.
    async fn with_stale_survivor() -> Result<Self> {
        let mut trial = Self::of_three().await?;
        trial.kill([0])?;
        trial.write(1).await?;
        trial.kill(1..3)?;
        trial.start([0], 0)?;
        trial.servers[0].wait_for_leader()?;
        Ok(trial)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_grows_and_shrinks_by_its_lists_with_all_disks_kept() -> Result<()> {
    let mut trial = Trial::plan(5)?;
    for listed in [0, 3, 5, 1, 3, 0, 5] {
        let count = listed.max(1);
        trial.start(0..count, listed)?;
        trial.expect_ensemble(count).await?;
        trial.kill(0..count)?;
    }
    ensure!(trial.servers[4].directory().join("data/.superseded/1/node.json").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_one_takes_effect_only_when_the_others_have_stopped() -> Result<()> {
    let mut trial = Trial::of_three().await?;
    trial.kill([0])?;
    trial.start([0], 0)?;
    wait_for_log(&trial.servers[0], "stop all others first").await?;
    trial.servers[0].stop()?;
    trial.start([0], 1)?;
    trial.expect_ensemble(3).await?;
    trial.kill(1..3)?;
    trial.expect_ensemble(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_reconfig_has_removed_wait_to_be_added_again() -> Result<()> {
    let mut trial = Trial::plan(3)?;
    trial.start([0], 1)?;
    trial.expect_ensemble(1).await?;
    // The client hears nothing while its reconfiguration is in progress.
    let connector = Client::connector().with_session_timeout(Duration::from_secs(40));
    let (client, others) = (connector.connect(&trial.servers[0].address()).await?, trial.list[1..].join(" "));
    client.auth("digest", b"super:secret").await?;
    trial.start(1..3, 3)?;
    client.update_ensemble(change(&others, ""), None).await?;
    trial.expect_ensemble(3).await?;
    // One of the two misses its removal.
    trial.kill([2])?;
    client.update_ensemble(change("", "2 3"), None).await?;
    wait_for_log(&trial.servers[1], "was removed from its ensemble").await?;
    trial.servers[1].stop()?;
    trial.expect_ensemble(1).await?;
    trial.start(1..3, 3)?;
    for server in 1..3 {
        trial.expect_idle(server, "set the old data aside").await?;
    }
    client.update_ensemble(change(&others, ""), None).await?;
    trial.expect_ensemble(3).await?;
    // The first server still has its list of one.
    trial.kill(0..3)?;
    trial.start([0], 1)?;
    trial.expect_idle(0, "there is no leader").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_majority_gives_way_to_a_rescued_server_without_a_list() -> Result<()> {
    let mut trial = Trial::of_three().await?;
    trial.kill(0..3)?;
    trial.prepare_rescue()?;
    trial.start([0], 0)?;
    trial.expect_ensemble(1).await?;
    trial.kill([0])?;
    trial.start(1..3, 3)?;
    trial.servers[1].wait_for_leader()?;
    trial.start([0], 0)?;
    for server in 1..3 {
        trial.expect_idle(server, "set the old data aside").await?;
    }
    trial.kill([0])?;
    trial.start([0], 3)?;
    trial.expect_ensemble(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_server_that_ran_alone_without_writes_returns_to_its_ensemble() -> Result<()> {
    let mut trial = Trial::with_stale_survivor().await?;
    trial.start(1..3, 3)?;
    trial.expect_idle(0, REFUSAL).await?;
    trial.kill(0..3)?;
    trial.start(0..3, 3)?;
    trial.expect_ensemble(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_with_diverged_writes_refuse_until_one_side_is_emptied() -> Result<()> {
    let mut trial = Trial::with_stale_survivor().await?;
    let zxid = trial.zxid;
    trial.write(0).await?;
    trial.kill([0])?;
    trial.start(0..3, 3)?;
    for server in 0..3 {
        trial.expect_idle(server, REFUSAL).await?;
    }
    trial.kill([0])?;
    trial.servers[0].lose_disk()?;
    trial.written.pop();
    trial.zxid = zxid;
    trial.start([0], 3)?;
    trial.expect_ensemble(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_is_refused_beside_a_quorum_and_works_once() -> Result<()> {
    let mut trial = Trial::of_three().await?;
    trial.kill([0])?;
    trial.prepare_rescue()?;
    trial.start([0], 3)?;
    wait_for_log(&trial.servers[0], "still runs with a quorum").await?;
    trial.servers[0].stop()?;
    trial.kill([1])?;
    trial.expect_idle(2, "there is no leader").await?;
    trial.start([0], 3)?;
    trial.servers[0].wait_for_leader()?;
    trial.start([1], 3)?;
    trial.expect_ensemble(3).await?;
    trial.kill(0..3)?;
    trial.servers[0].lose_disk()?;
    trial.start([0], 3)?;
    trial.expect_idle(0, "was rescued before").await?;
    trial.start(1..3, 3)?;
    trial.expect_ensemble(3).await?;
    trial.kill([0])?;
    trial.start([0], 3)?;
    trial.expect_ensemble(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn old_directories_do_not_outvote_a_rescue_that_has_left_no_mark() -> Result<()> {
    let mut trial = Trial::of_three().await?;
    trial.kill(0..3)?;
    trial.prepare_rescue()?;
    trial.start([0], 0)?;
    trial.expect_ensemble(1).await?;
    trial.kill([0])?;
    // A rescue from before 0.3.0 has written neither file.
    let [provenance, mark] =
        ["data/provenance.json", "aside/rescued"].map(|it| trial.servers[0].directory().join(it));
    [&provenance, &mark].into_iter().try_for_each(fs::remove_file)?;
    trial.start(0..3, 3)?;
    for server in 1..3 {
        trial.expect_idle(server, REFUSAL).await?;
    }
    ensure!(mark.exists(), "the source can be rescued again");
    trial.expect_idle(0, "a write would be on too few disks").await?;
    trial.kill(1..3)?;
    trial.servers[1..].iter_mut().try_for_each(Keeperd::lose_disk)?;
    trial.start(1..3, 3)?;
    trial.expect_ensemble(3).await
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_lose_all_disks_in_turn_form_a_new_ensemble() -> Result<()> {
    let mut trial = Trial::of_three().await?;
    trial.kill(0..3)?;
    trial.servers[1..].iter_mut().try_for_each(Keeperd::lose_disk)?;
    trial.start(0..3, 3)?;
    for server in 1..3 {
        trial.expect_idle(server, "no leader yet, and not a voter").await?;
    }
    trial.kill([0])?;
    trial.servers[0].lose_disk()?;
    (trial.written, trial.zxid) = (Vec::new(), 0);
    trial.start([0], 3)?;
    trial.expect_ensemble(3).await
}
