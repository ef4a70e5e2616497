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
    /// The TTL of the lease that it had in the cluster of an export. An import gives it a new one.
    pub ttl_ms: Option<u64>,
    /// What else its source had, which an import does not write.
    pub omitted: Vec<Omission>,
}

/// A property of a key that an import drops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Omission {
    /// A lease of etcd or kvd.
    Lease,
    /// The session of Consul that holds the key as a lock.
    Session,
    /// Consul's flags, unless they are zero.
    Flags,
    /// Consul's namespace or partition, unless it is the default one.
    Namespace,
}

impl Record {
    /// A key without a lease.
    #[must_use]
    pub const fn new(key: Bytes, value: Bytes) -> Self {
        Self { key, value, lease: None, ttl_ms: None, omitted: Vec::new() }
    }

    /// Notes that its source had this property, if `is_present`.
    #[must_use]
    pub fn omitting(mut self, omission: Omission, is_present: bool) -> Self {
        self.omitted.extend(is_present.then_some(omission));
        self
    }
}
