//! The serving side of a node: the listener, the connections of clients, and forwarding to the leader.

mod clients;
mod commit_times;
mod forwarder;
mod keepalive;
mod login;
mod operation;
mod origin;
mod queries;
mod server;

pub(crate) use clients::{CUT_OFF, Clients, LocalClient};
pub(crate) use forwarder::{Forwarder, mark_uncertain, run as run_forwarder};
pub(crate) use queries::{Replay, blocking_slot};
pub(crate) use server::listen;
