//! Simulates groups of replicated databases under random faults, with clients that check their results.
//!
//! Each server is the real core of `sequeld`; ZooKeeper's log and the databases are models. Connections break
//! while requests are being ordered, databases lose unsynced commits, and servers are killed in the middle of
//! a turn, at each of its steps. A write has another result each time that it is executed. Clients cancel writes, hold
//! transactions open, and pause in them. Some databases temporarily lack rows, or give the writes that 0.3.0 has ordered
//! different outcomes. The guarantees are checked throughout: all databases are equal at equal positions,
//! acknowledged writes are present exactly once, rejected writes are absent, each server's reads are
//! monotonic, and synced reads are linearizable.

mod agreements;
mod changes;
mod clients;
mod content;
mod database;
mod history;
mod log;
mod numbering;
mod records;
mod servers;
mod turns;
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
    /// Requests that their clients have named and sent again.
    pub repeated: u64,
    /// Open transactions that were committed and acknowledged.
    pub turns: u64,
    /// Turns that were aborted.
    pub aborted_turns: u64,
    /// Reads of clients.
    pub reads: u64,
    /// Transactions of all databases.
    pub commits: u64,
    /// Servers that were killed.
    pub kills: u64,
    /// Those among them that were killed at a step of their own turn.
    pub holder_kills: u64,
    /// Writes that were cancelled before they were proposed.
    pub cancelled: u64,
    /// Databases that have crashed.
    pub crashes: u64,
    /// Commits that were lost in crashes.
    pub lost: u64,
    /// Connections to ZooKeeper that broke.
    pub cuts: u64,
    /// Znodes that were deleted.
    pub deleted: u64,
    /// Batches that an operator has removed.
    pub taken_out: u64,
    /// Times that a server has stopped at a write that does not fit its database.
    pub divergences: u64,
    /// The last output of the random source, which identifies the whole run.
    pub fingerprint: u64,
}

simulation!(
    "databases",
    acknowledged,
    repeated,
    turns,
    aborted_turns,
    reads,
    commits,
    kills,
    holder_kills,
    cancelled,
    crashes,
    lost,
    cuts,
    deleted,
    taken_out,
    divergences
);

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests acknowledged, {} sent again by name, {} open transactions committed, {} turns aborted, \
             {} reads, {} transactions, {} kills, {} of them in turns, {} writes cancelled, {} databases crashed, \
             {} commits lost in them, {} connections to ZooKeeper lost, {} znodes deleted, {} batches skipped, \
             {} divergences",
            self.acknowledged,
            self.repeated,
            self.turns,
            self.aborted_turns,
            self.reads,
            self.commits,
            self.kills,
            self.holder_kills,
            self.cancelled,
            self.crashes,
            self.lost,
            self.cuts,
            self.deleted,
            self.taken_out,
            self.divergences
        )
    }
}
