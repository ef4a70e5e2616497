//! The log that the old states of the tests have applied.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_protocol::access::{Record, Row, RowChange, User};
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, KeyMeta, Mutation, Outcome};
use quorumkv_protocol::{ClientId, EntryId, Epoch, LeaseId, LogIndex, NodeId, RequestId, Version};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const LEASE: LeaseId = LeaseId::new(7);

/// The length of the values that belong into files of values. All other rows are shorter.
pub(super) const LARGE: usize = 400;

pub(super) fn id_at(version: u64) -> EntryId {
    let id = EntryId::new(Epoch::new(1, NodeId::new(9)), LogIndex::new(version));
    if version == 0 { EntryId::ZERO } else { id }
}

pub(super) fn request_at(version: u64) -> RequestId {
    RequestId { client: ClientId::new(version % 7), sequence: version }
}

/// The entries up to a version. Before format 4, there are only plain puts and deletes.
pub(super) fn log(format: u32, last: u64) -> Vec<Entry> {
    let mut items = BTreeMap::new();
    let mut mutation = |version: u64| {
        if let Some(control) = control_at(version).filter(|_| format >= 4) {
            return Mutation { controls: vec![control], ..Mutation::default() };
        }
        let key = Bytes::from(format!("key\0{}", version % 23));
        let effect = match items.remove(&key) {
            Some(_) if version.is_multiple_of(7) => Effect::Delete { key: key.clone() },
            _ if format < 4 => Effect::put(key.clone(), value_at(version)),
            previous => {
                let meta = KeyMeta::after(previous.as_ref(), version.is_multiple_of(5).then_some(LEASE));
                Effect::Put { key: key.clone(), value: value_at(version), meta }
            }
        };
        items.extend(effect.item(Version::new(version)).map(|item| (key, item)));
        Mutation::of_request(request_at(version), 0, vec![effect].into(), Outcome::Applied)
    };
    (1..=last)
        .map(|version| Entry { id: id_at(version), body: Body::Write(mutation(version)).into() })
        .collect()
}

/// The history begins at version 1, is compacted at 61, and ends at 151.
fn control_at(number: u64) -> Option<Control> {
    let (version, kept) = (Version::new(number), Some(Retention::default()));
    let settings =
        |history, compacted| Control::Settings(ClusterSettings { protocol: 4, history, compacted });
    let user = Row { version, created: version, record: Record::User(User::new("ada")) };
    match number {
        1 => Some(settings(kept, version)),
        2 => Some(Control::PutLease(Lease { id: LEASE, ttl_ms: 9, phase: LeasePhase::Fresh })),
        3 => Some(Control::Access(Box::new(RowChange::Put(user)))),
        61 => Some(settings(kept, Version::new(30))),
        151 => Some(settings(None, version)),
        _ => None,
    }
}

/// A third of the values are short, a third are large, and a third are large and can be compressed.
fn value_at(version: u64) -> Bytes {
    let noise = (0_u64..).flat_map(|index| xxh3_64(&(version << 8 | index).to_be_bytes()).to_be_bytes());
    match version % 3 {
        0 => noise.take(20).collect(),
        1 => noise.take(LARGE).collect(),
        _ => version.to_be_bytes().repeat(LARGE / 8).into(),
    }
}
