//! Ensembles whose servers are busy for seconds, or whose disks are slow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorumkv_keeper::server::Server;
use quorumkv_keeper::wire::jute::Encoder;
use quorumkv_keeper::wire::op;
use quorumkv_wal::Operation;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::ensemble::{Ensemble, list};

/// Longer than the timeouts of a follower for its leader, and of a leader for its quorum.
const LONG_STEP: Duration = Duration::from_secs(4);

/// Starts each server on a thread of its own, as `keeperd` runs on a machine with two cores.
async fn start_on_threads(ensemble: &mut Ensemble) -> (BTreeMap<u8, Handle>, DropGuard) {
    let (end, mut threads, mut starting) = (CancellationToken::new(), BTreeMap::new(), Vec::new());
    for &number in ensemble.list.0.keys() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        starting.push((number, runtime.spawn(Server::start(ensemble.settings(number)))));
        threads.insert(number, runtime.handle().clone());
        let end = end.clone();
        std::thread::spawn(move || runtime.block_on(end.cancelled()));
    }
    for (number, server) in starting {
        ensemble.servers.insert(number, server.await.expect("no panic").expect("started"));
    }
    (threads, end.drop_guard())
}

/// Writes, and returns the upper half of the write's zxid, which grows with each election.
async fn epoch(ensemble: &Ensemble) -> i64 {
    let mut client = ensemble.client(1).await;
    client.set("/", b"").await.expect("written");
    let stat = client.call(op::EXISTS, |encoder| _ = encoder.string("/").boolean(false)).await;
    i64::from_be_bytes(stat.expect("it exists")[8..16].try_into().expect("an mzxid")) >> 32
}

#[tokio::test(flavor = "multi_thread")]
async fn long_steps_of_the_leader_or_of_all_followers_cause_no_election() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    let (threads, _end) = start_on_threads(&mut ensemble).await;
    for number in 1..=3 {
        ensemble.client(number).await.sync("/").await;
    }
    let before = epoch(&ensemble).await;
    let leader = ensemble.leader().await;
    for is_leader in [true, false] {
        let busy = threads.iter().filter(|(number, _)| (**number == leader) == is_leader);
        let steps = busy.map(|(_, thread)| thread.spawn(async { std::thread::sleep(LONG_STEP) }));
        futures::future::try_join_all(steps).await.expect("no panic");
        assert_eq!(epoch(&ensemble).await, before, "the leader was busy: {is_leader}");
    }

    // 15,000 creates in one request, and their deletion at the end of the session.
    let mut client = ensemble.client(leader).await;
    let creates = |encoder: &mut Encoder<'_>| {
        for i in 0..15_000 {
            encoder.int(op::CREATE).boolean(false).int(-1).string(&format!("/{i}")).buffer(Some(b""));
            encoder.length(1).int(31).string("world").string("anyone").int(1);
        }
        encoder.int(-1).boolean(true).int(-1);
    };
    client.call(op::MULTI, creates).await.expect("created");
    assert_eq!(client.get("/14999").await, Ok(Vec::new()));
    client.call(op::CLOSE_SESSION, |_| {}).await.expect("closed");
    assert_eq!(epoch(&ensemble).await, before);
    ensemble.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_that_suddenly_take_two_seconds_for_a_sync_do_not_prevent_an_election() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    let is_slow = Arc::new(AtomicBool::new(false));
    let configs = [1, 2, 3].map(|number| {
        let (mut config, is_slow) = (ensemble.settings(number), Arc::clone(&is_slow));
        config.storage.faults.hook = Some(Arc::new(move |operation, _| {
            if matches!(operation, Operation::Sync) && is_slow.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_secs(2));
            }
            Ok(())
        }));
        config
    });
    ensemble.start_with(configs.into()).await;
    let leader = ensemble.leader().await;
    let mut client = ensemble.client(leader % 3 + 1).await;
    is_slow.store(true, Ordering::Relaxed);
    ensemble.stop(leader).await;
    client.create("/slow", b"").await.expect("a new leader has committed it");
    is_slow.store(false, Ordering::Relaxed);
    ensemble.stop_all().await;
}
