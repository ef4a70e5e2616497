//! Locks and elections, built from leases, transactions and watches (docs/kvd/leases.md).
//!
//! Each contender writes its key in the [queue](quorumkv_protocol::queue) once, so it keeps its rank with or without
//! history. It watches only its predecessor, so a release wakes one waiter.

pub(crate) mod election;
pub(crate) mod lock;
mod queue_entry;

use quorumkv_protocol::Rejection;
use thiserror::Error;

use crate::client::request::RequestError;
use crate::client::session::LeaseLost;

/// Why a lock or a leadership was not acquired, or is no longer held.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The session is over.
    #[error(transparent)]
    LeaseLost(#[from] LeaseLost),
    /// The contender's key was deleted or overwritten, for example because its lease was revoked.
    #[error("its key was deleted or overwritten")]
    KeyDeleted,
    /// A request failed.
    #[error(transparent)]
    Request(RequestError),
}

impl From<RequestError> for LockError {
    fn from(error: RequestError) -> Self {
        match error.rejection() {
            Some(Rejection::LeaseNotFound(_)) => Self::LeaseLost(LeaseLost::Ended),
            Some(_) | None => Self::Request(error),
        }
    }
}
