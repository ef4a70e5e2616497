//! Histories of transactions over several keys, with watches, leases and a lock.
//!
//! Every response names a version of the cluster, so no order has to be searched for. [`check()`] sorts the requests
//! by version, replays them on a model of the store, and compares every response and every event with the
//! model. It then checks that the order of versions agrees with real time, which makes the history strictly
//! serializable. The cost is O(n log n) in the size of the history.
//!
//! Two kinds of change have no response that names their version:
//!
//! - **A transaction with an unknown outcome** is placed at the version at which one of its values was seen.
//!   If none was seen, it did not take effect.
//! - **The expiry of a lease** is placed at the version of its events. If no watch reported it, it is placed as
//!   late as the responses allow.
//!
//! These placements are exact if the clients keep four rules:
//!
//! 1. No two puts have the same value, not even in the two branches of one transaction.
//! 2. Each branch of a transaction that writes puts a *receipt*: a key that nobody writes again if the outcome
//!    is unknown. The history ends with a read of all receipts, and has no event after that read's version.
//! 3. A key with a lease is put once, is deleted only with its lease, and is read without a limit.
//! 4. The tests of a transaction involve at most one lease.

mod anomaly;
mod clock;
mod leases;
mod lock;
mod order;
mod record;
mod replay;
mod store;
mod watches;

use serde::Serialize;

pub use anomaly::{Anomaly, Guarantee};
pub use record::{
    Batch, Call, Comparison, Event, Field, History, Item, Period, ReadPoint, Reply, Request, Span, Step,
    Test, Transaction, Watch,
};

/// What the promises of leases allow for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// How much faster than the clients' clock a node's clock may run, in percent.
    pub clock_drift_percent: u64,
    /// How long a lease may outlive its TTL while the cluster is healthy, in nanoseconds.
    pub expiry_delay: u64,
}

/// What a successful check has covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// Committed transactions that may write.
    pub transactions: u64,
    /// Those among them whose client got no response.
    pub recovered: u64,
    /// Answered transactions that only read.
    pub reads: u64,
    /// Those among them that read an old version.
    pub old_reads: u64,
    /// Watches, including each resumption by the application.
    pub watches: u64,
    /// Events that they received.
    pub events: u64,
    /// Granted leases.
    pub leases: u64,
    /// Those among them that were seen to end without a revocation.
    pub expiries: u64,
    /// Acquisitions of the lock.
    pub locks: u64,
    /// Writes that the lock's fence refused.
    pub fenced: u64,
}

/// Checks that a history is strictly serializable, and keeps the guarantees of watches, leases and the lock.
///
/// # Errors
/// The first violated guarantee, with the operations that show it.
pub fn check(history: &History, tolerance: Tolerance) -> Result<Coverage, Box<Anomaly>> {
    let order = order::by_version(history)?;
    let clock = clock::CommitClock::new(history);
    clock.check(history, &order)?;
    let replayed = replay::replay(history, &order)?;
    watches::check(history, &replayed)?;
    let expiries = leases::check(history, &replayed, &clock, tolerance)?;
    lock::check(history)?;
    Ok(Coverage { expiries, ..coverage(history, &order) })
}

fn coverage(history: &History, order: &[order::Position<'_>]) -> Coverage {
    let mut coverage = Coverage { watches: history.watches.len() as u64, ..Coverage::default() };
    for request in order.iter().filter_map(order::Position::request) {
        match (&request.call, &request.reply) {
            (Call::Transaction(_), reply) => {
                coverage.transactions += 1;
                coverage.recovered += u64::from(*reply == Reply::Unknown);
            }
            (Call::Read { at, .. }, _) => {
                coverage.reads += 1;
                coverage.old_reads += u64::from(matches!(at, ReadPoint::At(_)));
            }
            (Call::Grant { .. }, _) => coverage.leases += 1,
            (Call::FencedWrite { .. }, Reply::Done { held: false, .. }) => coverage.fenced += 1,
            _ => {}
        }
    }
    coverage.locks = lock::acquisitions(history).count() as u64;
    coverage.events = history.batches().map(|(_, batch)| batch.events.len() as u64).sum();
    coverage
}
