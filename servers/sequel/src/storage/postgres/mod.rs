//! The PostgreSQL backend.
//!
//! [`connect()`] opens a connection whose frames can be relayed unchanged. [`Applier`] is the only connection
//! that writes; each client has its own read-only connection.

mod address;
mod advisory;
mod applier;
mod authentication;
mod budget;
mod catalog;
mod compare;
mod connect;
mod conninfo;
#[cfg(test)]
mod fuzz;
pub(crate) mod hazards;
mod history;
mod lock;
mod parameters;
mod pipeline;
mod plans;
mod postmaster;
mod prepared;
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
pub use connect::{ConnectError, Connected, cancel, connect};
pub(crate) use lock::Exclusion;
pub use postmaster::Postmaster;
pub(crate) use session::{DEFINED, EXACT, FIRST_MARKER, MARKER_CHANNEL, column, search_path};
pub(crate) use values::seed_text;
