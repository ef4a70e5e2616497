//! The newest state of keys and requests: what accepted entries that are not applied yet have changed.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

use ahash::RandomState;
use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::mutation::{Effect, Entry, MAX_EFFECTS};
use quorumkv_protocol::peer::LastWrite;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::{LogIndex, RequestId};
use quorumkv_replica::Log;
use smallvec::SmallVec;

use crate::controls::UnappliedControls;

/// No sweep runs below this many keys and requests.
const MIN_SWEEP_SIZE: usize = if cfg!(test) { 4 } else { 1024 };

/// Indexes of unapplied entries by the key they touch and by the request they came from.
///
/// Applied entries are removed lazily and in bulk, because removing one costs as much as adding it.
#[derive(Debug)]
pub(crate) struct Overlay {
    /// Keyed by the hash of the key; a lookup compares the key with the entry's. The hash is randomized to
    /// resist collision attacks by clients. The replica stays deterministic, because collisions are not
    /// observable.
    keys: HashMap<u64, Indexes, RandomState>,
    /// A superset of the touched keys, in order. The first range after a sweep builds it, so plain writes do not
    /// pay for it.
    ordered: OnceCell<BTreeSet<Bytes>>,
    requests: HashMap<RequestId, LogIndex, RandomState>,
    controls: UnappliedControls,
    /// Entries up to here are in the state.
    applied: LogIndex,
    /// The number of keys or requests that triggers the next sweep.
    sweep_at: usize,
    /// The last unapplied entry with more than [`MAX_EFFECTS`], and the effects of all such entries.
    large: Option<(LogIndex, usize)>,
}

/// In ascending order, each with the position of the effect in its entry. Few keys have more than one.
type Indexes = SmallVec<[(LogIndex, usize); 2]>;

impl Overlay {
    /// Nothing was accepted after `applied`.
    pub(crate) fn new(applied: LogIndex) -> Self {
        Self {
            keys: HashMap::default(),
            ordered: OnceCell::new(),
            requests: HashMap::default(),
            controls: UnappliedControls::default(),
            applied,
            sweep_at: MIN_SWEEP_SIZE,
            large: None,
        }
    }

    /// The last entry that the state is known to hold.
    pub(crate) const fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(crate) const fn controls(&self) -> &UnappliedControls {
        &self.controls
    }

    /// The number of changes in unapplied large transactions.
    pub(crate) fn large_changes(&self) -> usize {
        self.large.map_or(0, |(_, changes)| changes)
    }

    /// The keys in a span that is not empty which unapplied entries may have [touched](Self::touched), in order.
    pub(crate) fn keys_in(&self, span: &Span, log: &Log) -> impl DoubleEndedIterator<Item = &Bytes> {
        let ordered = self.ordered.get_or_init(|| {
            let indexes = (self.applied.get() + 1..=log.last().get()).map(LogIndex::new);
            let entries = indexes.map(|index| log.entry(index).expect("unapplied entries are in memory"));
            entries.flat_map(|entry| entry.key_effects()).map(owned_key).collect()
        });
        ordered.range::<[u8], _>(span.bounds())
    }

    /// The newest entry of `log` at or before `limit` that touched the key, and what it did to it.
    pub(crate) fn touched<'log>(
        &self,
        key: &[u8],
        limit: LogIndex,
        log: &'log Log,
    ) -> Option<(LastWrite, &'log Effect)> {
        let indexes = self.keys.get(&self.hash(key))?.iter().rev().copied();
        let unapplied = indexes.take_while(|&(index, _)| index > self.applied);
        unapplied.skip_while(|&(index, _)| index > limit).find_map(|(index, position)| {
            let entry = log.entry(index).expect("entries that are not applied are in memory");
            let effect = &entry.key_effects()[position];
            let id = entry.write_id();
            let index = mutant!(SampleNamesVersion => id.version.lowest_index(), else index);
            (effect.key() == key).then_some((LastWrite { id, index }, effect))
        })
    }

    /// The index of a request's unapplied entry.
    pub(crate) fn request(&self, request: RequestId) -> Option<LogIndex> {
        self.requests.get(&request).copied().filter(|&index| index > self.applied)
    }

    /// The entry was appended to the log.
    pub(crate) fn add(&mut self, entry: &Entry) {
        let (index, applied) = (entry.id.index, self.applied);
        for (position, effect) in entry.key_effects().iter().enumerate() {
            let indexes = self.keys.entry(self.hash(effect.key())).or_default();
            if indexes.first().is_some_and(|&(first, _)| first <= applied) {
                indexes.drain(..indexes.partition_point(|&(index, _)| index <= applied));
            }
            indexes.push((index, position));
        }
        if let Some(ordered) = self.ordered.get_mut() {
            ordered.extend(entry.key_effects().iter().map(owned_key));
        }
        if entry.key_effects().len() > MAX_EFFECTS {
            self.large = Some((index, self.large_changes() + entry.key_effects().len()));
        }
        self.controls.add(entry);
        if let Some(answered) = entry.completion() {
            self.requests.insert(answered.request, index);
        }
        if self.keys.len().max(self.requests.len()) >= self.sweep_at {
            self.sweep();
        }
    }

    /// Forgets the entries that are applied.
    fn sweep(&mut self) {
        let applied = self.applied;
        retain_sparse(&mut self.keys, |indexes| indexes.last().is_some_and(|&(index, _)| index > applied));
        self.ordered.take();
        retain_sparse(&mut self.requests, |&index| index > applied);
        self.sweep_at = MIN_SWEEP_SIZE.max(2 * self.keys.len().max(self.requests.len()));
        self.keys.shrink_to(self.sweep_at);
        self.requests.shrink_to(self.sweep_at);
    }

    /// The state holds all entries up to this one.
    pub(crate) fn mark_applied(&mut self, upto: LogIndex) {
        self.applied = upto;
        self.controls.applied(upto);
        // Otherwise its keys would stay until as many others are written.
        if self.large.take_if(|(index, _)| *index <= upto).is_some() {
            self.sweep();
        }
    }

    /// The entry was dropped from the log, and all after it before.
    pub(crate) fn remove(&mut self, entry: &Entry) {
        self.controls.remove(entry);
        for effect in entry.key_effects() {
            if let Some(indexes) = self.keys.get_mut(&self.hash(effect.key())) {
                while indexes.last().is_some_and(|&(last, _)| last >= entry.id.index) {
                    indexes.pop();
                }
            }
        }
        if let Some(answered) = entry.completion()
            && self.requests.get(&answered.request) == Some(&entry.id.index)
        {
            self.requests.remove(&answered.request);
        }
    }

    fn hash(&self, key: &[u8]) -> u64 {
        let hash = self.keys.hasher().hash_one(key);
        // Tests force collisions, which are otherwise very rare. Their thousands of numbered keys are longer.
        if cfg!(test) && key.len() < 5 { hash & 1 } else { hash }
    }
}

/// A copy of the key, which does not retain the buffer of its entry.
fn owned_key(effect: &Effect) -> Bytes {
    Bytes::copy_from_slice(effect.key())
}

/// Like `retain`, for a map of which little stays. Emptying it is quicker than removing most items one by
/// one, and leaves no tombstones for later insertions to pass.
#[expect(clippy::disallowed_methods, reason = "the result does not depend on the order")]
fn retain_sparse<K: Eq + Hash, V>(map: &mut HashMap<K, V, RandomState>, stays: impl Fn(&V) -> bool) {
    let kept: Vec<(K, V)> = map.drain().filter(|(_, value)| stays(value)).collect();
    map.extend(kept);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use quorumkv_protocol::mutation::{Body, Mutation, Outcome};
    use quorumkv_protocol::{ClientId, EntryId, Epoch, NodeId};
    use smallvec::smallvec;

    use super::*;
    use quorumkv_replica::Recovered;

    const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];

    fn request(sequence: u64) -> RequestId {
        RequestId { client: ClientId::new(1), sequence }
    }

    /// An entry that touches one key, on behalf of a request with the number `sequence`.
    fn entry(index: LogIndex, key: usize, sequence: u64) -> Entry {
        let effects = smallvec![Effect::Delete { key: Bytes::from_static(KEYS[key]) }];
        let write = Mutation::of_request(request(sequence), 0, effects, Outcome::Applied);
        Entry { id: EntryId::new(Epoch::new(1, NodeId::new(1)), index), body: Body::Write(write).into() }
    }

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Append {
            key: usize,
        },
        /// Applies this number of entries.
        Apply(u64),
        /// Drops this number of entries.
        Truncate(u64),
    }

    proptest! {
        /// The overlay finds what a search of the log finds, whichever entries are accepted, applied and
        /// dropped.
        #[test]
        fn it_finds_the_newest_entry_that_is_not_applied(
            steps in prop::collection::vec(
                prop_oneof![
                    4 => (0..KEYS.len()).prop_map(|key| Step::Append { key }),
                    1 => (0..4u64).prop_map(Step::Apply),
                    1 => (0..4u64).prop_map(Step::Truncate),
                ],
                1..80,
            )
        ) {
            let (mut log, mut overlay) = (Log::recover(&Recovered::fresh()), Overlay::new(LogIndex::ZERO));
            let (mut applied, mut sequence, mut most) = (0, 0, 0);
            for step in steps {
                let last = log.last().get();
                match step {
                    Step::Append { key } => {
                        sequence += 1;
                        let entry = Arc::new(entry(log.last().next(), key, sequence));
                        overlay.add(&entry);
                        log.append(entry);
                    }
                    Step::Apply(count) => {
                        applied = (applied + count).min(last);
                        overlay.mark_applied(LogIndex::new(applied));
                    }
                    Step::Truncate(count) => {
                        let to = last.saturating_sub(count).max(applied);
                        log.truncate_after(LogIndex::new(to)).iter().for_each(|dropped| overlay.remove(dropped));
                    }
                }
                let indexes = (applied + 1..=log.last().get()).map(LogIndex::new);
                let unapplied: Vec<&Arc<Entry>> = indexes.filter_map(|index| log.entry(index)).collect();
                for (key, limit) in KEYS.iter().flat_map(|key| (0..=last + 1).map(move |limit| (key, limit))) {
                    let limit = LogIndex::new(limit);
                    let has_touched = |entry: &&&Arc<Entry>| entry.key_effects()[0].key() == *key;
                    let newest = unapplied.iter().filter(has_touched).rfind(|entry| entry.id.index <= limit);
                    let found = overlay.touched(key, limit, &log);
                    prop_assert_eq!(found.map(|(write, _)| write.index), newest.map(|entry| entry.id.index));
                }
                for request in (1..=sequence).map(request) {
                    let is_its = |entry: &&&Arc<Entry>| entry.completion().is_some_and(|its| its.request == request);
                    let index = unapplied.iter().find(is_its).map(|entry| entry.id.index);
                    prop_assert_eq!(overlay.request(request), index);
                }
                most = unapplied.len().max(most);
                prop_assert!(overlay.requests.len() <= MIN_SWEEP_SIZE.max(2 * most), "what is applied goes at last");
            }
        }
    }
}
