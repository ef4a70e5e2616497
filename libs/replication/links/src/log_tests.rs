use quorumkv_protocol::mutation::Body;
use quorumkv_protocol::peer::{Heartbeat, PeerEnvelope, PeerMessage};
use std::sync::mpsc::{Receiver, channel};
use tempfile::TempDir;

use super::*;

const PEER: NodeId = NodeId::new(7);

fn options(must_exist: bool) -> LogOptions {
    let files = wal::Options { segment_bytes: 1 << 20, wait_for_space: true, ..wal::Options::default() };
    LogOptions { must_exist, files, retain_bytes: 1 << 20, known_durable: 0 }
}

fn id(index: u64) -> EntryId {
    EntryId::new(Epoch::new(1, NodeId::new(9)), LogIndex::new(index))
}

fn entry(index: u64) -> LogRecord {
    LogRecord::Entry(Arc::new(Entry { id: id(index), body: Body::Open.into() }))
}

/// A message that can be recognised by its number.
fn message(number: u64) -> Outgoing {
    let heartbeat = Heartbeat {
        epoch: Epoch::ZERO,
        last: LogIndex::ZERO,
        compare: None,
        committed: LogIndex::new(number),
    };
    let envelope = PeerEnvelope { correlation: number, body: PeerMessage::Heartbeat(heartbeat) };
    Outgoing { to: PEER, envelope }
}

struct Opened {
    log_writer: LogWriter,
    recovered: Recovered,
    done: Receiver<PersistId>,
    routes: Arc<Routes>,
}

fn open_with(dir: &Path, options: LogOptions, applied: EntryId) -> Result<Opened, OpenLogError> {
    let (to_done, done) = channel();
    let routes = Arc::<Routes>::default();
    let on_durable = move |last: Option<PersistId>, _| {
        // The test may be over.
        let _ = last.map(|last| to_done.send(last));
    };
    let on_failure = Arc::new(|reason: &str| panic!("{reason}"));
    let (log_writer, recovered) =
        LogWriter::open(dir, options, applied, Arc::clone(&routes), on_durable, on_failure)?;
    Ok(Opened { log_writer, recovered, done, routes })
}

fn open(dir: &Path, applied: EntryId) -> Result<Opened, OpenLogError> {
    open_with(dir, options(false), applied)
}

/// A directory whose log holds the entries 1 to `last`.
fn log_up_to(last: u64) -> TempDir {
    let dir = TempDir::new().expect("a directory");
    let mut opened = open(dir.path(), EntryId::ZERO).expect("a new log");
    opened.log_writer.submit(&(1..=last).map(entry).collect::<Vec<_>>(), None, Vec::new());
    opened.log_writer.close();
    dir
}

#[test]
fn messages_are_sent_in_order_after_the_sync_is_reported() {
    let dir = TempDir::new().expect("a directory");
    let Opened { mut log_writer, done, routes, .. } = open(dir.path(), EntryId::ZERO).expect("a new log");
    let (_outbound, mut sent) = routes.connect(PEER);
    for number in 1..=20 {
        log_writer.submit(
            &[entry(number)],
            Some(PersistId(number)),
            vec![message(2 * number), message(2 * number + 1)],
        );
    }
    let mut known = 0;
    for number in 1..=20 {
        for expected in [2 * number, 2 * number + 1] {
            assert_eq!(PeerEnvelope::from(sent.blocking_recv().expect("a message")).correlation, expected);
        }
        while let Ok(event) = done.try_recv() {
            let PersistId(persisted) = event;
            assert!(persisted > known, "{persisted} after {known}");
            known = persisted;
        }
        assert!(known >= number, "a message left although only {known} was known to be durable");
        // The copy is the log as a crash would leave it at this moment.
        let copy = TempDir::new().expect("a directory");
        for file in std::fs::read_dir(dir.path()).expect("the log's files") {
            let file = file.expect("a file");
            std::fs::copy(file.path(), copy.path().join(file.file_name())).expect("a copy");
        }
        let left = open(copy.path(), EntryId::ZERO).expect("a log").recovered.last;
        assert!(left >= id(number), "a message left although the log ends at {left}");
    }
    log_writer.close();
}

#[test]
fn a_message_of_an_empty_batch_waits_for_earlier_batches() {
    let dir = TempDir::new().expect("a directory");
    let Opened { mut log_writer, routes, .. } = open(dir.path(), EntryId::ZERO).expect("a new log");
    let (_outbound, mut sent) = routes.connect(PEER);
    log_writer.submit(&[entry(1)], Some(PersistId(1)), vec![message(1)]);
    log_writer.submit(&[], None, vec![message(2)]);
    log_writer.close();
    assert_eq!([1, 2].map(|_| PeerEnvelope::from(sent.try_recv().expect("a message")).correlation), [1, 2]);
}

#[test]
fn a_log_is_read_back_behind_the_state() {
    let dir = log_up_to(3);
    let recovered = open(dir.path(), id(1)).expect("the log").recovered;
    assert_eq!((recovered.base, recovered.last, recovered.applied), (EntryId::ZERO, id(3), id(1)));
    assert_eq!(recovered.unapplied.iter().map(|entry| entry.id).collect::<Vec<_>>(), [id(2), id(3)]);
}

#[test]
fn a_log_that_ends_before_the_state_is_reset() {
    let dir = log_up_to(3);
    let recovered = open(dir.path(), id(5)).expect("the log").recovered;
    assert_eq!((recovered.base, recovered.last, recovered.applied), (id(5), id(5), id(5)));
    let again = open(dir.path(), id(5)).expect("the log").recovered;
    assert_eq!((again.base, again.last), (id(5), id(5)), "it stays so");
}

#[test]
fn a_member_whose_log_is_gone_is_refused() {
    let dir = TempDir::new().expect("a directory");
    std::fs::write(dir.path().join("spare.tmp"), "no segment").expect("written");
    let error = open_with(dir.path(), options(true), id(1)).map(|_| ()).expect_err("no log");
    assert!(matches!(error, OpenLogError::Missing), "{error}");
    let there = log_up_to(1);
    assert_eq!(open_with(there.path(), options(true), EntryId::ZERO).expect("the log").recovered.last, id(1));
}

#[test]
fn a_gap_between_state_and_log_is_refused() {
    let dir = TempDir::new().expect("a directory");
    let mut opened = open(dir.path(), EntryId::ZERO).expect("a new log");
    opened.log_writer.submit(&[LogRecord::Base(id(10)), entry(11)], None, Vec::new());
    opened.log_writer.close();
    let error = open(dir.path(), id(9)).map(|_| ()).expect_err("a gap");
    assert!(
        matches!(error, OpenLogError::Gap { base, applied } if base == id(10) && applied == id(9)),
        "{error}"
    );
    assert_eq!(open(dir.path(), id(10)).expect("the log").recovered.last, id(11));
}

#[test]
fn a_damaged_segment_is_trimmed_only_if_the_durable_state_covers_it() {
    let dir = log_up_to(20);
    let Opened { mut log_writer, done, .. } = open(dir.path(), id(20)).expect("the log");
    log_writer.roll();
    log_writer.submit(&[entry(21)], Some(PersistId(1)), Vec::new());
    done.recv().expect("it is durable");
    let damaged = log_writer.first_segment();
    assert_eq!(log_writer.reader().highest_upto(damaged), 20);
    assert_eq!(log_writer.trim(id(20), None, None), EntryId::ZERO, "a short log is kept whole");
    assert_eq!(log_writer.trim(id(19), None, Some(damaged)), EntryId::ZERO, "entry 20 is nowhere else");
    assert_eq!(log_writer.first_segment(), damaged);
    // A replica that is being restored may need it, but cannot have it.
    assert_eq!(log_writer.trim(id(20), Some(LogIndex::new(5)), Some(damaged)), id(20));
    assert_eq!(log_writer.first_segment(), damaged + 1);
}

#[test]
fn the_log_keeps_what_a_restored_replica_needs_up_to_the_allowed_size() {
    let dir = log_up_to(20);
    let options = LogOptions { retain_bytes: 1, ..options(true) };
    let Opened { mut log_writer, done, .. } = open_with(dir.path(), options, id(20)).expect("the log");
    log_writer.roll();
    log_writer.submit(&[entry(21)], Some(PersistId(1)), Vec::new());
    done.recv().expect("it is durable");
    log_writer.allow_for_restores(1 << 30, u64::MAX);
    assert_eq!(log_writer.trim(id(20), Some(LogIndex::new(5)), None), EntryId::ZERO);
    log_writer.allow_for_restores(100, u64::MAX);
    assert_eq!(log_writer.trim(id(20), Some(LogIndex::new(5)), None), id(20));
}

#[test]
fn a_replica_that_lags_does_not_fill_a_small_disk() {
    let dir = log_up_to(20);
    let Opened { mut log_writer, done, .. } = open(dir.path(), id(20)).expect("the log");
    log_writer.roll();
    log_writer.submit(&Vec::from_iter((21..=3000).map(entry)), Some(PersistId(1)), Vec::new());
    done.recv().expect("it is durable");
    let bytes = log_writer.reader().bytes();
    // The log is just within the usual allowance.
    log_writer.retain_bytes = bytes / RESTORE_FACTOR + 1;
    log_writer.allow_for_restores(0, 2 * bytes);
    assert_eq!(log_writer.trim(id(3000), Some(LogIndex::new(5)), None), EntryId::ZERO);
    log_writer.allow_for_restores(0, bytes / 2);
    assert_eq!(log_writer.trim(id(3000), Some(LogIndex::new(5)), None), id(20));
}
