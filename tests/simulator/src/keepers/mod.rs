//! Whole ensembles of keepers under random faults, with clients that check their replies.
//!
//! Each server is a replica and a keeper's core, with the real server's driver between them. They
//! bootstrap without knowing each other, lose their disks, and an operator adds and removes some. Clients
//! write, read, hold locks and move between servers. These guarantees are checked throughout: a request is
//! executed exactly once if it was acknowledged, and never twice; each client's requests are executed in
//! order, across connections and including its reads; reads are monotonic; after a `sync`, a client sees
//! everything that was acknowledged before; and no two clients ever believe that they hold the same lock.
//! Each run ends with one of the `scenarios`, and one of the `recoveries`.

mod clients;
mod connections;
mod forwarding;
mod history;
mod members;
mod operator;
mod recoveries;
mod scenarios;
mod servers;
mod succession;
mod world;

use std::fmt;

use crate::simulation::simulation;
use world::World;

/// The statistics of a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Summary {
    /// Simulated time, in microseconds.
    pub micros: u64,
    /// Requests that were executed and acknowledged.
    pub acknowledged: u64,
    /// Connections that servers have closed.
    pub closed: u64,
    /// Leaders.
    pub leaders: u64,
    /// Servers that were killed.
    pub crashes: u64,
    /// Locks that were taken.
    pub locks: u64,
    /// Sessions that have expired.
    pub expired: u64,
    /// Snapshots installed from a peer.
    pub snapshots: u64,
    /// Disks that were lost.
    pub disks_lost: u64,
    /// Acknowledged membership changes.
    pub reconfigurations: u64,
    /// Reads that were answered without a leader.
    pub old_reads: u64,
    /// How often each of the final scenarios was played.
    pub scenarios: [u64; scenarios::SCENARIOS],
    /// How often each of the recoveries was played.
    pub recoveries: [u64; recoveries::RECOVERIES],
    /// The last random number of the run, which is equal if the runs were.
    pub fingerprint: u64,
}

simulation!("keepers", acknowledged, closed, leaders, crashes, locks, expired, snapshots, disks_lost, reconfigurations, old_reads; scenarios, recoveries);

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests acknowledged, {} connections closed by servers, {} leaders, {} kills, {} locks taken, \
             {} sessions expired, {} snapshots installed, {} disks lost, {} reconfigurations, \
             {} reads without a leader, scenarios {:?}, recoveries {:?}",
            self.acknowledged,
            self.closed,
            self.leaders,
            self.crashes,
            self.locks,
            self.expired,
            self.snapshots,
            self.disks_lost,
            self.reconfigurations,
            self.old_reads,
            self.scenarios,
            self.recoveries
        )
    }
}
