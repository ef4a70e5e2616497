//! The PostgreSQL backend.
//!
//! [`connect()`] opens a connection whose frames can be relayed unchanged. [`Applier`] executes the writes
//! in autocommit and applies the `changes` of other servers. Each client has a connection that writes only in a turn.

mod address;
mod advisory;
mod applier;
mod authentication;
mod budget;
mod catalog;
mod changes;
mod compare;
mod connect;
mod conninfo;
#[cfg(test)]
mod fuzz;
mod history;
mod lock;
mod overhearing;
mod parameters;
mod pipeline;
mod plans;
mod postmaster;
mod prepared;
pub(crate) mod requirements;
mod schema;
mod session;
mod tls;
mod values;

pub use address::Address;
pub(crate) use address::variable;
pub use advisory::LockMonitor;
pub(crate) use advisory::Signal;
pub use applier::Applier;
pub use budget::Budget;
pub use catalog::{CatalogCache, Redefinitions};
pub(crate) use changes::{CAPTURES, COLLECT, Collector, Definition, keep};
pub use connect::{ConnectError, Connected, cancel, connect};
pub(crate) use lock::Exclusion;
pub use overhearing::{Overhearer, Overhearing};
pub use postmaster::Postmaster;
pub(crate) use session::{FINISH, column, finish_values};
pub(crate) use values::{array, literal, seed_text};
