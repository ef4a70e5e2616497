//! Whole ensembles of keepers under random faults, with clients that check their replies.
//!
//! Each server is a replica and a keeper's core, with the real server's driver between them. They
//! bootstrap without knowing each other, lose their disks, and an operator adds and removes some. Clients
//! write, read, hold locks and move between servers. These guarantees are checked throughout: a request is
//! executed exactly once if it was acknowledged, and never twice; each client's requests are executed in
//! order; reads are monotonic; after a `sync`, a client sees everything that was acknowledged before; and no
//! two clients ever believe that they hold the same lock. Each run ends with one of the `scenarios`.

mod clients;
mod connections;
mod forwarding;
mod history;
mod members;
mod operator;
mod scenarios;
mod servers;
mod world;

use std::fmt;
use std::ops::Range;

use crate::failure::{Failure, caught, run_all};
use world::World;

/// The statistics of a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Summary {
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
    /// The last random number of the run, which is equal if the runs were.
    pub fingerprint: u64,
}

impl Summary {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.closed += other.closed;
        self.leaders += other.leaders;
        self.crashes += other.crashes;
        self.locks += other.locks;
        self.expired += other.expired;
        self.snapshots += other.snapshots;
        self.disks_lost += other.disks_lost;
        self.reconfigurations += other.reconfigurations;
        self.old_reads += other.old_reads;
        self.scenarios.iter_mut().zip(other.scenarios).for_each(|(sum, count)| *sum += count);
        self.fingerprint ^= other.fingerprint;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests acknowledged, {} connections closed by servers, {} leaders, {} kills, {} locks taken, \
             {} sessions expired, {} snapshots installed, {} disks lost, {} reconfigurations, \
             {} reads without a leader, scenarios {:?}",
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
            self.scenarios
        )
    }
}

/// Runs a seed to its end. With `trace`, every step is printed.
///
/// # Errors
/// The run has violated an invariant.
pub fn run(seed: u64, trace: bool) -> Result<Summary, Failure> {
    let mut world = World::new(seed, trace);
    caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
}

/// Runs these seeds on `jobs` threads, up to the first that fails.
///
/// # Errors
/// See [`run`].
pub fn run_many(seeds: Range<u64>, jobs: usize) -> Result<Summary, Failure> {
    run_all(seeds, jobs, |seed| run(seed, false), Summary::add)
}
