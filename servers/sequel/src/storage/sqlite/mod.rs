//! The SQLite backend.
//!
//! [`Applier`] is the only connection that writes. [`Sessions`] gives each client a read-only session that
//! emulates a PostgreSQL server. Both decode parameters and encode rows with the same code: `parameters`,
//! `types`, `values`, `rows`.

mod applier;
mod backup;
mod casts;
mod changes;
mod checks;
mod clock;
mod commands;
mod compare;
mod cursors;
mod deferred;
mod errors;
mod expressions;
mod functions;
#[cfg(test)]
mod fuzz;
mod guard;
mod inference;
mod local;
mod lock;
mod numeric;
mod parameters;
mod portal;
mod pragmas;
mod rows;
mod schema;
mod session;
mod session_state;
mod sessions;
mod settings;
mod tags;
mod times;
mod transactions;
mod turns;
mod types;
mod values;
mod writer;

#[cfg(test)]
mod applier_tests;
#[cfg(test)]
mod client;
#[cfg(test)]
mod session_tests;

pub use applier::Applier;
pub use changes::changes;
pub use pragmas::Pragmas;
pub use session_state::{TIMEOUTS, check_session_statement};
pub use sessions::Sessions;
pub use settings::Settings;
