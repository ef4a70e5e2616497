//! Simulates broker clusters under random faults, with producers and consumers that check every response.
//!
//! Each broker is a replica and a core, with the real server's driver between them. Some lose
//! their disks, and new ones join. The client guarantees are checked throughout: an acknowledged record is at
//! its acknowledged offset, exactly once and in order if the producer is idempotent; consumers read exactly
//! these records at every broker, and never have to reset; and a group resumes from its committed offset. The
//! modules on members, administrators, replicas and retention each state their own invariants.

mod admins;
mod clients;
mod consumers;
mod faults;
mod history;
mod members;
mod producers;
mod replicas;
mod retention;
mod servers;
mod world;

use std::fmt;
use std::ops::Range;

use crate::failure::{Failure, caught, run_all};
use world::World;

/// The statistics of a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Summary {
    /// Records that were acknowledged.
    pub produced: u64,
    /// Acknowledged records that were retried.
    pub repeated: u64,
    /// Records consumed.
    pub consumed: u64,
    /// Offsets that groups have committed.
    pub commits: u64,
    /// Assignments that members of a group were given.
    pub assignments: u64,
    /// Requests of members that a new leader served without a rebalance.
    pub inherited: u64,
    /// Changes of settings that were acknowledged.
    pub settings: u64,
    /// Leaders elected.
    pub leaders: u64,
    /// Brokers that were killed.
    pub crashes: u64,
    /// Checkpoints installed from a peer.
    pub snapshots: u64,
    /// Disks that were lost.
    pub disks_lost: u64,
    /// The final output of the random source. It is equal only if the whole run was.
    pub fingerprint: u64,
}

impl Summary {
    fn add(&mut self, other: &Self) {
        self.produced += other.produced;
        self.repeated += other.repeated;
        self.consumed += other.consumed;
        self.commits += other.commits;
        self.assignments += other.assignments;
        self.inherited += other.inherited;
        self.settings += other.settings;
        self.leaders += other.leaders;
        self.crashes += other.crashes;
        self.snapshots += other.snapshots;
        self.disks_lost += other.disks_lost;
        self.fingerprint ^= other.fingerprint;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { produced, repeated, consumed, commits, leaders, crashes, snapshots, disks_lost, .. } =
            self;
        let Self { assignments, inherited, settings, .. } = self;
        write!(
            f,
            "{produced} records acknowledged, {repeated} of them sent twice, {consumed} read, {commits} offsets committed, \
             {assignments} assignments, {inherited} requests of inherited members, {settings} settings changed, \
             {leaders} leaders, {crashes} kills, {snapshots} brokers restored, {disks_lost} disks lost"
        )
    }
}

/// Runs one seed. With `trace`, every step is printed.
///
/// # Errors
/// The run violated an invariant.
pub fn run(seed: u64, trace: bool) -> Result<Summary, Failure> {
    let mut world = World::new(seed, trace);
    caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
}

/// Runs these seeds on `jobs` threads, up to the first failure.
///
/// # Errors
/// See [`run`].
pub fn run_many(seeds: Range<u64>, jobs: usize) -> Result<Summary, Failure> {
    run_all(seeds, jobs, |seed| run(seed, false), Summary::add)
}
