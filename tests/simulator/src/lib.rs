//! Whole clusters under random faults, in one thread, from one seed each (docs/testing/simulator.md).
//!
//! A run has two phases. The safety phase injects crashes that lose unsynced data, broken links, partitions,
//! slow and lost disks, snapshots, membership changes, and elections that pick two leaders, none, or the
//! worst. In the liveness phase all faults heal, and the cluster must converge, answer every request and
//! serve new ones. The `invariants` are checked throughout.

pub mod brokers;
mod cluster;
pub mod databases;
mod disk;
mod failure;
pub mod keepers;
mod kvd;
mod model;
mod network;
mod queue;
mod requests;
mod simulation;

pub use failure::Failure;
pub use kvd::{Reduction, Shrunk, Summary, WITH_GAPS, WITH_USERS, nodes, run, shrink};
pub use simulation::{Simulation, Total, Trace};
