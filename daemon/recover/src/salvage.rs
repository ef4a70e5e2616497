//! Fills the gaps of a damaged state from its log and from other states, and finds what remains lost.
//!
//! A key is taken from elsewhere only if it is provably as in the damaged state:
//!
//! | Source | Proof |
//! |---|---|
//! | the node's log | it is the last change of the key up to the state's last entry |
//! | another state's row | it is of the same write |
//! | another state's range of keys | the log has all entries between the two states, and none of them changes the key |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvd_state::{ReadError, Record, RemainingKeys, Remains, Remnant, Staging, State};
use quorumkv_protocol::mutation::Effect;
use quorumkv_protocol::{LogIndex, WriteId};

use crate::RecoverError;
use crate::survivor::Survivor;

/// The keys, and the bytes of values, that are stored at once.
const BATCH_KEYS: usize = 8192;
const BATCH_BYTES: usize = 4 << 20;

/// The keys from the first on, and before the second.
pub(crate) type KeyRange = (Bytes, Bytes);

/// What the best survivor's state lacks.
#[derive(Debug)]
pub(crate) struct Salvage<'a> {
    /// The keys of that state. Its holes are found once, so a block that fails later is an error, and is not skipped.
    own: RemainingKeys<'a>,
    /// The keys that were found elsewhere; `None` for one that turned out to be deleted.
    found: BTreeMap<Bytes, Option<Record>>,
    /// The keys that are lost, each with its last write if that is known.
    pub(crate) keys: BTreeMap<Bytes, Option<WriteId>>,
    /// The ranges in which further keys may be lost, disjoint and in order.
    pub(crate) ranges: Vec<KeyRange>,
    /// Whether members, settings, leases or users may be missing or outdated.
    pub(crate) is_meta_lost: bool,
}

impl<'a> Salvage<'a> {
    /// Reads the whole state of `best`, and of the others what it lacks; `None` if it lacks nothing.
    pub(crate) fn of(best: &'a Survivor, survivors: &[Survivor]) -> Result<Option<Self>, RecoverError> {
        let failed = |error: ReadError| RecoverError::Unreadable { path: best.path.clone(), source: error };
        best.has_bad_blocks.then(|| Self::plan(best, survivors)).transpose().map_err(failed)
    }

    /// Fails if anything is lost.
    pub(crate) fn check_complete(&self, best: &Survivor) -> Result<(), RecoverError> {
        if self.is_complete() { Ok(()) } else { Err(RecoverError::Incomplete(best.path.clone())) }
    }

    fn plan(best: &'a Survivor, survivors: &[Survivor]) -> Result<Self, ReadError> {
        let own = best.remains.keys();
        let mut salvage = Self {
            ranges: union(own.holes().cloned().collect()),
            is_meta_lost: best.is_meta_lost,
            found: BTreeMap::new(),
            keys: BTreeMap::new(),
            own,
        };
        for row in salvage.own.read(&(Bytes::new(), None)) {
            match row? {
                (_, Remnant::Whole(_)) => {}
                (key, Remnant::NoValue(id)) => _ = salvage.keys.insert(key, Some(id)),
                (key, Remnant::Doubtful) => _ = salvage.keys.insert(key, None),
            }
        }
        let logged_after = salvage.take_from_log(best);
        let others = survivors.iter().filter(|other| other.is_trusted);
        let others = others.flat_map(|other| other.spare.iter().chain([&other.remains]));
        let others = others.filter(|remains| !std::ptr::eq(*remains, &raw const best.remains));
        let others: Vec<_> = others.map(|remains| (remains.applied(), remains.keys())).collect();
        for (applied, theirs) in &others {
            if (logged_after..=best.last.index).contains(&applied.index) {
                salvage.take_ranges(best, theirs)?;
            }
        }
        for (_, theirs) in &others {
            salvage.take_values(theirs)?;
        }
        for effect in best.unapplied.iter().flat_map(|entry| entry.key_effects()) {
            if salvage.keys.remove(effect.key()).is_some() {
                salvage.found.insert(effect.key().clone(), None);
            }
        }
        Ok(salvage)
    }

    /// Whether nothing is lost.
    pub(crate) fn is_complete(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty() && !self.is_meta_lost
    }

    /// The number of keys that were found elsewhere.
    pub(crate) fn found(&self) -> usize {
        self.found.values().flatten().count()
    }

    /// Makes `state` that of `best`, without what is lost, and without the history, which a new cluster compacts.
    pub(crate) fn copy(&self, best: &Survivor, state: &State) -> Result<(), Box<dyn std::error::Error>> {
        let mut staging = Staging::begin(state, best.applied)?;
        Remains::of(&best.state).copy_meta(&mut staging)?;
        let (all, mut batch, mut bytes) = ((Bytes::new(), None), Vec::new(), 0);
        for row in self.own.read(&all) {
            match row? {
                (key, _) if self.found.contains_key(&key) || self.keys.contains_key(&key) => {}
                (key, Remnant::Whole(record)) => {
                    bytes += record.value.len();
                    batch.push((key, record));
                }
                _ => {
                    return Err(
                        "more of the state has become unreadable: copy the directory to a sound disk".into(),
                    );
                }
            }
            if batch.len() >= BATCH_KEYS || bytes >= BATCH_BYTES {
                staging.load(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        batch.extend(self.found.iter().filter_map(|(key, record)| Some((key.clone(), record.clone()?))));
        staging.load(batch)?;
        Ok(staging.install_loaded()?)
    }

    /// Returns the index after which the log has shown all changes.
    fn take_from_log(&mut self, best: &Survivor) -> LogIndex {
        let mut last = BTreeMap::new();
        let read = best.read_applied(|entry| {
            for effect in entry.key_effects() {
                if self.keys.contains_key(effect.key()) || self.own.may_be_lost(effect.key()) {
                    let record = match effect {
                        // The copy frees the buffer of the whole read.
                        Effect::Put { value, meta, .. } => Some(
                            Record::new(entry.write_id(), Bytes::copy_from_slice(value)).with_meta(*meta),
                        ),
                        Effect::Delete { .. } => None,
                    };
                    last.insert(Bytes::copy_from_slice(effect.key()), record);
                }
            }
        });
        let Some(base) = read else { return best.applied.index };
        last.into_iter().for_each(|(key, record)| self.settle(key, record));
        if base == LogIndex::ZERO {
            self.ranges.clear();
        }
        base
    }

    /// Fills the lost ranges from a state that differs only by entries of the log.
    fn take_ranges(&mut self, best: &Survivor, theirs: &RemainingKeys) -> Result<(), ReadError> {
        let ranges = std::mem::take(&mut self.ranges);
        for (from, to) in &ranges {
            let doubtful = self.keys.range(from.clone()..to.clone()).filter(|(_, id)| id.is_none());
            let mut deleted: BTreeSet<_> = doubtful.map(|(key, _)| key.clone()).collect();
            for row in theirs.read(&(from.clone(), Some(to.clone()))) {
                let (key, remnant) = row?;
                deleted.remove(&key);
                if self.found.contains_key(&key) || !self.own.may_be_lost(&key) {
                    continue;
                }
                // A later write is among the entries that will be applied.
                let is_due = |id: WriteId| id.version <= best.state.version();
                match remnant {
                    Remnant::Whole(record) if is_due(record.id) => self.settle(key, Some(record)),
                    Remnant::NoValue(id) if is_due(id) && !is_whole(&self.own, &key)? => {
                        self.keys.insert(key, Some(id));
                    }
                    _ => {}
                }
            }
            deleted.into_iter().filter(|key| !theirs.may_be_lost(key)).for_each(|key| self.settle(key, None));
        }
        let common = |(from, to): &KeyRange| {
            let (from, to) = (from.clone(), to.clone());
            theirs.holes().map(move |hole| (hole.0.clone().max(from.clone()), hole.1.clone().min(to.clone())))
        };
        self.ranges = union(ranges.iter().flat_map(common).collect());
        Ok(())
    }

    fn take_values(&mut self, theirs: &RemainingKeys) -> Result<(), ReadError> {
        for (key, id) in self.keys.clone() {
            if let Some(Remnant::Whole(record)) = find(theirs, &key)?
                && Some(record.id) == id
            {
                self.settle(key, Some(record));
            }
        }
        Ok(())
    }

    fn settle(&mut self, key: Bytes, record: Option<Record>) {
        self.keys.remove(&key);
        self.found.insert(key, record);
    }
}

fn find(keys: &RemainingKeys, key: &Bytes) -> Result<Option<Remnant>, ReadError> {
    let only = (key.clone(), Some([key, &[0][..]].concat().into()));
    Ok(keys.read(&only).next().transpose()?.map(|(_, remnant)| remnant))
}

fn is_whole(keys: &RemainingKeys, key: &Bytes) -> Result<bool, ReadError> {
    Ok(matches!(find(keys, key)?, Some(Remnant::Whole(_))))
}

/// The same keys, in disjoint ranges that are in order.
fn union(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.retain(|(from, to)| from < to);
    ranges.sort();
    ranges.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps && next.1 > kept.1 {
            kept.1 = next.1.clone();
        }
        overlaps
    });
    ranges
}

#[cfg(test)]
mod tests;
