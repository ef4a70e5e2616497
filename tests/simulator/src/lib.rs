//! Whole clusters under random faults, in one thread, from one seed each (docs/testing/simulator.md).
//!
//! A run has two phases. The safety phase injects crashes that lose unsynced data, broken links, partitions,
//! slow and lost disks, snapshots, membership changes, and elections that pick two leaders, none, or the
//! worst. In the liveness phase all faults heal, and the cluster must converge, answer every request and
//! serve new ones. The `invariants` are checked throughout.

mod applications;
pub mod brokers;
mod clients;
mod clock;
mod cluster;
pub mod databases;
mod disk;
mod faults;
mod healing;
mod invariants;
mod journal;
pub mod keepers;
mod links;
mod members;
mod model;
mod network;
mod node;
mod operations;
mod plan;
mod queue;
mod run;
mod shrink;
mod summary;
mod tasks;
mod wires;
mod world;
#[cfg(feature = "mutants")]
mod wrong;

pub use run::{Failure, nodes, run, trace_hash};
pub use shrink::{Reduction, Shrunk, shrink};
pub use summary::Summary;
pub use world::Trace;
