//! Clusters of kvd: their nodes, clients, faults and invariants.

mod applications;
mod clients;
mod clock;
mod faults;
mod healing;
mod invariants;
mod journal;
mod links;
mod members;
mod node;
mod operations;
mod plan;
mod run;
mod shrink;
mod summary;
mod tasks;
mod world;
#[cfg(debug_assertions)]
mod wrong;

pub use applications::{WITH_GAPS, WITH_USERS};
pub use run::{nodes, run};
pub use shrink::{Reduction, Shrunk, shrink};
pub use summary::Summary;
