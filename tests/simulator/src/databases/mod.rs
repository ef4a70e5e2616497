//! Simulates groups of replicated databases under random faults, with clients that check their results.
//!
//! Each server is the real core of `sequeld`; ZooKeeper's log and the databases are models. Connections break
//! while requests are being ordered, databases lose unsynced commits, and servers are killed in the middle of
//! a transaction. Some databases temporarily produce different outcomes. The guarantees are checked
//! throughout: all databases are equal at equal positions, acknowledged writes are present exactly once,
//! rejected writes are absent, each server's reads are monotonic, and synced reads are linearizable.

mod agreements;
mod clients;
mod content;
mod database;
mod history;
mod log;
mod numbering;
mod records;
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
    /// Requests that their clients have named and sent again.
    pub repeated: u64,
    /// Reads of clients.
    pub reads: u64,
    /// Transactions of all databases.
    pub commits: u64,
    /// Servers that were killed.
    pub kills: u64,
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
    /// Times that a server has stopped at a write with a different outcome from the recorded one.
    pub divergences: u64,
    /// The last output of the random source, which identifies the whole run.
    pub fingerprint: u64,
}

impl Summary {
    fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.repeated += other.repeated;
        self.reads += other.reads;
        self.commits += other.commits;
        self.kills += other.kills;
        self.crashes += other.crashes;
        self.lost += other.lost;
        self.cuts += other.cuts;
        self.deleted += other.deleted;
        self.taken_out += other.taken_out;
        self.divergences += other.divergences;
        self.fingerprint ^= other.fingerprint;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests acknowledged, {} sent again by name, {} reads, {} transactions, {} kills, {} databases crashed, \
             {} commits lost in them, {} connections to ZooKeeper lost, {} znodes deleted, {} batches taken out, \
             {} divergences",
            self.acknowledged,
            self.repeated,
            self.reads,
            self.commits,
            self.kills,
            self.crashes,
            self.lost,
            self.cuts,
            self.deleted,
            self.taken_out,
            self.divergences
        )
    }
}

/// Runs a seed to its end. With `tell`, every step is printed.
///
/// # Errors
///
/// The run violated an invariant.
pub fn run(seed: u64, tell: bool) -> Result<Summary, Failure> {
    let mut world = World::new(seed, tell);
    caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
}

/// Runs these seeds on `jobs` threads, up to the first failure.
///
/// # Errors
///
/// See [`run`].
pub fn run_many(seeds: Range<u64>, jobs: usize) -> Result<Summary, Failure> {
    run_all(seeds, jobs, |seed| run(seed, false), Summary::add)
}
