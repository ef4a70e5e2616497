//! The unit of every file: a key with its value.

use bytes::Bytes;
use quorumkv_protocol::LeaseId;

/// A key with its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// Its lease. Only a backup has leases.
    pub lease: Option<LeaseId>,
}

impl Record {
    /// A key without a lease.
    #[must_use]
    pub const fn new(key: Bytes, value: Bytes) -> Self {
        Self { key, value, lease: None }
    }
}
