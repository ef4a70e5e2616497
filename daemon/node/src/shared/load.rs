//! A gauge of the clients' load on this node, by which background work is paced.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The client load, to which background work yields.
#[derive(Debug, Default)]
pub(crate) struct Load {
    leads: AtomicBool,
    requests: AtomicU64,
}

impl Load {
    /// Clients' requests to read or write were received.
    pub(crate) fn add_requests(&self, count: u64) {
        self.requests.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn set_leads(&self, leads: bool) {
        self.leads.store(leads, Ordering::Relaxed);
    }

    /// Whether this node leads, so that all writes go through it.
    pub(crate) fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    /// The requests since the start.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}
