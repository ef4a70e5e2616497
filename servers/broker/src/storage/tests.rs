//! Segments: crashes, lookups, retention, repair and checkpoint transfers.

mod compaction;
mod installation;

use std::fs;
use std::ops::Range;

use bytes::Bytes;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::SnapshotPosition;
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use super::*;
use crate::core::log::PartitionBatch;
use crate::storage::checkpoint::{Checkpoint, Checkpoints};
use crate::wire::batch::single;
use crate::wire::batch::with_base_offset;
use crate::wire::codec::Uuid;

pub(crate) const ID: PartitionId = PartitionId { topic: Uuid(1), index: 0 };

/// A broker's data.
pub(crate) struct TestStore {
    state: State,
    pub(crate) store: Arc<Store>,
    data_dir: tempfile::TempDir,
}

impl TestStore {
    pub(crate) fn new() -> Self {
        let data_dir = tempfile::tempdir().expect("a directory");
        let state = State::new(Configuration::UNKNOWN);
        let store =
            Arc::new(Store::open(&data_dir.path().join("records"), &state, Vec::new()).expect("it opens"));
        let mut data = Self { state, store, data_dir };
        let settings = vec![("segment.bytes".to_owned(), "1048576".to_owned())];
        data.apply(&Change::CreateTopic { name: "t".to_owned(), id: ID.topic, partitions: 1, settings });
        data
    }

    fn apply(&mut self, change: &Change) {
        self.store.apply(change, &self.state).expect("it is written");
        self.state.apply(change);
        let version = self.state.applied.index.next();
        self.state.applied = EntryId::new(Epoch::new(1, NodeId::new(1)), version);
    }

    /// Appends records of 100 KiB, with their offsets as timestamps.
    pub(crate) fn append(&mut self, numbers: Range<i64>) {
        for number in numbers {
            let batch = with_base_offset(&single(b"", &vec![b'x'; 100 << 10], number), number, 1);
            self.apply(&Change::Append(vec![PartitionBatch { partition: ID, batch }]));
        }
    }

    /// Appends a short record with this timestamp.
    fn append_at(&mut self, time_ms: i64) {
        let end = self.state.partition(ID).expect("it exists").end;
        self.apply(&Change::Append(vec![PartitionBatch {
            partition: ID,
            batch: with_base_offset(&single(b"", b"v", time_ms), end, 1),
        }]));
    }

    fn first_file(&self) -> PathBuf {
        self.store.root().join(directory(ID)).join(segment::name(0, None))
    }

    /// Damages a byte of the first file.
    pub(crate) fn flip(&self, at: usize) {
        let mut bytes = fs::read(self.first_file()).expect("it is read");
        bytes[at] ^= 1;
        fs::write(self.first_file(), bytes).expect("it is written");
    }

    fn checkpoint(&self) {
        let made = Checkpoints::new(self.data_dir.path().to_owned(), Arc::clone(&self.store), EntryId::ZERO);
        made.close(&self.state).expect("it is made");
    }

    fn first(&self, offset: i64) -> Option<i64> {
        let found = self.store.read(ID, offset, 10).expect("it can be read");
        Batch::read(&found).ok().map(|batch| batch.base)
    }
}

fn reopened(data_dir: &Path) -> (State, Store) {
    let Checkpoint { state, files } =
        Checkpoint::read(data_dir).expect("it can be read").expect("there is one");
    let store = Store::open(&data_dir.join("records"), &state, files).expect("it opens");
    (state, store)
}

#[test]
fn a_restart_truncates_segments_to_the_checkpoint() {
    let mut data = TestStore::new();
    data.append(0..25);
    data.checkpoint();
    data.append(25..45);
    let (state, store) = reopened(data.data_dir.path());
    assert_eq!(state.partition(ID).map(|partition| partition.end), Some(25));
    assert_eq!(store.read(ID, 25, 10).expect("it can be read"), Bytes::new());
    assert!(!store.read(ID, 24, 10).expect("it can be read").is_empty());
}

#[test]
fn records_are_found_by_offset_and_time_and_expire_by_segment() {
    let mut data = TestStore::new();
    data.append(0..45);
    assert_eq!(
        [0, 9, 10, 44, 45].map(|offset| data.first(offset)),
        [Some(0), Some(9), Some(10), Some(44), None]
    );
    let at = |data: &TestStore, time| data.store.offset_at(ID, time, 0).expect("it can be read");
    assert_eq!(
        [Some(17), Some(45), None].map(|time| at(&data, time)),
        [Some((17, 17)), None, Some((44, 44))]
    );
    let settings = vec![
        ("retention.ms".to_owned(), "10".to_owned()),
        ("segment.bytes".to_owned(), "1048576".to_owned()),
    ];
    data.apply(&Change::Configure { id: ID.topic, settings });
    let expired = data.store.expired(&data.state, 35);
    let [(ID, start)] = expired[..] else { panic!("{expired:?}") };
    assert!((15..=25).contains(&start), "whole files that are older: {start}");
    data.apply(&Change::Trim(expired));
    assert_eq!(data.first(start), Some(start));
    data.checkpoint();
    let (_, store) = reopened(data.data_dir.path());
    assert_eq!(store.read(ID, 44, 10).ok().map(|found| found.is_empty()), Some(false));
    assert_eq!(
        fs::read_dir(data.data_dir.path().join("records").join(directory(ID))).expect("a directory").count(),
        3
    );
}

#[test]
fn an_interrupted_transfer_restarts_and_copies_all_files() {
    let mut data = TestStore::new();
    data.append(0..45);
    data.checkpoint();
    let other = tempfile::tempdir().expect("a directory");
    let chunks = transfer::all(data.data_dir.path(), &data.store).expect("it can be read");
    assert!(chunks.len() > 5, "{} pieces", chunks.len());
    let snapshot = chunks[0].position.snapshot;
    // The first attempt stops halfway.
    for chunk in &chunks[..3] {
        transfer::write_chunk(other.path(), chunk).expect("it is stored");
    }
    let mut late = chunks[3].clone();
    late.position.cursor = [&late.position.cursor[..11], &[9]].concat().into();
    assert!(transfer::write_chunk(other.path(), &late).is_err(), "a gap is noticed");
    for chunk in &chunks {
        transfer::write_chunk(other.path(), chunk).expect("it is stored");
    }
    transfer::complete(other.path(), snapshot).expect("all is there");
    assert!(transfer::adopt(other.path()).expect("it takes its place"));
    let (state, store) = reopened(other.path());
    assert_eq!(state, data.state);
    for offset in [0, 20, 44] {
        assert_eq!(store.read(ID, offset, 10).ok(), data.store.read(ID, offset, 10).ok());
    }
    assert!(snapshot.index > LogIndex::ZERO);
}

#[test]
fn foreign_entries_outlive_a_restart_a_transfer_and_the_deletion_of_their_topic() {
    let (mut data, mut other) = (TestStore::new(), TestStore::new());
    data.append(0..2);
    data.checkpoint();
    let data_dir = data.data_dir.path().to_owned();
    let (records, partition) = (data_dir.join("records"), data_dir.join("records").join(directory(ID)));
    let segment = partition.join(segment::name(0, None));
    let strays = [
        records.join(".DS_Store"),
        records.join("lost+found").join("#12"),
        partition.join(".snapshot").join("hourly"),
        segment.with_extension("log~"),
    ];
    for stray in &strays {
        fs::create_dir_all(stray.parent().expect("a directory")).expect("it is made");
        fs::write(stray, "foreign").expect("it is written");
    }
    let all_exist = || strays.iter().all(|stray| stray.exists());
    assert_eq!(reopened(&data_dir).0, data.state);
    assert!(all_exist(), "after a restart");

    other.append(0..3);
    other.checkpoint();
    let chunks = transfer::all(other.data_dir.path(), &other.store).expect("it can be read");
    for chunk in &chunks {
        transfer::write_chunk(&data_dir, chunk).expect("it is stored");
    }
    transfer::complete(&data_dir, chunks[0].position.snapshot).expect("all is there");
    assert!(transfer::adopt(&data_dir).expect("it takes its place"));
    assert_eq!(reopened(&data_dir).0, other.state);
    assert!(all_exist() && segment.exists(), "after a transfer");

    Store::open(&records, &State::new(Configuration::UNKNOWN), Vec::new()).expect("it opens");
    assert!(all_exist() && !segment.exists(), "after the deletion");
}

#[test]
fn a_damaged_length_leaves_the_batches_before_it_readable() {
    let mut data = TestStore::new();
    data.append(0..1);
    let mut damaged = with_base_offset(&single(b"", b"v", 1), 1, 1).to_vec();
    // The highest byte of the length.
    damaged[8] = 0x7f;
    data.apply(&Change::Append(vec![PartitionBatch { partition: ID, batch: damaged.into() }]));
    assert_eq!(data.first(0), Some(0));
    let error = data.store.offset_at(ID, Some(1), 0).expect_err("the batch is longer than its file");
    assert!(error.to_string().contains("is damaged: no whole batch begins at byte"), "{error}");
}

#[test]
fn a_batch_that_ends_before_its_base_is_damaged_despite_its_checksum() {
    for last_delta in [-1, -2, i32::MIN] {
        let mut data = TestStore::new();
        (0..2).for_each(|time_ms| data.append_at(time_ms));
        let sound = Bytes::from(fs::read(data.first_file()).expect("it is read"));
        let (first, second) = (sound.slice(..sound.len() / 2), sound.slice(sound.len() / 2..));
        let backwards = crate::wire::batch::compacted(&second, 1, last_delta, 1);
        fs::write(data.first_file(), [first.clone(), backwards].concat()).expect("it is written");
        assert_eq!(data.store.read(ID, 0, 1 << 20).expect("the first is sound"), first);
        assert!(data.store.read(ID, 1, 1 << 20).is_err(), "{last_delta}");
        let mut suspect = data.store.take_suspects().pop().expect("the read was noted");
        assert_eq!(suspect.next_damage(&data.store).map(|(offset, _)| offset), Some(1));
        suspect.repair(&data.store, &second).expect("it is written");
        assert_eq!(fs::read(data.first_file()).expect("it is read"), sound);
    }
}

#[test]
fn records_without_a_plausible_timestamp_are_retained_from_their_append() {
    const DAY_MS: i64 = 86_400_000;
    for time_ms in [-1, i64::MIN, i64::MAX, now_ms() + 400 * DAY_MS] {
        let mut data = TestStore::new();
        data.append_at(time_ms);
        data.checkpoint();
        for store in [&*data.store, &reopened(data.data_dir.path()).1] {
            let expired = [6, 8].map(|days| store.expired(&data.state, now_ms() + days * DAY_MS));
            assert_eq!(expired, [Vec::new(), vec![(ID, 1)]], "{time_ms}");
        }
    }
}

#[test]
fn a_slow_topic_rolls_by_time_and_expires() {
    let mut data = TestStore::new();
    let settings = [("retention.ms", "3000"), ("segment.ms", "1000")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    data.apply(&Change::Configure { id: ID.topic, settings });
    for number in 0..20 {
        data.append_at(number * 500);
        // A restart preserves everything that determines the next roll.
        data.checkpoint();
        data.store = Arc::new(reopened(data.data_dir.path()).1);
    }
    assert_eq!(data.store.expired(&data.state, 10_000), [(ID, 12)]);
}

#[test]
fn no_segment_stays_open() {
    let mut data = TestStore::new();
    data.append(0..25);
    assert_eq!([0, 24].map(|offset| data.first(offset)), [Some(0), Some(24)]);
    let open = fs::read_dir("/dev/fd").expect("the open files").flatten();
    let mut targets = open.filter_map(|entry| fs::read_link(entry.path()).ok());
    assert_eq!(targets.find(|target| target.starts_with(data.data_dir.path())), None);
}

#[test]
fn damage_in_any_byte_is_never_delivered_and_is_repaired_from_a_copy() {
    let (mut data, mut other) = (TestStore::new(), TestStore::new());
    for time_ms in 0..3 {
        data.append_at(time_ms);
        other.append_at(time_ms);
    }
    let sound = fs::read(data.first_file()).expect("it is read");
    let length = sound.len() / 3;
    // No checksum covers the leader's epoch, and nothing here depends on it.
    for at in (0..sound.len()).filter(|at| !(12..16).contains(&(at % length))) {
        data.flip(at);
        let damaged = i64::try_from(at / length).expect("it fits");
        assert_eq!(data.store.read(ID, 0, 1 << 20).unwrap_or_default(), sound[..at / length * length]);
        assert!(data.store.read(ID, damaged, 1 << 20).is_err(), "byte {at}");
        let mut suspect = data.store.take_suspects().pop().expect("the read was noted");
        assert_eq!(suspect.next_damage(&data.store).map(|(offset, _)| offset), Some(damaged), "byte {at}");
        let own = fs::read(data.first_file()).expect("it is read");
        assert!(
            suspect.repair(&data.store, &own[at / length * length..]).is_err(),
            "a damaged copy is refused"
        );
        suspect
            .repair(&data.store, &other.store.read(ID, damaged, 1).expect("it is sound"))
            .expect("it is written");
        assert!(suspect.next_damage(&data.store).is_none());
        assert_eq!(fs::read(data.first_file()).expect("it is read"), sound);
    }
}

#[test]
fn a_lagging_broker_copies_only_what_it_lacks() {
    let (mut source, mut lagging) = (TestStore::new(), TestStore::new());
    source.append(0..45);
    source.checkpoint();
    lagging.append(0..35);
    let (data_dir, snapshot) = (lagging.data_dir.path(), source.state.applied);
    let (mut next, mut copied) = (Some(Bytes::new()), 0);
    while let Some(cursor) = next {
        let chunk = transfer::read_chunk(
            source.data_dir.path(),
            &source.store,
            Some(&SnapshotPosition { snapshot, cursor }),
        );
        let chunk = chunk.expect("it is read").expect("there is a checkpoint");
        copied += chunk.data.len();
        next = transfer::write_chunk(data_dir, &chunk).expect("it is stored");
    }
    assert_eq!(copied / (100 << 10), 10);
    assert_eq!(lagging.first(34), Some(34), "it serves what it has meanwhile");
    transfer::complete(data_dir, snapshot).expect("all is there");
    assert!(transfer::adopt(data_dir).expect("it takes its place"));
    let (_, store) = reopened(data_dir);
    for offset in 0..45 {
        assert_eq!(store.read(ID, offset, 1).expect("read"), source.store.read(ID, offset, 1).expect("read"));
    }
}

#[test]
fn a_file_that_is_missing_or_short_at_the_start_is_repaired_from_a_copy() {
    let (mut data, mut other) = (TestStore::new(), TestStore::new());
    data.append(0..12);
    other.append(0..12);
    data.checkpoint();
    let sound = fs::read(data.first_file()).expect("it is read");
    for length in [Some(150_000), None] {
        let file = data.first_file();
        length
            .map_or_else(|| fs::remove_file(&file), |length| fs::write(&file, &sound[..length]))
            .expect("it is damaged");
        let (_, store) = reopened(data.data_dir.path());
        store.take_suspects().pop().expect("the start has noticed it").retry(&store);
        let mut suspect = store.take_suspects().pop().expect("it is tried again");
        while let Some((offset, _)) = suspect.next_damage(&store) {
            suspect
                .repair(&store, &other.store.read(ID, offset, 300_000).expect("it is sound"))
                .expect("it is written");
        }
        assert!(fs::read(&file).expect("it is read") == sound);
    }
}

#[test]
fn an_append_does_not_hide_a_short_file_from_the_next_start() {
    let mut data = TestStore::new();
    data.append(0..3);
    data.checkpoint();
    let sound = fs::read(data.first_file()).expect("it is read");
    fs::write(data.first_file(), &sound[..150_000]).expect("it is cut");
    data.store = Arc::new(reopened(data.data_dir.path()).1);
    data.append(3..4);
    data.checkpoint();
    let (_, store) = reopened(data.data_dir.path());
    let mut suspect = store.take_suspects().pop().expect("the start has noticed it");
    assert!(suspect.path() == data.first_file() && suspect.next_damage(&store).is_some());
}

#[test]
fn damage_is_not_sent_to_a_broker_that_catches_up_and_its_repair_is_retried() {
    let mut data = TestStore::new();
    data.apply(&Change::Configure { id: ID.topic, settings: Vec::new() });
    data.append(0..45);
    data.checkpoint();
    let chunks = || transfer::all(data.data_dir.path(), &data.store).map(|chunks| chunks.len());
    // In the first chunk of the file, in a batch that spans two, and in the last.
    for at in [100, (4 << 20) + 1, 4_500_000] {
        assert_eq!(chunks().expect("it is sound"), 6);
        data.flip(at);
        assert_eq!(chunks().expect_err("it is damaged").kind(), io::ErrorKind::InvalidData);
        data.store.take_suspects().pop().expect("it was noted").retry(&data.store);
        assert_eq!(data.store.take_suspects().len(), 1);
        data.flip(at);
    }
}

#[test]
fn a_change_that_was_stored_in_part_can_be_repeated() {
    let mut data = TestStore::new();
    let batches = [0, 1].map(|offset| with_base_offset(&single(b"", b"v", 0), offset, 1));
    let parts = batches.clone().map(|batch| PartitionBatch { partition: ID, batch });
    data.store.apply(&Change::Append(parts[..1].to_vec()), &data.state).expect("it is written");
    data.apply(&Change::Append(parts.to_vec()));
    assert_eq!(data.store.read(ID, 0, 1 << 20).expect("it is read"), batches.concat());
}
