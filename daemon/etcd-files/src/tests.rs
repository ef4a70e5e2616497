//! The cases that a real etcd cannot be made to produce at will. The external tests compare with a real one.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};

use bytes::Bytes;
use prost::Message;
use quorumkv_etcd::messages::{KeyValue, PutRequest};
use quorumkv_protocol::range::Span;

use crate::bolt::Reader;
use crate::raft::{ConfChange, Entry, HardState, InternalRequest, Record, Write};
use crate::schema::{KEYS, RowKey};
use crate::wal::{CHECKSUM, ENTRY, HARD_STATE};
use crate::{Change, Database, Directory, FileError, Keys, Lease, Member, Metadata, Paths, SnapshotWriter};

pub(crate) type Model = BTreeMap<Bytes, KeyValue>;

impl Keys for Model {
    type Error = FileError;

    fn scan(&self, span: &Span, visit: &mut dyn FnMut(KeyValue)) -> Result<(), FileError> {
        self.values().filter(|item| span.contains(&item.key)).cloned().for_each(visit);
        Ok(())
    }

    fn attached(&self, lease: i64) -> Result<Vec<Bytes>, FileError> {
        Ok(self.values().filter(|item| item.lease == lease).map(|item| item.key.clone()).collect())
    }

    fn commit(&mut self, _: u64, changes: Vec<Change>) -> Result<(), FileError> {
        for change in changes {
            match change {
                Change::Put(item) => drop(self.insert(item.key.clone(), item)),
                Change::Delete(key) => assert!(self.remove(&key).is_some(), "an absent key has no tombstone"),
            }
        }
        Ok(())
    }
}

pub(crate) fn history(count: i64, value_bytes: usize) -> Vec<(u64, Change)> {
    let (key, value) = (Bytes::from("key"), Bytes::from(vec![7; value_bytes]));
    let item = KeyValue { key, value, create_revision: 2, version: 1, ..KeyValue::default() };
    (2..count + 2)
        .map(|n| (n.cast_unsigned(), Change::Put(KeyValue { mod_revision: n, ..item.clone() })))
        .collect()
}

/// A database and its checksum.
pub(crate) fn encode(metadata: &Metadata, history: &[(u64, Change)]) -> (Vec<u8>, [u8; 32]) {
    let add = |writer: &mut SnapshotWriter<'_>| -> io::Result<()> {
        history.iter().try_for_each(|(revision, change)| writer.add(*revision, change.clone()))
    };
    let (layout, mut file) = (SnapshotWriter::plan(metadata, add).unwrap(), Vec::new());
    let checksum = SnapshotWriter::write(&mut file, layout, metadata, add).unwrap();
    assert_eq!(file.len() as u64, layout.bytes());
    (file, checksum)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<(Metadata, Vec<(u64, Change)>), FileError> {
    let (mut file, mut history) = (tempfile::tempfile().unwrap(), Vec::new());
    file.write_all(bytes).unwrap();
    let database = Database::of_file(file, "file".as_ref())?;
    database.revisions(|revision, changes| {
        history.extend(changes.into_iter().map(|change| (revision, change)));
        Ok::<_, FileError>(())
    })?;
    Ok((database.metadata, history))
}

pub(crate) fn put(term: u64, index: u64, key: &'static str) -> Entry {
    let put = PutRequest { key: key.into(), value: vec![7; 600].into(), ..PutRequest::default() };
    let request = InternalRequest { write: Some(Write::Put(put)), ..InternalRequest::default() };
    Entry { kind: 0, term, index, data: request.encode_to_vec().into() }
}

pub(crate) fn change(index: u64, kind: i64, member: u64, context: &'static str) -> Entry {
    let data = ConfChange { kind, member, context: context.into() }.encode_to_vec().into();
    Entry { kind: Entry::CONF_CHANGE, term: 1, index, data }
}

pub(crate) fn segment(entries: &[Entry]) -> Vec<u8> {
    segment_of(entries.iter().map(|one| (ENTRY, one.encode_to_vec())))
}

/// A segment with records of these kinds and contents.
pub(crate) fn segment_of(records: impl Iterator<Item = (i64, Vec<u8>)>) -> Vec<u8> {
    let (mut file, mut checksum) = (Vec::new(), 0);
    for (kind, data) in [(CHECKSUM, Vec::new())].into_iter().chain(records) {
        checksum = crc32c::crc32c_append(checksum, &data);
        let record = Record { kind, checksum, data: data.into() }.encode_to_vec();
        let length = record.len() as u64;
        file.extend((length | (0x80 | (length.next_multiple_of(8) - length)) << 56).to_le_bytes());
        file.extend(record);
        file.resize(file.len().next_multiple_of(8), 0);
    }
    file
}

/// The keys and the members of a directory with an empty database and this log.
pub(crate) fn replay(segment: &[u8]) -> Result<(Vec<Bytes>, Vec<Member>), FileError> {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("member/snap")).unwrap();
    fs::write(root.path().join("member/snap/db"), encode(&Metadata::default(), &[]).0).unwrap();
    fs::write(root.path().join(format!("{0:016x}-{0:016x}.wal", 0)), segment).unwrap();
    let directory = Directory::open(&Paths::find(root.path(), Some(root.path()))?.unwrap())?;
    let (mut keys, members) = (Model::new(), directory.members.clone());
    directory.replay(&mut keys)?;
    Ok((keys.into_keys().collect(), members))
}

#[test]
fn trees_of_any_height_are_read_as_they_were_written() {
    let leases = [-5, 3].map(|id| (id, Lease { id, ttl: 10, remaining_ttl: 0 })).into();
    let metadata = Metadata { compacted: 2, leases, ..Metadata::default() };
    for (count, value_bytes) in [(0, 0), (3, 100_000), (113, 3900), (114, 3900), (500, 2100), (13_000, 3900)]
    {
        let history = history(count, value_bytes);
        let (database, checksum) = encode(&metadata, &history);
        assert!(database.len() < 70_000 + history.len() * value_bytes * 5 / 4, "pages are well filled");
        assert!(decode(&[&database[..], &checksum].concat()).unwrap() == (metadata.clone(), history));
    }
}

#[test]
fn the_last_row_of_a_snapshot_has_its_revision() {
    for (compacted, last) in [(0, 4), (4, 4), (1000, 1000)] {
        let (mut file, history) = (tempfile::tempfile().unwrap(), history(3, 1));
        let bytes = encode(&Metadata { compacted, ..Metadata::default() }, &history).0;
        assert_eq!(decode(&bytes).unwrap().1, history);
        file.write_all(&bytes).unwrap();
        let key = Reader::open(file).unwrap().bucket(KEYS).unwrap().unwrap().last_key().unwrap().unwrap();
        assert_eq!(RowKey::decode(&key).unwrap().revision, last);
    }
}

#[test]
fn a_branch_that_contains_itself_is_refused() {
    let (mut file, _) = encode(&Metadata::default(), &history(3, 3900));
    file.chunks_mut(4096).find(|page| page[8] == 1).unwrap().copy_within(..8, 24);
    assert!(decode(&file).unwrap_err().to_string().contains("do not form a tree"));
}

#[test]
fn entries_that_a_later_leader_replaced_have_no_effect() {
    let log = [
        put(1, 1, "a"),
        put(1, 2, "x"),
        put(1, 3, "x"),
        put(2, 3, "x"),
        put(3, 2, "b"),
        put(3, 3, "x"),
        put(4, 3, "c"),
    ];
    assert_eq!(replay(&segment(&log)).unwrap().0, ["a", "b", "c"]);
    let gap = replay(&segment(&[put(1, 1, "a"), put(1, 3, "c")])).unwrap_err();
    assert!(gap.to_string().contains("between 1 and 3 are missing"));
}

#[test]
fn a_torn_last_record_is_dropped_and_a_changed_one_is_refused() {
    let mut log = segment(&[put(1, 1, "a"), put(1, 2, "b")]);
    assert_eq!(replay(&log[..1000]).unwrap().0, ["a"]);
    log[1100] ^= 1;
    assert!(replay(&log).unwrap_err().to_string().contains(".wal is damaged"));
    log[1024..].fill(0);
    assert_eq!(replay(&log).unwrap().0, ["a"]);
}

type Damage<'a> = dyn Fn(&mut [u8]) + 'a;

#[test]
fn damage_that_looks_like_the_end_is_refused_if_a_record_follows() {
    let entry = |index, key| (ENTRY, put(1, index, key).encode_to_vec());
    let second = segment(&[put(1, 1, "a")]).len();
    let damages: [&Damage<'_>; 4] = [
        &|log| log[1024..1200].fill(0),
        &|log| log[second..second + 8].fill(0),
        // The record takes in the unused space, or exceeds the file.
        &|log| log[second + 1] ^= 0x10,
        &|log| log[second + 2] ^= 0x10,
    ];
    for next in [entry(3, "c"), (HARD_STATE, HardState { commit: 2 }.encode_to_vec())] {
        for damage in damages {
            let mut log = segment_of([entry(1, "a"), entry(2, "b"), next.clone()].into_iter());
            log.resize(16 << 10, 0);
            damage(&mut log);
            assert!(replay(&log).unwrap_err().to_string().contains(".wal is damaged"));
        }
    }
    let mut log = segment(&[put(1, 1, "a"), put(1, 2, "b"), put(1, 3, "c"), put(1, 4, "d")]);
    log[1024..1536].fill(0);
    assert!(replay(&log).unwrap_err().to_string().contains("although another follows"));
}

#[test]
fn changes_of_members_that_etcd_refuses_have_no_effect() {
    let log = [
        change(1, 0, 1, r#"{"peerURLs":["a"]}"#),
        change(2, 0, 2, r#"{"peerURLs":["a"]}"#),
        change(3, 3, 3, r#"{"peerURLs":["c"],"isLearner":true}"#),
        change(4, 3, 4, r#"{"peerURLs":["d"],"isLearner":true}"#),
        change(5, 0, 3, r#"{"peerURLs":null,"isPromote":true}"#),
        change(6, 2, 3, r#"{"peerURLs":["e"]}"#),
        change(7, 1, 1, ""),
        change(8, 0, 1, r#"{"peerURLs":["a"]}"#),
    ];
    assert_eq!(
        replay(&segment(&log)).unwrap().1,
        [Member { id: 3, peer_urls: vec!["e".into()], ..Member::default() }]
    );
}
