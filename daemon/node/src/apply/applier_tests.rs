use bytes::Bytes;
use kvd_state::{Options, SnapshotSource};
use quorumkv_protocol::mutation::Body;
use quorumkv_protocol::peer::Compare;
use quorumkv_protocol::{Epoch, NodeId};
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

fn entries(indexes: std::ops::RangeInclusive<u64>) -> Vec<Arc<Entry>> {
    let id = |index| EntryId::new(Epoch::new(1, NodeId::new(9)), LogIndex::new(index));
    indexes.map(|index| Arc::new(Entry { id: id(index), body: Body::Open.into() })).collect()
}

fn start(dir: &TempDir) -> (Applier, UnboundedReceiver<Done>) {
    #[allow(clippy::disallowed_methods, reason = "a test sends a handful")]
    let (done_in, done) = unbounded_channel();
    let state = State::open(dir.path(), Options::default()).expect("a new state");
    (Applier::start(state, done_in, Vec::new()).expect("a thread"), done)
}

/// Waits until the thread has nothing left to do.
fn rest(applier: &Applier) {
    while applier.unfinished.load(Ordering::Acquire) > 0 {
        std::thread::yield_now();
    }
}

fn digest_at(index: u64) -> Job {
    let compare = Compare { round: 1, index: LogIndex::new(index), begin: Bytes::new(), bytes: 1 };
    Job::Digest(DigestTask { epoch: Epoch::ZERO, compare })
}

#[test]
fn entries_are_applied_at_once_while_the_thread_has_nothing_to_do_and_after_its_jobs_otherwise() {
    let dir = TempDir::new().expect("a directory");
    let (applier, mut done) = start(&dir);
    assert_eq!(applier.apply(Vec::new()), None);
    assert_eq!(applier.apply(entries(1..=3)), Some(LogIndex::new(3)));
    assert_eq!(applier.state.applied().index, LogIndex::new(3));

    // The digest is of the state after entry 5, so no later entry may be applied before.
    applier.submit(digest_at(5));
    assert_eq!(applier.apply(entries(4..=4)), None);
    assert_eq!(applier.apply(entries(5..=7)), None);
    rest(&applier);
    assert_eq!(applier.apply(entries(8..=8)), Some(LogIndex::new(8)));
    applier.flusher.wait();
    let mut seen = None;
    while let Ok(done) = done.try_recv() {
        match done {
            Done::StateAt { view, .. } => seen = Some(view.applied().index),
            Done::Applied(index) => {
                assert!((4..=7).contains(&index.get()), "{index} was not left to it");
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(seen, Some(LogIndex::new(5)));
    applier.close();
}

#[test]
fn entries_are_applied_while_a_flush_and_a_digest_wait_for_the_disk() {
    let dir = TempDir::new().expect("a directory");
    let (applier, mut done) = start(&dir);
    applier.state.without_moves(|| {
        applier.apply(entries(1..=3));
        applier.submit(Job::Persist);
        applier.submit(digest_at(5));
        applier.apply(entries(4..=7));
        rest(&applier);
        assert_eq!(applier.apply(entries(8..=9)), Some(LogIndex::new(9)));
    });
    applier.flusher.wait();
    let results = std::iter::from_fn(|| done.try_recv().ok()).filter_map(|done| match done {
        Done::StatePersisted(upto) => Some(("persisted", upto?.index.get())),
        Done::StateAt { view, .. } => Some(("view", view.applied().index.get())),
        _ => None,
    });
    assert_eq!(Vec::from_iter(results), [("persisted", 3), ("view", 5)]);
    applier.close();
}

#[test]
fn entries_follow_a_snapshot_that_was_installed() {
    let (dir, other) = (TempDir::new().expect("a directory"), TempDir::new().expect("another"));
    let (applier, _done) = start(&dir);
    let ahead = State::open(other.path(), Options::default()).expect("another state");
    ahead.apply(&entries(1..=5)).expect("apply");
    let source = SnapshotSource::open(&ahead).expect("a snapshot");
    let chunk = source.chunk(&[], usize::MAX).expect("all of it");
    assert_eq!(chunk.next, None);
    applier.submit(Job::WriteChunk(chunk));
    applier.submit(Job::Install(source.identity()));
    rest(&applier);
    assert_eq!(applier.apply(entries(6..=7)), Some(LogIndex::new(7)));
    applier.close();
}

#[test]
fn what_is_applied_is_in_the_database_when_the_applier_has_closed() {
    let dir = TempDir::new().expect("a directory");
    let (applier, _done) = start(&dir);
    assert_eq!(applier.apply(entries(1..=9)), Some(LogIndex::new(9)));
    applier.close();
    let state = State::open(dir.path(), Options::default()).expect("the same state");
    assert_eq!(state.applied().index, LogIndex::new(9));
}
