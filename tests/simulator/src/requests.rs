//! The requests that a simulated server has yet to answer.

use std::collections::BTreeMap;

use crate::network::{ConnectionId, Pair};

/// Unanswered inbound requests and their origins, keyed by the correlation id given to the replica.
///
/// These ids are never reused. A restarted peer restarts its own ids, so a delayed reply could otherwise be
/// matched with a later request.
#[derive(Default)]
pub(crate) struct Requests {
    open: BTreeMap<u64, (Pair, ConnectionId, u64)>,
    received: u64,
}

impl Requests {
    pub(crate) fn receive(&mut self, pair: Pair, id: ConnectionId, correlation: u64) -> u64 {
        self.received += 1;
        self.open.insert(self.received, (pair, id, correlation));
        self.received
    }

    /// The connection and original correlation id for the reply to a request.
    pub(crate) fn answer(&mut self, correlation: u64) -> Option<(Pair, ConnectionId, u64)> {
        self.open.remove(&correlation)
    }
}
