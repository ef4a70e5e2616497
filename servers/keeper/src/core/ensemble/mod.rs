//! The ensemble: the operator's server list, server identities, bootstrap, succession, and the target membership.

mod bootstrap;
mod identity;
mod ledger;
mod lineage;
mod roster;
mod servers;
mod situation;
mod succession;
mod survey;
mod verdict;

pub use bootstrap::{Bootstrap, Introduction, Step, introduce};
pub use identity::{Ensemble, Identity, InitialMember};
pub use ledger::Ledger;
pub use lineage::{Holdings, Lineage, Provenance};
pub use roster::Roster;
pub use servers::{Address, ServerListError, Servers, is_wildcard};
pub use situation::Situation;
pub use survey::{Answer, ServerStatus, Survey};
pub use verdict::{Obstacle, Verdict};

/// The settings of a server that belongs to an ensemble.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EnsembleConfig {
    /// The [slot](Servers::slot_of) of this server.
    pub server: u8,
    /// All servers, including this one.
    pub servers: Servers,
}

impl EnsembleConfig {
    /// Whether this server is the only voter of its list.
    pub(crate) fn has_no_other_voter(&self) -> bool {
        self.servers.0.iter().all(|(&slot, server)| slot == self.server || server.is_observer)
    }
}
