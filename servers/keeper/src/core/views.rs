//! The data for the four-letter words.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::connection::{Latency, Statistics};
use super::metrics::Metrics;
use super::watches::WatchSummary;
use super::{ConnectionId, Keeper};

/// A connection in the four-letter words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionView {
    /// The connection's id.
    pub connection: ConnectionId,
    /// The client's address.
    pub address: SocketAddr,
    /// Its session, if it has one.
    pub session: Option<i64>,
    /// The session's timeout, in milliseconds.
    pub timeout_ms: Option<i32>,
    /// The number of outstanding requests.
    pub queued: usize,
    /// Its statistics.
    pub statistics: Statistics,
}

impl Keeper {
    /// All connections, in the order in which they were opened.
    pub fn connections(&self) -> impl Iterator<Item = ConnectionView> + '_ {
        let mut connections: Vec<_> = self.connections.iter().collect();
        connections.sort_unstable_by_key(|(id, _)| **id);
        connections.into_iter().map(|(&id, connection)| {
            let session = connection.session();
            ConnectionView {
                connection: id,
                address: connection.address,
                session,
                timeout_ms: session.map(|_| connection.timeout_ms),
                queued: connection.queue.len(),
                statistics: connection.statistics,
            }
        })
    }

    /// The number of live sessions.
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.state.tree.sessions_len()
    }

    /// The sessions' deadlines, in milliseconds from now. Only the leader knows them.
    pub fn session_schedule(&self) -> impl Iterator<Item = (u64, Vec<i64>)> + '_ {
        self.leader.iter().flat_map(|leader| leader.sessions().schedule(self.now.monotonic_ms))
    }

    /// The number of watches.
    #[must_use]
    pub fn watch_count(&self) -> usize {
        self.watches.len()
    }

    /// The counts of data watches.
    #[must_use]
    pub fn watch_summary(&self) -> WatchSummary {
        self.watches.summary()
    }

    /// The znodes that each session watches, excluding child watches.
    #[must_use]
    pub fn watches_by_session(&self) -> BTreeMap<i64, BTreeSet<Arc<str>>> {
        let session = |id: ConnectionId| self.connections.get(&id)?.session();
        let watches = self.watches.by_watcher().iter();
        watches.filter_map(|(id, paths)| Some((session(*id)?, paths.clone()))).collect()
    }

    /// The number of outstanding requests.
    #[must_use]
    pub fn outstanding(&self) -> usize {
        self.connections.values().map(|connection| connection.queue.len()).sum()
    }

    /// Request latency since startup or [`Self::reset_statistics`].
    #[must_use]
    pub const fn latency(&self) -> Latency {
        self.latency
    }

    /// The request metrics since startup.
    #[must_use]
    pub const fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Packets received and sent over the open connections.
    #[must_use]
    pub fn packets(&self) -> (u64, u64) {
        let statistics = self.connections.values().map(|connection| &connection.statistics);
        statistics.fold((0, 0), |(received, sent), one| (received + one.received, sent + one.sent))
    }

    /// Resets the latency statistics.
    pub const fn reset_statistics(&mut self) {
        self.latency = Latency { min_ms: 0, max_ms: 0, total_ms: 0, count: 0 };
    }

    /// Resets the statistics of the connections.
    pub fn reset_connection_statistics(&mut self) {
        for connection in self.connections.values_mut() {
            connection.statistics = Statistics::new(connection.statistics.opened_ms);
        }
    }
}
