//! The content of kvd's log entries.
//!
//! A [`Mutation`] is what a leader has made of a request. It holds effects, not commands, so applying it decides
//! nothing and cannot fail.

mod encoding;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::encoded::Parts;
use crate::entry::{self, Payload, is_key};
use crate::history::ClusterSettings;
use crate::ids::{LeaseId, RequestId, Version, WriteId};
use crate::lease::Lease;
use crate::range::KeyValue;
use crate::rejection::Limit;
use crate::users::change::RowChange;
use crate::watch::Event;

pub use crate::outcome::{Completion, Outcome};

/// An entry of kvd's log.
pub type Entry = entry::Entry<Mutation>;

/// The body of an entry of kvd's log.
pub type Body = entry::Body<Mutation>;

/// The maximum number of effects, and of controls, in one mutation. Only that of a
/// [large transaction](crate::command::Command::LargeTransaction) may have more effects.
#[expect(clippy::cast_possible_truncation, reason = "the limit is a small constant")]
pub const MAX_EFFECTS: usize = Limit::ChangedKeys.value() as usize;

/// An atomic change of kvd's state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Mutation {
    /// The request that it completes; `None` if the leader acts on its own, as for an expiry.
    pub completion: Option<Completion>,
    /// The changes of keys, in the order of the transaction's steps. Each key occurs at most once.
    pub effects: Effects,
    /// The changes of everything else. They take effect after `effects`.
    pub controls: Vec<Control>,
    /// The version of the state after it; `None` stands for the index of its entry.
    pub version: Option<Version>,
}

/// The effects of one mutation. A single effect, the common case, is stored inline.
pub type Effects = SmallVec<[Effect; 1]>;

/// A change to one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The key now holds this value, at the version of the entry.
    Put {
        /// The key.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// Its new metadata.
        meta: KeyMeta,
    },
    /// The key is absent from now on.
    Delete {
        /// The key.
        key: Bytes,
    },
}

/// The metadata of a key besides its version. The default is that of a key that the put created, without a lease;
/// it takes no space in the log or in the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct KeyMeta {
    /// The version of the entry that created the key; zero if it is the key's own version.
    pub created: Version,
    /// The number of puts after the one that created the key.
    pub updates: u64,
    /// The key's lease.
    pub lease: Option<LeaseId>,
}

/// A change to something other than a key. Each carries the whole new value, so it is idempotent. Variants are
/// stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Control {
    /// These are the settings from now on.
    Settings(ClusterSettings),
    /// The lease exists, and is as given.
    PutLease(Lease),
    /// The lease no longer exists. No key has it after this entry.
    RemoveLease(LeaseId),
    /// A user, a role or their settings change.
    Access(Box<RowChange>),
}

impl Entry {
    /// The version of the state after this entry, unless it is an opening entry or a change of the members.
    #[inline]
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        Some(self.mutation()?.version.unwrap_or(self.id.index.as_version()))
    }

    /// The version of the state after this entry, given the version and the settings before it.
    #[must_use]
    pub fn version_after(&self, before: Version, settings: &ClusterSettings) -> Version {
        // The entry that makes a new cluster count its versions can only follow its first elections.
        let is_founding = before == Version::FIRST && matches!(*self.body, Body::Open);
        let is_counted = is_founding || settings.counts_versions();
        self.version().unwrap_or(if is_counted { before } else { self.id.index.as_version() })
    }

    /// The identity that the rows of this entry's [effects](Self::key_effects) get.
    #[inline]
    #[must_use]
    pub fn write_id(&self) -> WriteId {
        WriteId::new(self.id.epoch, self.version().unwrap_or_default())
    }

    /// The changes of keys that this entry makes.
    #[inline]
    #[must_use]
    pub fn key_effects(&self) -> &[Effect] {
        self.mutation().map_or(&[], |mutation| &mutation.effects)
    }

    /// The changes of settings, leases, users and roles that this entry makes.
    #[inline]
    #[must_use]
    pub fn controls(&self) -> &[Control] {
        self.mutation().map_or(&[], |mutation| &mutation.controls)
    }

    /// The settings from this entry on, if it changes them.
    #[must_use]
    pub fn settings(&self) -> Option<ClusterSettings> {
        self.mutation()?.settings()
    }

    /// The changes of users and roles that this entry makes.
    pub fn access_changes(&self) -> impl Iterator<Item = &RowChange> {
        self.controls().iter().filter_map(Control::access)
    }

    #[inline]
    fn mutation(&self) -> Option<&Mutation> {
        match &*self.body {
            Body::Write(mutation) => Some(mutation),
            Body::Open | Body::Configure(_) => None,
        }
    }
}

impl Control {
    /// The change of a user, a role or their settings, if it is one.
    #[must_use]
    pub fn access(&self) -> Option<&RowChange> {
        match self {
            Self::Access(change) => Some(change),
            Self::Settings(_) | Self::PutLease(_) | Self::RemoveLease(_) => None,
        }
    }
}

impl Mutation {
    /// The mutation for a client's request that changes only keys.
    #[must_use]
    pub const fn of_request(request: RequestId, floor: u64, effects: Effects, outcome: Outcome) -> Self {
        let completion = Some(Completion { request, floor, outcome });
        Self { completion, effects, controls: Vec::new(), version: None }
    }

    /// The settings from this mutation on, if it changes them.
    #[must_use]
    pub fn settings(&self) -> Option<ClusterSettings> {
        self.controls.iter().rev().find_map(|control| match control {
            Control::Settings(settings) => Some(*settings),
            Control::PutLease(_) | Control::RemoveLease(_) | Control::Access(_) => None,
        })
    }
}

impl Payload for Mutation {
    fn is_sound(&self) -> bool {
        let size = |effect: &Effect| effect.key().len() + effect.value().map_or(0, Bytes::len);
        let is_storable = |effect: &Effect| match effect {
            Effect::Put { key, meta, .. } if *meta != KeyMeta::default() => {
                is_key(key) && Limit::TrackedKeyBytes.check(key.len()).is_ok()
            }
            _ => is_key(effect.key()),
        };
        self.effects.iter().all(is_storable)
            && self.controls.iter().filter_map(Control::access).all(RowChange::is_sound)
            && Limit::LargeTransactionBytes.check(self.effects.iter().map(size).sum()).is_ok()
    }

    fn completion(&self) -> Option<Completion> {
        self.completion
    }
}

impl Parts for Mutation {
    fn each_part(&mut self, mut with: impl FnMut(&mut Bytes)) {
        for effect in &mut self.effects {
            match effect {
                Effect::Put { key, value, .. } => {
                    with(key);
                    with(value);
                }
                Effect::Delete { key } => with(key),
            }
        }
    }
}

impl Effect {
    /// A put with the default metadata.
    #[must_use]
    pub fn put(key: Bytes, value: Bytes) -> Self {
        Self::Put { key, value, meta: KeyMeta::default() }
    }

    /// The key that this changes.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    /// The value of the key afterwards; `None` if it is absent.
    #[must_use]
    pub const fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put { value, .. } => Some(value),
            Self::Delete { .. } => None,
        }
    }

    /// The key after this effect in the entry at `version`; `None` if it is absent.
    #[must_use]
    pub fn item(&self, version: Version) -> Option<KeyValue> {
        match self {
            Self::Put { key, value, meta } => Some(meta.item(key.clone(), value.clone(), version)),
            Self::Delete { .. } => None,
        }
    }

    /// The event for this effect in the entry at `version`, without the previous value.
    #[must_use]
    pub fn event(&self, version: Version) -> Event {
        self.item(version).map_or_else(|| Event::delete(self.key().clone(), version), Event::put)
    }
}

impl KeyMeta {
    /// The metadata after a put that replaces `previous` while history is on.
    #[must_use]
    pub fn after(previous: Option<&KeyValue>, lease: Option<LeaseId>) -> Self {
        let (created, updates) = previous.map_or((Version::ZERO, 0), |item| (item.created, item.count));
        Self { created, updates, lease }
    }

    /// The metadata of a key, in the form in which it is stored.
    #[must_use]
    pub fn of(item: &KeyValue) -> Self {
        let created = if item.created == item.version { Version::ZERO } else { item.created };
        Self { created, updates: item.count.saturating_sub(1), lease: item.lease }
    }

    /// The key with this metadata that was written at `version`.
    #[must_use]
    pub fn item(self, key: Bytes, value: Bytes, version: Version) -> KeyValue {
        let created = if self.created == Version::ZERO { version } else { self.created };
        KeyValue { key, value, version, created, count: self.updates.saturating_add(1), lease: self.lease }
    }
}
