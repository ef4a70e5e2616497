//! Fuzzes the decoding of transactions and snapshots.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_fuzzing::{Case, fuzz, peak_of, texts};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};
use quorumkv_wal as wal;

use super::directory::parse_format;
use super::{SnapshotError, convert, snapshot};
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::tree::fuzz::{encoded, samples};
use crate::core::txn::{Change, Txn, ZnodeOwner};
use crate::wire::{Acl, Id};

const ZXID: i64 = 300;

fn changes() -> Vec<Change> {
    let acl: Arc<[Acl]> = [Acl { permissions: 31, id: Id::new("digest", "u:h") }].into();
    let (path, data): (Arc<str>, _) = ("/a".into(), Some(Bytes::from_static(b"xy")));
    let owners = [ZnodeOwner::Nobody, ZnodeOwner::Session(-1), ZnodeOwner::Container, ZnodeOwner::Ttl(5)];
    let mut changes = vec![
        Change::CreateSession { timeout_ms: 4000, password: [7; 16] },
        Change::CloseSession { ephemerals: vec![Arc::clone(&path), "/b".into()] },
        Change::Delete { path: Arc::clone(&path) },
        Change::SetData { path: Arc::clone(&path), data: None, version: 2 },
        Change::SetAcl { path: Arc::clone(&path), acl: Arc::clone(&acl), version: -1 },
        Change::Check,
    ];
    for owner in owners {
        let (path, acl, data) = (Arc::clone(&path), Arc::clone(&acl), data.clone());
        changes.push(Change::Create { path, data, acl, owner, parent_creations: 3 });
    }
    changes.push(Change::Multi(changes.clone()));
    changes.push(Change::Multi(Vec::new()));
    changes.push(Change::ResumeSession { timeout_ms: 4000 });
    changes
}

fn written(txn: &Txn) -> Vec<u8> {
    postcard::to_allocvec(txn).expect("it encodes")
}

/// A decoded transaction is canonically encoded, and its memory is bounded.
#[test]
fn txn() {
    let sample = |change| written(&Txn { zxid: ZXID, session: -2, time_ms: 300, change });
    let epoch = wal::Epoch { counter: 1, node: 0 };
    fuzz!(changes().into_iter().map(sample).collect(), move |case: &mut Case| {
        let mark = wal::Mark { epoch, index: ZXID.unsigned_abs() };
        let entry = wal::Entry { mark, payload: Bytes::copy_from_slice(&case.bytes) };
        let (decoded, taken) = peak_of(|| convert::decode(&entry));
        let bound = 64 * case.bytes.len() + (4 << 20);
        assert!(taken <= bound, "{} bytes allocated {taken}", case.bytes.len());
        if let Ok(txn) = decoded {
            assert_eq!(written(&txn), case.bytes, "accepted a non-canonical encoding");
            assert_eq!(txn.zxid, ZXID);
        }
    });
}

/// With an odd flavour, the length and checksum are repaired after the damage.
#[test]
fn snapshot_file() {
    let file = |format: u32, state: &State| {
        let position = postcard::to_allocvec(&(state.applied, &state.members)).expect("it encodes");
        let length = u32::try_from(position.len()).expect("it is short").to_be_bytes();
        let position = if format == 1 { Vec::new() } else { [&length[..], &position].concat() };
        let body = [position, encoded(&state.tree)].concat();
        let version = state.applied.index.get().to_be_bytes();
        let mut bytes = [&b"qkvksnap"[..], &format.to_be_bytes(), &version, &body].concat();
        bytes.extend((body.len() as u64).to_be_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    };
    let state = |tree: Tree| {
        let version = LogIndex::new(tree.last_zxid().unsigned_abs());
        let members = Configuration::first(vec![Member { node: NodeId::new(1), address: "a:1".to_owned() }]);
        State { tree, applied: EntryId::new(Epoch::new(1, NodeId::new(1)), version), members }
    };
    let states: Vec<State> = samples().into_iter().map(state).collect();
    let last = states.last().expect("there are some").applied.index.get();
    let files = states.iter().flat_map(|state| [file(1, state), file(2, state)]).collect();
    fuzz!(files, move |case: &mut Case| {
        let bytes = &mut case.bytes;
        if let Some(end) = bytes.len().checked_sub(12).filter(|end| case.flavour % 2 == 1 && *end >= 20) {
            let length = (end as u64 - 20).to_be_bytes();
            bytes[end..end + 8].copy_from_slice(&length);
            let sum = crc32c::crc32c(&bytes[..end + 8]).to_be_bytes();
            bytes[end + 8..].copy_from_slice(&sum);
        }
        let version =
            bytes.get(12..20).map_or(last, |version| u64::from_be_bytes(version.try_into().expect("eight")));
        let length = bytes.len() as u64;
        let (decoded, taken) =
            peak_of(|| snapshot::decode(Path::new("s"), version, length, || Ok(&bytes[..])));
        assert!(taken <= 256 * bytes.len() + (1 << 20), "{} bytes allocated {taken}", bytes.len());
        match decoded {
            Ok(state) => {
                let format = u32::from(bytes[11]);
                assert_eq!(file(format, &state), *bytes, "accepted a non-canonical encoding");
            }
            Err(SnapshotError::Damaged { .. } | SnapshotError::Format { .. }) => {}
            Err(error @ SnapshotError::Io { .. }) => panic!("memory can be read: {error}"),
        }
    });
}

#[test]
fn format_file() {
    fuzz!(
        texts(&["quorumkv-keeper 1\n", "quorumkv-keeper 2\n", "quorumkv-keeper 4294967295"]),
        |case: &mut Case| {
            if let Ok(version) = parse_format(&case.bytes) {
                let text = std::str::from_utf8(&case.bytes).expect("it is text");
                assert_eq!(text.trim_end(), format!("quorumkv-keeper {version}"));
            }
        }
    );
}
