//! The events of entries that were applied together.

use std::borrow::Borrow;
use std::ops::Range;

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::watch::Event;

use crate::rope::{MIN_SHARED_VALUE, Rope};

/// The usual bytes of an event besides its key and value.
const EVENT_OVERHEAD: usize = 24;

/// The encoded events of consecutive entries.
///
/// They are copied out of the entries, which take several times as much memory, and which are cheaper to free
/// while they are still in the processor's cache.
#[derive(Debug)]
pub struct Page {
    /// The version before the first event, and the one after the last entry.
    pub(crate) after: Version,
    pub(crate) upto: Version,
    /// The settings that the entries change to, in order.
    pub(crate) settings: Vec<ClusterSettings>,
    /// The bytes that the page keeps allocated.
    pub(crate) memory: usize,
    pub(crate) rope: Rope,
    rows: Vec<Row>,
}

/// The place of one event in the rope.
#[derive(Debug)]
struct Row {
    version: Version,
    event: Range<u32>,
    key: Range<u32>,
}

/// One event of a page.
pub(crate) struct Change<'a> {
    pub(crate) version: Version,
    pub(crate) key: &'a [u8],
    /// Its range in the page's rope.
    pub(crate) event: Range<usize>,
}

impl Page {
    /// The page of consecutive entries, after which the state has the version `upto`.
    ///
    /// # Panics
    /// If the entries have 4 GiB of keys and small values.
    #[must_use]
    pub fn of<E: Borrow<Entry>>(entries: &[E], upto: Version) -> Self {
        let entries = entries.iter().map(Borrow::borrow);
        let effects = entries.clone().flat_map(Entry::key_effects);
        let (count, bytes) =
            effects.fold((0, 0), |(count, bytes), effect| (count + 1, bytes + copied_bytes(effect)));
        let (mut rope, mut rows, mut settings) =
            (Rope::with_capacity(bytes), Vec::with_capacity(count), Vec::new());
        for entry in entries {
            let version = entry.write_id().version;
            for effect in entry.key_effects() {
                // Cloning the key and the value would cost more than encoding them.
                let Event { kind, item, .. } = match effect {
                    Effect::Put { meta, .. } => Event::put(meta.item(Bytes::new(), Bytes::new(), version)),
                    Effect::Delete { .. } => Event::delete(Bytes::new(), version),
                };
                let (event, key) =
                    rope.push_parts(kind, (effect.key(), effect.value().unwrap_or(&item.value)), &item);
                rows.push(Row { version, event: narrow(event), key: narrow(key) });
            }
            for control in entry.controls() {
                if let Control::Settings(changed) = control {
                    settings.push(*changed);
                }
            }
        }
        let after = rows.first().map_or(upto, |row| row.version.previous());
        let memory = size_of::<Self>() + count * size_of::<Row>() + rope.memory();
        Self { after, upto, settings, memory, rope: rope.freeze(), rows }
    }

    /// The number of events.
    pub(crate) const fn len(&self) -> usize {
        self.rows.len()
    }

    /// The number of events after one version, up to another.
    pub(crate) fn count(&self, after: Version, upto: Version) -> usize {
        let before = |version| self.rows.partition_point(|row| row.version <= version);
        before(upto).saturating_sub(before(after))
    }

    /// The version of the first event; `None` without events.
    pub(crate) fn first_change(&self) -> Option<Version> {
        self.rows.first().map(|row| row.version)
    }

    /// The version of the last event; `None` without events.
    pub(crate) fn last_change(&self) -> Option<Version> {
        self.rows.last().map(|row| row.version)
    }

    /// The events after one version, up to another.
    pub(crate) fn changes(&self, after: Version, upto: Version) -> impl Iterator<Item = Change<'_>> {
        let rows = self.rows[self.rows.partition_point(|row| row.version <= after)..].iter();
        rows.take_while(move |row| row.version <= upto).map(|row| Change {
            version: row.version,
            key: self.rope.get(widen(&row.key)),
            event: widen(&row.event),
        })
    }
}

fn copied_bytes(effect: &Effect) -> usize {
    let value = effect.value().map(Bytes::len).filter(|&length| length < MIN_SHARED_VALUE);
    EVENT_OVERHEAD + effect.key().len() + value.unwrap_or(0)
}

fn narrow(range: Range<usize>) -> Range<u32> {
    let narrow = |offset| u32::try_from(offset).expect("entries are applied a few megabytes at a time");
    narrow(range.start)..narrow(range.end)
}

const fn widen(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}
