//! `sequeld`: replication of PostgreSQL and SQLite without a primary.
//!
//! Each server runs in front of its own database, and speaks PostgreSQL's protocol. Any server accepts writes, and a
//! log in ZooKeeper orders them. One server executes a write, and the others apply the rows that it has changed.
//! Reads go to the local database.
//!
//! # The life of a write
//!
//! 1. The client's session ([`server::front`]) classifies the statement ([`sql`]). Reads run read-only, so a write
//!    that looks like a read is rejected by the database, and then treated as a write.
//! 2. The [`core`] appends a *turn* to the log, as a sequential znode. The znode's number is its *position*, at which
//!    all other writes wait ([`core::turn`]).
//! 3. When the server has reached that position, it executes all its waiting writes in one transaction. A transaction
//!    that is held open, or depends on its session, has a turn of its own and runs in that session.
//! 4. The [`storage`] collects the changed rows, which become the turn's write-once *decision* in ZooKeeper.
//! 5. The transaction commits together with the position, and the client is answered. The other servers apply the
//!    decision.
//!
//! # Invariants
//!
//! - **Exactly once.** Data and position commit atomically, and each transaction asserts the previous
//!   position. Batches are numbered per sender, so a retried append is recognized as a duplicate.
//!   No write commits before it is the decision.
//! - **The log provides durability.** Databases commit asynchronously, and replay what they lose in a
//!   crash. A batch is retained until it is durable on every known server, within retention limits.
//! - **No server skips a write on its own.** One that cannot apply a decision stops until the cause is fixed.
//! - **Divergence is detected.** Each change checks its old row. Periodic table checksums catch the rest,
//!   and a server that differs from the majority rejects clients.
//!
//! # Modules
//!
//! Each imports only those above it.
//!
//! | Module | Contents |
//! |---|---|
//! | [`wire`] | frames of PostgreSQL's protocol |
//! | [`sql`] | classification of statements, without a parser |
//! | [`core`] | the sans-IO state machine, which the simulator also runs |
//! | [`storage`] | the `Database` trait, and its PostgreSQL and SQLite backends |
//! | [`server`] | the front end, and the tasks that connect the core to ZooKeeper and the database |
//! | [`config`] | flags, variables and the TOML file |
//! | [`commands`], [`dev`] | the administrative subcommands, and `sequeld dev` |
//! | [`program`] | the entry point |

pub mod commands;
pub mod config;
pub mod core;
pub mod dev;
#[cfg(test)]
mod fuzz;
pub mod program;
pub mod server;
pub mod sql;
pub mod storage;
pub mod wire;
