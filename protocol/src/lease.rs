//! Leases: keys that are deleted unless a client keeps renewing them (docs/design/leases.md).
//!
//! A lease lasts at least its time to live (TTL) from the moment at which the client first sent a grant or a
//! renewal that was then answered. Grants and revocations are [commands](crate::command); renewals are not logged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::client::MAX_SCAN_ITEMS;
use crate::ids::LeaseId;
use crate::rejection::{Limit, Rejection};

/// A lease, as the replicated state holds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// Its identity.
    pub id: LeaseId,
    /// Its time to live, in milliseconds.
    pub ttl_ms: u64,
    /// What a new leader has to know about it.
    pub phase: LeasePhase,
}

/// The replicated part of a lease's life. Variants are stable: their order is the wire and disk format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeasePhase {
    /// A new leader counts its whole TTL.
    Fresh,
    /// It has not been renewed since it had this time left, which is what a new leader counts.
    Checkpointed {
        /// The time left, in milliseconds.
        remaining_ms: u64,
    },
    /// It has ended, and has more keys than one entry can delete. Any leader deletes the rest.
    Ending,
}

/// A request about the time of leases, which only the leader knows. Variants are stable: their order is the wire
/// format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaseQuery {
    /// Restart the TTL of these leases. It is idempotent.
    Renew {
        /// The leases: at most [`Limit::LeasesPerRequest`].
        #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
        leases: Vec<LeaseId>,
    },
    /// List leases in the order of their ids.
    List {
        /// The lowest id.
        from: LeaseId,
        /// The maximum number of leases; capped at [`MAX_SCAN_ITEMS`]. With 1, a user asks for the lease `from` alone,
        /// which needs no right on its keys.
        limit: u32,
    },
}

impl LeaseQuery {
    /// Checks the limits.
    ///
    /// # Errors
    /// The limit that is exceeded.
    pub const fn validate(&self) -> Result<(), Rejection> {
        match self {
            Self::Renew { leases } => Limit::LeasesPerRequest.check(leases.len()),
            Self::List { .. } => Ok(()),
        }
    }
}

/// The answer to a [`LeaseQuery`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LeaseAnswer {
    /// The leases that were listed, or renewed, in the order of the request. A lease that is missing after a
    /// renewal has ended for good.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub leases: Vec<LeaseStatus>,
    /// Whether a list has further leases.
    pub more: bool,
}

/// A live lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseStatus {
    /// Its identity.
    pub id: LeaseId,
    /// Its time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The time until it expires, in milliseconds, as the leader counts.
    pub remaining_ms: u64,
}

/// A request for one page of the keys of a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseKeysRequest {
    /// The lease.
    pub lease: LeaseId,
    /// Only keys after this one: the last key of the previous page.
    pub after: Option<Bytes>,
    /// The maximum number of keys; capped at [`MAX_SCAN_ITEMS`], and by the frame's size.
    pub limit: u32,
}

const _: () = assert!(MAX_SCAN_ITEMS <= MAX_DECODED_ELEMENTS, "a full list can be decoded");
