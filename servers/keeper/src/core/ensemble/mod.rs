//! The ensemble: the operator's server list, server identities, bootstrap, and the target membership.

mod bootstrap;
mod identity;
mod roster;
mod servers;

pub use bootstrap::{Bootstrap, Introduction, Step, introduce};
pub use identity::{Ensemble, Identity, InitialMember};
pub use quorumkv_replica::TargetMembers;
pub use roster::Roster;
pub use servers::{Address, ServerListError, Servers, is_wildcard};

// Released names.
#[doc(hidden)]
pub use self::{Bootstrap as Formation, ServerListError as NoServers, TargetMembers as Wanted};

/// The settings of a server that belongs to an ensemble.
///
/// The fields are frozen: released programs name all of them in literals.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The [slot](Servers::slot_of) of this server.
    pub server: u8,
    /// All servers, including this one.
    pub servers: Servers,
}
