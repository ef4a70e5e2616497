//! The shell around the replica. One owner task gives the replica all events, and executes its effects.

mod address;
mod bootstrap;
mod catch_up;
mod client_urls;
mod conversion;
mod diskless;
mod election;
mod errands;
mod error;
mod founding;
mod inbox;
mod listeners;
mod maintenance;
mod members;
mod mirror;
mod open;
mod owner;
mod pending;
mod rejoin;
mod removal;
mod rollback_detection;
mod run;
mod succession;
mod takeover;
mod vacancy;
#[cfg(debug_assertions)]
mod wrong;

pub use error::{REMOVED, RunError};
pub use run::run;
