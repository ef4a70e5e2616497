//! The loop between a replica and a state machine, without IO. keeperd, brokerd and their simulators run it.
//!
//! A [`StateMachine`] evaluates requests itself, and uses the replica only to order and persist the results.
//! [`run`] hands its proposals and ReadIndex barriers to the replica, and returns committed entries,
//! completed barriers and leadership changes as [`Event`]s. All other effects go to the [`Host`]: sockets and
//! files in a server, their models in a simulator.

mod driver;
#[cfg(test)]
mod tests;

pub use driver::interface::{Event, Host, Payload, ReplicaInput, StateMachine};
pub use driver::{AppliedMembers, Driver, run};
