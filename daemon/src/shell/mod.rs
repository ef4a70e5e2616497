//! The shell around the replica. One owner task gives the replica all events, and executes its effects.

mod address;
mod bootstrap;
mod client_urls;
mod diskless;
mod election;
mod error;
mod inbox;
mod listeners;
mod lookups;
mod maintenance;
mod members;
mod mirror;
mod open;
mod outdated;
mod owner;
mod pending;
mod prefetcher;
mod read_ahead;
mod rejoin;
mod run;
mod takeover;

pub(crate) use error::REMOVED;
pub use error::RunError;
pub use run::run;
