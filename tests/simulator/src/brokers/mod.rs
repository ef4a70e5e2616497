//! Simulates broker clusters under random faults, with producers and consumers that check every response.
//!
//! Each broker is a replica and a core, with the real server's driver between them. Some lose
//! their disks, and new ones join. The client guarantees are checked throughout: an acknowledged record is at
//! its acknowledged offset, exactly once and in order if the producer is idempotent; consumers read exactly
//! these records at every broker, and never have to reset; and a group resumes from its committed offset. The
//! modules on members, administrators, replicas, retention and compaction each state their own invariants.
//!
//! Each run ends with one of the disasters in `disasters.rs`.

mod admins;
mod clients;
mod compaction;
mod consumers;
mod disasters;
mod faults;
mod history;
mod ledger;
mod members;
mod producers;
mod replicas;
mod retention;
mod servers;
mod startup;
mod world;
mod zookeeper;

use std::fmt;

use crate::simulation::simulation;
use disasters::DISASTERS;
use world::World;

/// The statistics of a run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Summary {
    /// Simulated time, in microseconds.
    pub micros: u64,
    /// Records that were acknowledged.
    pub produced: u64,
    /// Acknowledged records that were retried.
    pub repeated: u64,
    /// Records consumed.
    pub consumed: u64,
    /// Records that compaction has removed, on all brokers.
    pub compacted: u64,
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
    /// How often each disaster was played.
    pub disasters: [u64; DISASTERS],
    /// The final output of the random source. It is equal only if the whole run was.
    pub fingerprint: u64,
}

simulation!(
    "brokers",
    produced,
    repeated,
    consumed,
    compacted,
    commits,
    assignments,
    inherited,
    settings,
    leaders,
    crashes,
    snapshots,
    disks_lost;
    disasters
);

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { produced, repeated, consumed, commits, leaders, crashes, snapshots, disks_lost, .. } =
            self;
        let Self { assignments, inherited, settings, compacted, disasters, .. } = self;
        write!(
            f,
            "{produced} records acknowledged, {repeated} of them sent twice, {consumed} read, {commits} offsets committed, \
             {assignments} assignments, {inherited} requests of inherited members, {settings} settings changed, \
             {compacted} records compacted, {leaders} leaders, {crashes} kills, {snapshots} brokers restored, {disks_lost} disks lost, \
             disasters {disasters:?}"
        )
    }
}
