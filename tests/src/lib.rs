//! The harness of the tests with real processes: clusters of each server, and a keeper or a ZooKeeper for them.

pub mod brokerd;
pub mod certs;
pub mod cluster;
pub mod command;
pub mod dev;
pub mod keeperd;
pub mod postgres;
pub mod probe;
mod process;
pub mod secrets;
pub mod sequeld;
pub mod server;
pub mod zookeeper;
