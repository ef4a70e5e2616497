//! Loads what the replica is about to read, so that the owner never waits for the disk
//! (docs/design/storage.md#cold-reads).

mod lookups;
mod prefetcher;
mod read_ahead;
mod warm_leases;

pub(crate) use prefetcher::Prefetcher;
pub(crate) use warm_leases::WarmLeases;
