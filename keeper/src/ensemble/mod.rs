//! The operator's list of servers, and the steps by which they become an ensemble.

mod formation;
mod members;
mod servers;

pub use formation::{Formation, Introduction, Step, introduce};
pub use members::Wanted;
pub use servers::{Address, NoServers, Servers};

/// The settings of a server that has others beside it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The number of this server.
    pub server: u8,
    /// All servers, this one among them.
    pub servers: Servers,
}
