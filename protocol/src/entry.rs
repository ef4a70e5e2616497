//! The entries of the replicated log.
//!
//! Effects are replicated, not commands: the leader evaluates a compare-and-set once against its own latest
//! state, so replicas apply without deciding anything (docs/design/writes.md#replication).

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::budget::bounded;
use crate::encoded::{Encoded, Parts};
use crate::ids::{EntryId, RequestId, Version};
use crate::membership::Configuration;
use crate::outcome::Completion;
use crate::slices;

pub use crate::rejection::{MAX_ENTRY_BYTES, MAX_KEY_LENGTH};

/// Maximum number of effects in one entry; the same bound as etcd's for operations in a transaction.
pub const MAX_EFFECTS: usize = 128;

/// Whether a key can be stored.
#[must_use]
pub const fn is_key(key: &[u8]) -> bool {
    !key.is_empty() && key.len() <= MAX_KEY_LENGTH
}

/// The content of entries, for the state that a cluster replicates. The leader has decided everything about
/// it, so that applying it cannot fail.
///
/// For kvd it is [`Mutation`](crate::mutation::Mutation). The default for types that hold entries is
/// [`EvaluatedWrite`]: the subset of mutations that every protocol version has.
pub trait Payload:
    Clone + Eq + fmt::Debug + Serialize + DeserializeOwned + Parts + Send + Sync + 'static
{
    /// Whether it can be applied. Entries from the wire are checked before they reach the log.
    fn is_sound(&self) -> bool;

    /// The client's request that this executes, with its result, if a retry has to get the same response.
    fn answered(&self) -> Option<Answered> {
        None
    }

    /// As [`answered`](Self::answered), with the outcomes of all protocol versions.
    fn completion(&self) -> Option<Completion> {
        self.answered().map(Completion::from)
    }
}

/// One entry of the replicated log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub struct Entry<P = EvaluatedWrite> {
    /// Its identity: the epoch that created it, and its version.
    pub id: EntryId,
    /// Its body.
    pub body: Encoded<Body<P>>,
}

impl Entry {
    /// The changes that this makes.
    #[must_use]
    pub fn effects(&self) -> &[Effect] {
        match &*self.body {
            Body::Open | Body::Configure(_) => &[],
            Body::Write(write) => &write.effects,
        }
    }
}

impl<P: Payload> Entry<P> {
    /// The client's request that this executes, with its result.
    #[must_use]
    pub fn answered(&self) -> Option<Answered> {
        match &*self.body {
            Body::Open => None,
            Body::Write(payload) => payload.answered(),
            Body::Configure(change) => change.asked.map(|Asked { request, floor }| Answered {
                request,
                floor,
                outcome: Outcome::Applied,
            }),
        }
    }

    /// As [`answered`](Self::answered), with the outcomes of all protocol versions.
    #[must_use]
    pub fn completion(&self) -> Option<Completion> {
        match &*self.body {
            Body::Write(payload) => payload.completion(),
            Body::Open | Body::Configure(_) => self.answered().map(Completion::from),
        }
    }

    /// The configuration that takes effect with this entry, if any.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        match &*self.body {
            Body::Configure(change) => Some(&change.configuration),
            Body::Open | Body::Write(_) => None,
        }
    }

    /// Whether this can be applied. Entries from the wire are checked before they reach the log, so that
    /// applying cannot fail.
    #[must_use]
    pub fn is_applicable(&self) -> bool {
        match &*self.body {
            Body::Open => true,
            Body::Write(payload) => payload.is_sound(),
            Body::Configure(change) => change.configuration.id == self.id && change.configuration.is_sound(),
        }
    }
}

/// The body of an entry. Variants are stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub enum Body<P = EvaluatedWrite> {
    /// The first entry of an epoch. When it commits, the epoch is established.
    Open,
    /// A client's write, already evaluated.
    Write(P),
    /// A membership change. The new configuration takes effect when this is appended
    /// (docs/design/membership.md).
    Configure(Box<Reconfiguration>),
}

impl<P: Parts> Parts for Body<P> {
    const ANY: bool = P::ANY;

    fn each_part(&mut self, with: impl FnMut(&mut Bytes)) {
        if let Self::Write(payload) = self {
            payload.each_part(with);
        }
    }
}

impl Parts for EvaluatedWrite {
    fn each_part(&mut self, mut with: impl FnMut(&mut Bytes)) {
        for effect in &mut self.effects {
            match effect {
                Effect::Put { key, value } => {
                    with(key);
                    with(value);
                }
                Effect::Delete { key } => with(key),
            }
        }
    }
}

/// A membership change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reconfiguration {
    /// The request that caused it; `None` if the leader takes the next step of a replacement on its own.
    pub asked: Option<Asked>,
    /// The members from this entry on. Its id is that of the entry.
    pub configuration: Configuration,
}

/// A client request that is not a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Asked {
    /// Its identity; a retry with the same id is answered with the first result.
    pub request: RequestId,
    /// All requests of this client below this sequence number are finished and will never be retried.
    pub floor: u64,
}

/// A client's request that an entry executes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answered {
    /// Its identity.
    pub request: RequestId,
    /// All requests of this client below this sequence number are finished.
    pub floor: u64,
    /// Its result.
    pub outcome: Outcome,
}

/// A client's write after the leader evaluated it: applying it cannot fail.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EvaluatedWrite {
    /// The id of the request; a retry with the same id gets `outcome` again.
    pub request: RequestId,
    /// All requests of this client below this sequence number are finished and will never be retried, so
    /// their results may be discarded.
    pub floor: u64,
    /// Its effects; none if its condition did not hold.
    #[serde(deserialize_with = "bounded::<_, _, MAX_EFFECTS>")]
    pub effects: Effects,
    /// The response for the client.
    pub outcome: Outcome,
}

impl Payload for EvaluatedWrite {
    fn is_sound(&self) -> bool {
        let size = |effect: &Effect| effect.key().len() + effect.value().map_or(0, Bytes::len);
        self.effects.iter().all(|effect| is_key(effect.key()))
            && self.effects.iter().map(size).sum::<usize>() <= MAX_ENTRY_BYTES
    }

    fn answered(&self) -> Option<Answered> {
        Some(Answered { request: self.request, floor: self.floor, outcome: self.outcome })
    }
}

/// The effects of one write. A single effect, the common case, is stored inline.
pub type Effects = SmallVec<[Effect; 1]>;

/// A change to one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Effect {
    /// The key now holds this value, at the version of the entry.
    Put {
        /// The key.
        #[serde(deserialize_with = "slices::part")]
        key: Bytes,
        /// Its new value.
        #[serde(deserialize_with = "slices::part")]
        value: Bytes,
    },
    /// The key is absent from now on.
    Delete {
        /// The key.
        #[serde(deserialize_with = "slices::part")]
        key: Bytes,
    },
}

impl Effect {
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
}

/// The result of a write, decided by the leader that evaluated it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The key was written or deleted; its version is that of the entry.
    Applied,
    /// The key to delete was absent; nothing changed.
    NotFound,
    /// The key was not at the expected version; nothing changed.
    Mismatch {
        /// The version that it had; zero if it was absent.
        actual: Version,
    },
}
