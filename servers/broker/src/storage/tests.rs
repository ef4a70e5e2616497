//! Files of records: crashes, searches, retention, and the way to another broker.

mod compaction;

use std::fs;

use bytes::Bytes;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::SnapshotPosition;
use quorumkv_protocol::{EntryId, Epoch, NodeId, Version};

use super::*;
use crate::core::log::Part;
use crate::storage::checkpoint::{Checkpoint, Checkpoints};
use crate::wire::batch::single;
use crate::wire::batch::{placed, sealed};
use crate::wire::codec::Uuid;

pub(crate) const ID: PartitionId = PartitionId { topic: Uuid(1), index: 0 };

/// A broker's data.
pub(crate) struct Data {
    state: State,
    pub(crate) store: Arc<Store>,
    home: tempfile::TempDir,
}

impl Data {
    pub(crate) fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let state = State::first(Configuration::UNKNOWN);
        let store =
            Arc::new(Store::open(&home.path().join("records"), &state, Vec::new()).expect("it opens"));
        let mut data = Self { state, store, home };
        let settings = vec![("segment.bytes".to_owned(), "1048576".to_owned())];
        data.apply(&Change::CreateTopic { name: "t".to_owned(), id: ID.topic, partitions: 1, settings });
        data
    }

    fn apply(&mut self, change: &Change) {
        self.store.apply(change, &self.state).expect("it is written");
        self.state.apply(change);
        let version = self.state.applied.version.next();
        self.state.applied = EntryId::new(Epoch::new(1, NodeId::new(1)), version);
    }

    /// Records of 100 KiB, with their numbers as times.
    pub(crate) fn append(&mut self, numbers: Range<i64>) {
        for number in numbers {
            let batch = placed(&single(b"", &vec![b'x'; 100 << 10], number), number, 1);
            self.apply(&Change::Append(vec![Part { partition: ID, batch }]));
        }
    }

    /// Appends a short record with this timestamp.
    fn append_at(&mut self, time_ms: i64) {
        let end = self.state.partition(ID).expect("it exists").end;
        self.apply(&Change::Append(vec![Part {
            partition: ID,
            batch: placed(&single(b"", b"v", time_ms), end, 1),
        }]));
    }

    fn first_file(&self) -> PathBuf {
        self.store.root().join(folder(ID)).join(segment::name(0, None))
    }

    /// Damages a byte of the first file.
    pub(crate) fn flip(&self, at: usize) {
        let mut bytes = fs::read(self.first_file()).expect("it is read");
        bytes[at] ^= 1;
        fs::write(self.first_file(), bytes).expect("it is written");
    }

    fn checkpoint(&self) {
        let made = Checkpoints::new(self.home.path().to_owned(), Arc::clone(&self.store), EntryId::ZERO);
        made.close(&self.state).expect("it is made");
    }

    fn first(&self, offset: i64) -> Option<i64> {
        let found = self.store.read(ID, offset, 10).expect("it can be read");
        Batch::read(&found).ok().map(|batch| batch.base)
    }
}

fn reopened(home: &Path) -> (State, Store) {
    let Checkpoint { state, files } = Checkpoint::read(home).expect("it can be read").expect("there is one");
    let store = Store::open(&home.join("records"), &state, files).expect("it opens");
    (state, store)
}

#[test]
fn what_a_checkpoint_does_not_have_is_gone_after_a_crash() {
    let mut data = Data::new();
    data.append(0..25);
    data.checkpoint();
    data.append(25..45);
    let (state, store) = reopened(data.home.path());
    assert_eq!(state.partition(ID).map(|partition| partition.end), Some(25));
    assert_eq!(store.read(ID, 25, 10).expect("it can be read"), Bytes::new());
    assert!(!store.read(ID, 24, 10).expect("it can be read").is_empty());
}

#[test]
fn records_are_found_by_offset_and_by_time_and_old_ones_go_with_their_files() {
    let mut data = Data::new();
    data.append(0..45);
    assert_eq!(
        [0, 9, 10, 44, 45].map(|offset| data.first(offset)),
        [Some(0), Some(9), Some(10), Some(44), None]
    );
    let at = |data: &Data, time| data.store.offset_at(ID, time, 0).expect("it can be read");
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
    let (_, store) = reopened(data.home.path());
    assert_eq!(store.read(ID, 44, 10).ok().map(|found| found.is_empty()), Some(false));
    assert_eq!(fs::read_dir(data.home.path().join("records").join(folder(ID))).expect("a folder").count(), 3);
}

#[test]
fn another_broker_gets_all_files_piece_by_piece_even_if_that_is_interrupted() {
    let mut data = Data::new();
    data.append(0..45);
    data.checkpoint();
    let other = tempfile::tempdir().expect("a directory");
    let pieces = transfer::all(data.home.path(), &data.store).expect("it can be read");
    assert!(pieces.len() > 5, "{} pieces", pieces.len());
    let snapshot = pieces[0].position.snapshot;
    // The first try ends halfway.
    for piece in &pieces[..3] {
        transfer::store(other.path(), piece).expect("it is stored");
    }
    let mut late = pieces[3].clone();
    late.position.cursor = [&late.position.cursor[..11], &[9]].concat().into();
    assert!(transfer::store(other.path(), &late).is_err(), "a gap is noticed");
    for piece in &pieces {
        transfer::store(other.path(), piece).expect("it is stored");
    }
    transfer::complete(other.path(), snapshot).expect("all is there");
    assert!(transfer::adopt(other.path()).expect("it takes its place"));
    let (state, store) = reopened(other.path());
    assert_eq!(state, data.state);
    for offset in [0, 20, 44] {
        assert_eq!(store.read(ID, offset, 10).ok(), data.store.read(ID, offset, 10).ok());
    }
    assert!(snapshot.version > Version::ZERO);
}

#[test]
fn foreign_entries_outlive_a_restart_a_transfer_and_the_deletion_of_their_topic() {
    let (mut data, mut other) = (Data::new(), Data::new());
    data.append(0..2);
    data.checkpoint();
    let home = data.home.path().to_owned();
    let (records, partition) = (home.join("records"), home.join("records").join(folder(ID)));
    let segment = partition.join(segment::name(0, None));
    let strays = [
        records.join(".DS_Store"),
        records.join("lost+found").join("#12"),
        partition.join(".snapshot").join("hourly"),
        segment.with_extension("log~"),
    ];
    for stray in &strays {
        fs::create_dir_all(stray.parent().expect("a folder")).expect("it is made");
        fs::write(stray, "foreign").expect("it is written");
    }
    let all_exist = || strays.iter().all(|stray| stray.exists());
    assert_eq!(reopened(&home).0, data.state);
    assert!(all_exist(), "after a restart");

    other.append(0..3);
    other.checkpoint();
    let pieces = transfer::all(other.home.path(), &other.store).expect("it can be read");
    for piece in &pieces {
        transfer::store(&home, piece).expect("it is stored");
    }
    transfer::complete(&home, pieces[0].position.snapshot).expect("all is there");
    assert!(transfer::adopt(&home).expect("it takes its place"));
    assert_eq!(reopened(&home).0, other.state);
    assert!(all_exist() && segment.exists(), "after a transfer");

    Store::open(&records, &State::first(Configuration::UNKNOWN), Vec::new()).expect("it opens");
    assert!(all_exist() && !segment.exists(), "after the deletion");
}

#[test]
fn a_batch_with_fewer_records_than_it_says_hides_no_others() {
    let mut data = Data::new();
    let mut lying = single(b"", b"v", 0).to_vec();
    // The number of the last record.
    lying[26] = 1;
    for batch in [placed(&sealed(lying), 0, 1), placed(&single(b"", b"v", 0), 2, 1)] {
        data.apply(&Change::Append(vec![Part { partition: ID, batch }]));
    }
    let offsets: Vec<i64> = data.store.records(ID, 0..3).iter().map(|record| record.offset).collect();
    assert_eq!(offsets, [0, 2]);
}

#[test]
fn a_damaged_length_leaves_the_batches_before_it_readable() {
    let mut data = Data::new();
    data.append(0..1);
    let mut damaged = placed(&single(b"", b"v", 1), 1, 1).to_vec();
    // The highest byte of the length.
    damaged[8] = 0x7f;
    data.apply(&Change::Append(vec![Part { partition: ID, batch: damaged.into() }]));
    assert_eq!(data.first(0), Some(0));
    let error = data.store.offset_at(ID, Some(1), 0).expect_err("the batch is longer than its file");
    assert!(error.to_string().contains("is damaged: no whole batch begins at byte"), "{error}");
}

#[test]
fn records_without_a_plausible_timestamp_are_retained_from_their_append() {
    const DAY_MS: i64 = 86_400_000;
    for time_ms in [-1, i64::MIN, i64::MAX, now_ms() + 400 * DAY_MS] {
        let mut data = Data::new();
        data.append_at(time_ms);
        data.checkpoint();
        for store in [&*data.store, &reopened(data.home.path()).1] {
            let expired = [6, 8].map(|days| store.expired(&data.state, now_ms() + days * DAY_MS));
            assert_eq!(expired, [Vec::new(), vec![(ID, 1)]], "{time_ms}");
        }
    }
}

#[test]
fn a_slow_topic_rolls_by_time_and_expires() {
    let mut data = Data::new();
    let settings = [("retention.ms", "3000"), ("segment.ms", "1000")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    data.apply(&Change::Configure { id: ID.topic, settings });
    for number in 0..20 {
        data.append_at(number * 500);
        // A restart forgets nothing that decides about the next roll.
        data.checkpoint();
        data.store = Arc::new(reopened(data.home.path()).1);
    }
    assert_eq!(data.store.expired(&data.state, 10_000), [(ID, 12)]);
}

#[test]
fn no_segment_stays_open() {
    let mut data = Data::new();
    data.append(0..25);
    assert_eq!([0, 24].map(|offset| data.first(offset)), [Some(0), Some(24)]);
    let open = fs::read_dir("/dev/fd").expect("the open files").flatten();
    let mut targets = open.filter_map(|entry| fs::read_link(entry.path()).ok());
    assert_eq!(targets.find(|target| target.starts_with(data.home.path())), None);
}

#[test]
fn damage_in_any_byte_is_never_delivered_and_is_repaired_from_a_copy() {
    let (mut data, mut other) = (Data::new(), Data::new());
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
        assert_eq!(suspect.next_damage().map(|(offset, _)| offset), Some(damaged), "byte {at}");
        let own = fs::read(data.first_file()).expect("it is read");
        assert!(suspect.repair(&own[at / length * length..]).is_err(), "a damaged copy is refused");
        suspect.repair(&other.store.read(ID, damaged, 1).expect("it is sound")).expect("it is written");
        assert!(suspect.next_damage().is_none());
        assert_eq!(fs::read(data.first_file()).expect("it is read"), sound);
    }
}

#[test]
fn a_lagging_broker_copies_only_what_it_lacks() {
    let (mut source, mut lagging) = (Data::new(), Data::new());
    source.append(0..45);
    source.checkpoint();
    lagging.append(0..35);
    let (home, snapshot) = (lagging.home.path(), source.state.applied);
    let (mut next, mut copied) = (Some(Bytes::new()), 0);
    while let Some(cursor) = next {
        let piece =
            transfer::piece(source.home.path(), &source.store, Some(&SnapshotPosition { snapshot, cursor }));
        let piece = piece.expect("it is read").expect("there is a checkpoint");
        copied += piece.data.len();
        next = transfer::store(home, &piece).expect("it is stored");
    }
    assert_eq!(copied / (100 << 10), 10);
    assert_eq!(lagging.first(34), Some(34), "it serves what it has meanwhile");
    transfer::complete(home, snapshot).expect("all is there");
    assert!(transfer::adopt(home).expect("it takes its place"));
    let (_, store) = reopened(home);
    for offset in 0..45 {
        assert_eq!(store.read(ID, offset, 1).expect("read"), source.store.read(ID, offset, 1).expect("read"));
    }
}

#[test]
fn a_file_that_is_missing_or_short_at_the_start_is_repaired_from_a_copy() {
    let (mut data, mut other) = (Data::new(), Data::new());
    data.append(0..12);
    other.append(0..12);
    data.checkpoint();
    let sound = fs::read(data.first_file()).expect("it is read");
    for length in [Some(150_000), None] {
        let file = data.first_file();
        length
            .map_or_else(|| fs::remove_file(&file), |length| fs::write(&file, &sound[..length]))
            .expect("it is damaged");
        let (_, store) = reopened(data.home.path());
        store.take_suspects().pop().expect("the start has noticed it").retry(&store);
        let mut suspect = store.take_suspects().pop().expect("it is tried again");
        while let Some((offset, _)) = suspect.next_damage() {
            suspect
                .repair(&other.store.read(ID, offset, 300_000).expect("it is sound"))
                .expect("it is written");
        }
        assert!(fs::read(&file).expect("it is read") == sound);
    }
}

#[test]
fn an_append_does_not_hide_a_short_file_from_the_next_start() {
    let mut data = Data::new();
    data.append(0..3);
    data.checkpoint();
    let sound = fs::read(data.first_file()).expect("it is read");
    fs::write(data.first_file(), &sound[..150_000]).expect("it is cut");
    data.store = Arc::new(reopened(data.home.path()).1);
    data.append(3..4);
    data.checkpoint();
    let mut suspect = reopened(data.home.path()).1.take_suspects().pop().expect("the start has noticed it");
    assert!(suspect.path() == data.first_file() && suspect.next_damage().is_some());
}

#[test]
fn damage_is_not_sent_to_a_broker_that_catches_up_and_its_repair_is_retried() {
    let mut data = Data::new();
    data.apply(&Change::Configure { id: ID.topic, settings: Vec::new() });
    data.append(0..45);
    data.checkpoint();
    let pieces = || transfer::all(data.home.path(), &data.store).map(|pieces| pieces.len());
    // In the first piece of the file, in the batch that spans both, and in the second.
    for at in [100, (4 << 20) + 1, 4_500_000] {
        assert_eq!(pieces().expect("it is sound"), 3);
        data.flip(at);
        assert_eq!(pieces().expect_err("it is damaged").kind(), io::ErrorKind::InvalidData);
        data.store.take_suspects().pop().expect("it was noted").retry(&data.store);
        assert_eq!(data.store.take_suspects().len(), 1);
        data.flip(at);
    }
}
