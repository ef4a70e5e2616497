//! A coordination server that speaks ZooKeeper's client protocol: `keeperd`, or embedded with
//! [`server::Server::start`]. docs/keeperd/embedding.md names the offered API; all other public items serve
//! this workspace.
//!
//! # The life of a write
//!
//! 1. A connection's task reads the packet, and hands it to the *owner*: the one task that holds the state
//!    machine ([`core::Keeper`]), the replica and the storage.
//! 2. A follower forwards it to the leader over a *forwarding link* ([`core::Forward`]).
//! 3. The leader evaluates it against the tree and all uncommitted changes (`core::prepare`). The resulting
//!    transaction records the outcome, so applying it cannot fail.
//! 4. `quorumkv-driver` hands the transaction to the replica, which commits it once a quorum has synced it.
//! 5. Every server applies it to its [tree](crate::core::tree) and notifies its watchers. The server that received
//!    the request recognizes it by its [origin](core::txn::Origin), and replies.
//!
//! Reads are served from the local tree, in FIFO order with the client's writes. `sync` is a read barrier.
//!
//! # Failures
//!
//! - **Leader changes are invisible to clients.** Once a new epoch's opening entry is applied, each earlier
//!   request has been applied or never will be, so the rest are resubmitted in order.
//! - **Only the leader expires sessions.** A server withholds its replies unless the leader has recently
//!   confirmed the session, so no client relies on one that has expired.
//! - **A lost disk is a new identity.** The server rejoins as a learner and replaces its predecessor
//!   ([`core::ensemble`]).
//!
//! # Modules
//!
//! Each depends only on those above it. docs/keeperd/design.md has the details of the design.
//!
//! | Module | Contents |
//! |---|---|
//! | [`wire`] | ZooKeeper's protocol: jute, paths, requests and replies |
//! | [`core`] | the state machine, without IO; the simulator runs the same code |
//! | [`memory`] | the core with a log in memory, for kvd's own keepers |
//! | [`storage`] | the data directory: log, snapshots and identity |
//! | [`server`] | sockets, tasks and clocks around the two |
//! | `import` | reads the directories of Apache ZooKeeper |
//! | `backup` | `keeperd backup` and `keeperd restore` |
//! | `config` | flags, variables, TOML and `zoo.cfg` |
//! | [`program`] | the `keeperd` command |

mod backup;
mod config;
pub mod core;
#[cfg(test)]
mod fuzz;
mod import;
pub mod memory;
pub mod program;
pub mod server;
pub mod storage;
pub mod wire;
