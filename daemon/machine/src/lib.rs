//! The machine of kvd: keys and their values, transactions, leases, and the compaction of history.
//!
//! | Module | Job |
//! |---|---|
//! | `keyed` | the machine, as the replica calls it |
//! | `state`, `view` | what the shell's applied state has to offer |
//! | `overlay`, `controls`, `newest` | the unapplied entries on top of that state |
//! | `evaluate`, `transaction` | turn a command into a log entry; tests and gets |
//! | `authorize`, `users` | the check of rights; changes of users and roles |
//! | `leases`, `timers` | a leader's renewals and expiries |
//! | `retention` | when to compact the history |

mod authorize;
mod bounds;
mod controls;
mod duplicates;
mod evaluate;
mod keyed;
mod leases;
mod newest;
mod overlay;
mod retention;
mod served_time;
mod state;
#[cfg(test)]
mod tests;
mod timers;
mod transaction;
mod users;
mod view;
#[cfg(debug_assertions)]
mod wrong;

pub use keyed::Keyed;
pub use state::StateView;
pub use transaction::{EvaluationError, query, replay_gets, version_seen};
pub use view::{KeyView, ResponseBudget, Visitor, read_range, scan_layered};
