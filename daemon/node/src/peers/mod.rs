//! A cluster without an outside ZooKeeper (docs/design/peers.md). The nodes form a *mesh* through their one port. It
//! carries the messages of their keepers, which hold the election in memory, and gossip about everything else that
//! ZooKeeper would store.
//!
//! | Module | Job |
//! |---|---|
//! | `announcement` | the messages |
//! | `directory` | the members' addresses, URLs and start counters |
//! | `urls` | which of the directory's peer URLs count |
//! | `generation` | when the keepers form a new ensemble |
//! | `founding`, `charter` | how an empty node finds or founds its cluster; which clusters its settings describe |
//! | `moving` | which copy of etcd's data a cluster begins with, and which cluster a node with a copy enters |
//! | `participant` | one node of the mesh; like those above, without IO |
//! | `mesh` | the handle that tasks share, and the clock |
//! | `links`, `client` | connections to the other nodes; that of the node's ZooKeeper client |
//! | `registry` | the directory on disk, and as the rest of the node reads it |
//! | `listing`, `verdict` | under etcd's command line: the peer URLs in use; the log lines that installers await |

mod announcement;
mod charter;
mod client;
mod directory;
mod founding;
mod generation;
mod links;
mod listing;
mod mesh;
mod moving;
mod participant;
mod registry;
#[cfg(test)]
mod tests;
mod urls;
mod verdict;

pub(crate) use directory::{Directory, Registration};
pub(crate) use founding::{Applicant, Application, Decision, EtcdData};
pub(crate) use mesh::Mesh;
pub(crate) use moving::{Former, Move, PATIENCE, Prospect, Stage, prospect};
