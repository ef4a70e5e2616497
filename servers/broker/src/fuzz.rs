//! Fuzz targets for the bytes from clients, peers and the disk.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of};
use quorumkv_protocol::frame;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::SnapshotPosition;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::console::scan::Cursor;
use crate::core::catalog::{Acl, CatalogChange, Operation, PatternType, Permission, ResourceType, Rule};
use crate::core::log::{Change, CommittedOffset, PartitionBatch, PartitionId};
use crate::core::state::State;
use crate::storage::checkpoint::Checkpoint;
use crate::storage::records;
use crate::storage::{SegmentMeta, Store, file_name, transfer};
use crate::wire::batch::single;
use crate::wire::batch::{Batch, HEADER_BYTES, with_base_offset, with_records};
use crate::wire::codec::Uuid;
use crate::wire::login::parse_plain;
use crate::wire::{Header, Key, Request, Response};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const ID: PartitionId = PartitionId { topic: Uuid(1), index: 0 };

/// The base offset of the stored batch.
const BASE: i64 = 1 << 40;

/// Decoding takes memory proportional to the frame, and a decoded request round-trips.
#[test]
fn request() {
    fuzz!(requests(), |case: &mut Case| {
        let frame = Bytes::copy_from_slice(&case.bytes);
        let (decoded, taken) = peak_of(|| Request::decode(frame));
        assert!(taken <= 18 * case.bytes.len() + (65 << 10), "{} bytes took {taken}", case.bytes.len());
        let Ok((header, Some(request))) = decoded else { return };
        let again = Bytes::from(request.encode(header.version, header.correlation, "").concat());
        assert_eq!(Request::decode(again.slice(4..)).map(|(_, again)| again), Ok(Some(request)));
    });
}

/// The same for the response of another broker. The first two bytes choose the kind of the request, and its version.
#[test]
fn response() {
    fuzz!(responses(), |case: &mut Case| {
        let [kind, version, frame @ ..] = &case.bytes[..] else { return };
        let (Some(&key), version) = (Key::ALL.get(usize::from(*kind)), i16::from(*version)) else { return };
        if !key.versions().contains(&version) {
            return;
        }
        let frame = Bytes::copy_from_slice(frame);
        let (decoded, taken) = peak_of(|| Response::decode(frame, key, version));
        assert!(taken <= 18 * case.bytes.len() + (65 << 10), "{} bytes took {taken}", case.bytes.len());
        let Ok((correlation, response)) = decoded else { return };
        let again =
            Bytes::from(response.encode(&Header { key, version, correlation, client: None }).concat());
        assert_eq!(Response::decode(again.slice(4..), key, version), Ok((correlation, response)));
    });
}

/// A PLAIN token is decoded before the login. Its name and password are never empty.
#[test]
fn plain_token() {
    fuzz!(vec![b"\0web\0password".to_vec(), b"web\0web\0p".to_vec()], |case: &mut Case| {
        let Ok((name, password)) = parse_plain(&case.bytes) else { return };
        assert!(!name.is_empty() && !password.is_empty());
        let identity = case.bytes.strip_suffix(&[b"\0", name.as_bytes(), b"\0", password].concat()[..]);
        assert!(identity.is_some_and(|identity| identity.is_empty() || identity == name.as_bytes()));
    });
}

/// Every record has an offset within its batch. A producer chooses all bytes of the records.
#[test]
fn records_of_a_batch() {
    fuzz!(compressed_batches(), |case: &mut Case| {
        if case.bytes.len() < HEADER_BYTES {
            return;
        }
        let batch = with_base_offset(&Bytes::copy_from_slice(&case.bytes), BASE, 1);
        let _ = records::validated(&batch, &crate::core::settings::Admission::default(), 0);
        let _ = records::retain(&batch, 0, |record| record.offset % 2 == 0);
        let _ = records::read(&batch, |record| {
            let end = Batch::read(&batch).expect("the batch has records").end();
            assert!((BASE..end).contains(&record.offset), "{} is not in {BASE}..{end}", record.offset);
            true
        });
    });
}

/// Every search in a damaged file of batches ends, and a read returns whole batches that reach the offset.
#[test]
fn file_of_batches() {
    let batches: Vec<Bytes> = (0..3).map(|at| with_base_offset(&single(b"k", b"v", at), at, 1)).collect();
    let root = tempfile::tempdir().expect("a directory");
    let mut state = State::new(Configuration::UNKNOWN);
    state.apply(&topic());
    fuzz!(vec![batches.concat()], |case: &mut Case| {
        let meta = SegmentMeta { base: 0, bytes: case.bytes.len() as u64, newest_ms: 2, rewritten: None };
        let path = root.path().join(file_name(ID, &meta));
        fs::create_dir_all(path.parent().expect("a folder")).expect("it is made");
        fs::write(path, &case.bytes).expect("it is written");
        let store = Store::open(root.path(), &state, vec![(ID, vec![meta])]).expect("it opens");
        let wanted = i64::from(case.flavour % 4);
        let found = store.read(ID, wanted, 200).unwrap_or_default();
        let mut at = 0;
        while at < found.len() {
            let batch = Batch::read(&found[at..]).expect("a batch begins here");
            assert!(at > 0 || batch.end() > wanted, "the first batch ends before {wanted}");
            at += batch.bytes;
        }
        assert_eq!(at, found.len(), "the last batch is cut");
        let before = store.read_before(ID, wanted).unwrap_or_default();
        for (_, batch) in records::batches(before).chain(records::batches(found)) {
            let _ = records::read(&batch, |_| true);
        }
        for time_ms in [Some(wanted), None] {
            let _ = store.offset_at(ID, time_ms, 0);
        }
    });
}

/// A decoded log entry round-trips.
#[test]
fn change() {
    let (resource_type, pattern_type, host) = (ResourceType::Topic, PatternType::Literal, "*".to_owned());
    let rule =
        Rule { resource_type, pattern_type, host, operation: Operation::Read, permission: Permission::Allow };
    let acl = Acl { user: "u".to_owned(), pattern: "t".to_owned(), rule };
    let catalog = Change::Catalog(vec![CatalogChange::AddAcl(acl)]);
    fuzz!(changes().iter().chain([&catalog]).map(encoded).collect(), |case: &mut Case| round_trip::<Change>(
        &case.bytes
    ));
}

/// A decoded checkpoint round-trips. The case is the body of a file in each format, whose checksum is right.
#[test]
fn checkpoint() {
    let mut state = State::new(Configuration::UNKNOWN);
    for change in &changes() {
        state.apply(change);
    }
    let files = vec![(ID, vec![SegmentMeta { base: 0, bytes: 70, newest_ms: 1, rewritten: None }])];
    let catalog = postcard::to_allocvec(&state.catalog).expect("it is encoded");
    let first = encoded(&Checkpoint { state, files });
    // The later formats add the origins of the files, and the catalog.
    let second = [&first[..], &[1, 0]].concat();
    let root = tempfile::tempdir().expect("a directory");
    fuzz!(vec![[&second[..], &catalog].concat(), second, first], |case: &mut Case| {
        round_trip::<Checkpoint>(&case.bytes);
        for format in 1..=3 {
            let file = [&b"qkvqueue"[..], &[format], &case.bytes, &crc32c::crc32c(&case.bytes).to_be_bytes()];
            fs::write(root.path().join("checkpoint"), file.concat()).expect("it is written");
            if let Err(error) = Checkpoint::read(root.path()) {
                assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
            }
        }
    });
}

/// The position in a link of the console round-trips.
#[test]
fn scan_cursor() {
    fuzz!(vec![b"0-1250.3-x.4-t".to_vec()], |case: &mut Case| {
        if let Ok(cursor) = String::from_utf8_lossy(&case.bytes).parse::<Cursor>() {
            assert_eq!(cursor.to_string().parse().ok(), Some(cursor));
        }
    });
}

/// A peer gets the bytes that its cursor names, and the cursor of the next file that has any. Only a cursor
/// outside the files is refused.
#[test]
fn transfer_cursor() {
    let root = tempfile::tempdir().expect("a directory");
    let mut state = State::new(Configuration::UNKNOWN);
    state.apply(&topic());
    let snapshot = state.applied;
    let (store, contents) = transfer_source(root.path(), state);
    let cursor = |file: u32, at: u64| [&file.to_be_bytes()[..], &at.to_be_bytes()[..]].concat();
    fuzz!(vec![cursor(0, 9), cursor(1, 0), cursor(3, 20)], |case: &mut Case| {
        let resume = SnapshotPosition { snapshot, cursor: Bytes::copy_from_slice(&case.bytes) };
        let read = transfer::read_chunk(root.path(), &store, Some(&resume));
        let (file, at, echoed) = match case.bytes.len() {
            1..12 => {
                assert!(read.is_err(), "a truncated cursor is accepted");
                return;
            }
            12 => {
                let file = u32::from_be_bytes(case.bytes[..4].try_into().expect("four bytes"));
                let at = u64::from_be_bytes(case.bytes[4..].try_into().expect("eight bytes"));
                (file, usize::try_from(at).unwrap_or(usize::MAX), resume.cursor)
            }
            // This checkpoint has no tag, so a cursor with one restarts the transfer.
            _ => (0, 0, Bytes::new()),
        };
        let rest = contents.get(file as usize).and_then(|content| content.get(at..));
        let Ok(Some(chunk)) = read else {
            assert!(rest.is_none(), "byte {at} of file {file} is refused");
            return;
        };
        assert_eq!(chunk.position.cursor, echoed);
        assert_eq!(&chunk.data[..], rest.unwrap_or_default());
        let next = (0_u32..).zip(&contents).find(|(next, content)| *next > file && !content.is_empty());
        assert_eq!(chunk.next, next.map(|(next, _)| Bytes::from(cursor(next, 0))));
    });
}

/// Writes a checkpoint with three segments, of which the second is empty. Returns the store, and the contents
/// of the files in the order of a transfer.
fn transfer_source(data_dir: &Path, state: State) -> (Store, Vec<Vec<u8>>) {
    let root = data_dir.join("records");
    let batch = |base: i64| with_base_offset(&single(b"k", b"v", base), base, 1).to_vec();
    let mut contents = vec![batch(0), Vec::new(), batch(2)];
    let mut segments = Vec::new();
    for (base, content) in (0_i64..).zip(&contents) {
        let meta = SegmentMeta { base, bytes: content.len() as u64, newest_ms: base, rewritten: None };
        let path = root.join(file_name(ID, &meta));
        fs::create_dir_all(path.parent().expect("a folder")).expect("it is made");
        fs::write(path, content).expect("it is written");
        segments.push(meta);
    }
    let files = vec![(ID, segments)];
    let store = Store::open(&root, &state, files.clone()).expect("it opens");
    let body = encoded(&Checkpoint { state, files });
    let whole = [&b"qkvqueue\x01"[..], &body, &crc32c::crc32c(&body).to_be_bytes()].concat();
    fs::write(data_dir.join("checkpoint"), &whole).expect("it is written");
    contents.insert(0, whole);
    (store, contents)
}

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = frame::decode::<T>(bytes) {
        encoded(&value);
    }
}

/// The bytes of a value, which must decode to the same.
fn encoded<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) -> Vec<u8> {
    let bytes = postcard::to_allocvec(value).expect("it is encoded");
    assert_eq!(&frame::decode::<T>(&bytes).expect("it is decoded"), value);
    bytes
}

/// Like [`requests`], each after its kind and version.
fn responses() -> Vec<Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut samples = Vec::new();
    for (kind, &key) in (0..).zip(Key::ALL) {
        for version in [*key.versions().start(), *key.versions().end()] {
            let header = Header { key, version, correlation: 7, client: None };
            let choice = [kind, u8::try_from(version).expect("a low version")];
            let some = (0..4).map(|_| key.random(&mut rng, version).1.encode(&header).concat());
            samples.extend(some.min_by_key(Vec::len).map(|frame| [&choice, &frame[4..]].concat()));
        }
    }
    samples
}

/// The shortest of some random requests, for the oldest and the newest version of each kind.
fn requests() -> Vec<Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut frames = Vec::new();
    for &key in Key::ALL {
        for version in [*key.versions().start(), *key.versions().end()] {
            let some = (0..4).map(|_| key.random(&mut rng, version).0.encode(version, 7, "me").concat());
            frames.extend(some.min_by_key(Vec::len).map(|frame| frame[4..].to_vec()));
        }
    }
    frames
}

/// One batch in each compression, in the order of Kafka's codec ids.
fn compressed_batches() -> Vec<Vec<u8>> {
    let batch = single(b"key", b"a value, a value, a value", 5);
    let packed = records::tests::compressed(&batch[HEADER_BYTES..]);
    (0..)
        .zip(packed)
        .map(|(compression, packed)| with_records(&batch, compression, &packed).to_vec())
        .collect()
}

fn topic() -> Change {
    let settings = vec![("retention.ms".to_owned(), "1000".to_owned())];
    Change::CreateTopic { name: "t".to_owned(), id: ID.topic, partitions: 1, settings }
}

fn changes() -> Vec<Change> {
    let committed = CommittedOffset { partition: ID, offset: 1, leader_epoch: 1, metadata: "m".to_owned() };
    vec![
        topic(),
        Change::Append(vec![PartitionBatch { partition: ID, batch: single(b"k", b"v", 1) }]),
        Change::Commit { group: "g".to_owned(), offsets: vec![committed], at_ms: 2 },
        Change::Trim(vec![(ID, 1)]),
    ]
}
