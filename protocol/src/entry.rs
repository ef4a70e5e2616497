//! The entries of the replicated log.
//!
//! Effects are replicated, not commands: the leader evaluates a compare-and-set once against its own latest
//! state, so replicas apply without deciding anything (docs/design/writes.md#replication).

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::encoded::{Encoded, Parts};
use crate::ids::{EntryId, RequestId};
use crate::membership::Configuration;
use crate::outcome::{Completion, Outcome};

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
/// For kvd it is [`Mutation`](crate::mutation::Mutation).
pub trait Payload:
    Clone + Eq + fmt::Debug + Serialize + DeserializeOwned + Parts + Send + Sync + 'static
{
    /// Whether it can be applied. Entries from the wire are checked before they reach the log.
    fn is_sound(&self) -> bool;

    /// The client's request that this executes, with its result, if a retry has to get the same response.
    fn completion(&self) -> Option<Completion> {
        None
    }
}

/// One entry of the replicated log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub struct Entry<P> {
    /// Its identity: the epoch that created it, and its index.
    pub id: EntryId,
    /// Its body.
    pub body: Encoded<Body<P>>,
}

impl<P: Payload> Entry<P> {
    /// The client's request that this executes, with its result.
    #[must_use]
    pub fn completion(&self) -> Option<Completion> {
        match &*self.body {
            Body::Open => None,
            Body::Write(payload) => payload.completion(),
            Body::Configure(change) => change.asked.map(|Asked { request, floor }| Completion {
                request,
                floor,
                outcome: Outcome::Applied,
            }),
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
pub enum Body<P> {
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
