//! Compares a state with etcd.

use std::collections::BTreeSet;
use std::fmt;

use kvd_recover::progress::Progress;
use kvd_state::State;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::range::KeyValue;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::mirror::Mirror;
use super::pages::{self, Scan};
use super::{EtcdError, note};
use crate::error::MoveError;

/// The keys and the bytes that are read from the state at once.
const PAGE: (usize, usize) = (8192, 4 << 20);

/// The number of keys, and a hash of all of their fields, in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Checksum {
    keys: u64,
    hash: u64,
}

impl Checksum {
    pub(super) const fn keys(self) -> u64 {
        self.keys
    }

    fn add(&mut self, item: &KeyValue) {
        let KeyValue { key, value, version, created, count, lease } = item;
        let numbers =
            [version.get(), created.get(), *count, lease.map_or(0, LeaseId::get)].map(u64::to_le_bytes);
        let parts = [key, value, numbers.as_flattened()];
        self.hash = parts.into_iter().fold(self.hash, |hash, part| xxh3_64_with_seed(part, hash));
        self.keys += 1;
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.hash)
    }
}

/// The checksum and the leases on which etcd and the state agree.
pub(super) struct Verified {
    pub(super) checksum: Checksum,
    /// The leases that have keys.
    pub(super) leases: BTreeSet<LeaseId>,
}

/// Reads all keys from etcd again, at the state's revision, and from the state. `None` if etcd has compacted it.
pub(super) async fn verify(mirror: &mut Mirror<'_>) -> Result<Option<Verified>, MoveError> {
    let (revision, state) = (mirror.revision(), mirror.state.clone());
    note(format_args!("verifying the copy at revision {revision}"));
    let stored = tokio::task::spawn_blocking(move || read(&state));
    let (mut expected, mut progress) = (Checksum::default(), Progress::anywhere());
    let add = |item| {
        expected.add(&item);
        progress.report(format_args!("verified {} keys", expected.keys));
        Ok(())
    };
    let scan = pages::scan(&mut mirror.source, revision, add).await;
    let stored = stored.await.map_err(MoveError::make)??;
    match scan? {
        Scan::Compacted => Ok(None),
        Scan::Complete if stored.checksum == expected => Ok(Some(stored)),
        Scan::Complete => {
            let text = |checksum: Checksum| format!("{} keys with checksum {checksum}", checksum.keys);
            Err(EtcdError::Mismatch { revision, found: text(stored.checksum), expected: text(expected) }
                .into())
        }
    }
}

fn read(state: &State) -> Result<Verified, MoveError> {
    let view = state.view().map_err(MoveError::make)?;
    let (mut checksum, mut leases, mut last) = (Checksum::default(), BTreeSet::new(), None);
    loop {
        let page = view.scan(b"", last.as_deref(), PAGE.0, PAGE.1).map_err(MoveError::make)?;
        last = page.items.last().map(|(key, _)| key.clone());
        for (key, record) in page.items {
            leases.extend(record.meta.lease);
            checksum.add(&record.meta.item(key, record.value, record.id.version));
        }
        if !page.more {
            return Ok(Verified { checksum, leases });
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::Version;

    use super::*;

    #[test]
    fn every_field_counts() {
        let (version, created) = (Version::new(5), Version::new(3));
        let item = KeyValue { key: "ab".into(), value: "c".into(), version, created, count: 2, lease: None };
        let variants = [
            KeyValue { key: "a".into(), value: "bc".into(), ..item.clone() },
            KeyValue { key: "ax".into(), ..item.clone() },
            KeyValue { value: "x".into(), ..item.clone() },
            KeyValue { version: created, ..item.clone() },
            KeyValue { created: version, ..item.clone() },
            KeyValue { count: 1, ..item.clone() },
            KeyValue { lease: Some(LeaseId::new(1)), ..item.clone() },
            item,
        ];
        let hash = |item| {
            let mut checksum = Checksum::default();
            checksum.add(item);
            checksum.hash
        };
        assert_eq!(variants.iter().map(hash).collect::<BTreeSet<_>>().len(), variants.len());
    }
}
