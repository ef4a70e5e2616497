//! Scenarios of a running cluster and its failures, with real `kvd` processes and a keeper or ZooKeeper.
//!
//! Each module but `wire` is one scenario. Tests wait for conditions, with long deadlines, and never for a fixed time.
//! So they have the same result on a slow machine.

mod applications;
mod cold_reads;
mod damage;
mod everyday;
mod history;
mod leases;
mod ranges;
mod read_conflict;
mod rejections;
pub(crate) mod restore;
mod restore_backup;
mod stale_read;
mod stalled_replica;
mod transactions;
mod verify_command;
mod watch;
pub(crate) mod wire;
