//! A fixed log with every kind of row. Nodes of all releases must have the same snapshots and digests after it.

use quorumkv_protocol::LeaseId;
use quorumkv_protocol::access::RowChange;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Control, KeyMeta};
use tempfile::tempdir;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_128};

use super::access::user_row;
use super::damage::digests;
use super::restore::chunks;
use super::versions::entry_of;
use super::*;
use crate::SnapshotSource;

pub(super) const LEASE: LeaseId = LeaseId::new(7);

/// History begins at version 1, is compacted to 30 at 61, and ends at 151.
fn control_at(version: u64) -> Option<Control> {
    let retention = Some(Retention { keep_ms: 5, max_bytes: 6 });
    let settings = |history, mark| {
        Control::Settings(ClusterSettings { protocol: 4, history, compacted: Version::new(mark) })
    };
    Some(match version {
        1 => settings(retention, 1),
        2 => Control::PutLease(Lease { id: LEASE, ttl_ms: 9, phase: LeasePhase::Fresh }),
        3 | 70 => Control::Access(Box::new(RowChange::Put(user_row(&format!("user{version}"), version)))),
        61 => settings(retention, 30),
        151 => settings(None, 151),
        _ => return None,
    })
}

/// Up to 600 bytes. Those of even versions can be compressed.
fn value_at(version: u64) -> Bytes {
    let word = |index: u64| xxh3_64(&(version << 8 | (index * (version % 2))).to_be_bytes());
    (0..version * 31 % 75).flat_map(|index| word(index).to_be_bytes()).collect()
}

pub(super) fn golden_log(last: u64) -> Vec<Entry> {
    let mut items = BTreeMap::new();
    let entry = |version| {
        if let Some(control) = control_at(version) {
            return entry_of(version, Vec::new(), vec![control]);
        }
        let key = Bytes::from(format!("key\0{}", version % 23));
        let effect = match items.remove(&key) {
            Some(_) if version % 7 == 0 => delete(key.clone()),
            previous => {
                let meta = KeyMeta::after(previous.as_ref(), (version % 3 == 0).then_some(LEASE));
                Effect::Put { key: key.clone(), value: value_at(version), meta }
            }
        };
        items.extend(effect.item(Version::new(version)).map(|item| (key, item)));
        write_entry(version, vec![effect], Outcome::Applied)
    };
    (1..=last).map(entry).collect()
}

/// The hashes come from the code of format 5. They cover the cursors too, and so where each chunk ends.
#[test]
fn snapshots_and_digests_are_those_of_earlier_releases() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let hash_after = |entries: &[Entry]| {
        state.apply(entries).expect("apply");
        let chunks = chunks(&SnapshotSource::open(&state).expect("a source"), 1000);
        assert!(
            digests(&state, 1000)
                .iter()
                .map(|digest| digest.0)
                .eq(chunks.iter().map(|chunk| xxh3_128(&chunk.data)))
        );
        let mut hash = Xxh3::new();
        for chunk in chunks {
            hash.update(&chunk.position.cursor);
            hash.update(&chunk.data);
        }
        format!("{:016x}", hash.digest())
    };
    assert_eq!(
        Vec::from_iter(golden_log(180).chunks(60).map(hash_after)),
        ["e91f3dff77c4c4ff", "962d8da71e4b68bf", "6f3baf9a09dc65ea"]
    );
}
