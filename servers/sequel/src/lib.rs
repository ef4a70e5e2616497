//! `sequeld`: state machine replication for PostgreSQL and SQLite.
//!
//! Each server runs in front of its own database, and speaks PostgreSQL's protocol. There is no primary:
//! any server accepts writes, a log in ZooKeeper orders them, and every server executes all of them in
//! that order, exactly once. Reads go to the local database.
//!
//! # The life of a write
//!
//! 1. The client's session ([`server::front`]) classifies the statement. Reads run read-only, so a write
//!    that looks like a read is rejected by the database, and then ordered all the same.
//! 2. [`sql`] makes it deterministic: time and random values will come from the log, features that depend
//!    on one server are rejected, and a dependence on row order causes a warning.
//! 3. The [`core`] groups concurrent requests into a batch, and appends it as a sequential znode. The
//!    znode's number is the batch's *position*.
//! 4. Every server reads the log in order, and executes it in transactions ([`storage`]) that also store
//!    the position.
//! 5. Before the commit, the *outcomes* (command tags or SQLSTATEs) are compared with a write-once record
//!    in ZooKeeper. A server that does not reproduce them rolls back, rejects clients and retries.
//! 6. After the commit, the server that received the write answers its client.
//!
//! A transaction that its client holds open reserves a position at its first write, and all other writes
//! wait until it ends ([`core::turn`]). Its session writes locally and rolls back. The recorded statements
//! are then executed at that position, as in steps 4 to 6.
//!
//! # Invariants
//!
//! - **Exactly once.** Data and position commit atomically, and each transaction asserts the previous
//!   position. Batches are numbered per sender, so a retried append is recognized as a duplicate.
//!   A client's session never commits a write.
//! - **The log provides durability.** Databases commit asynchronously, and replay what they lose in a
//!   crash. A batch is retained until it is durable on every known server, within retention limits.
//! - **No server skips a write on its own.** An error is a write's result only if every database returns
//!   it; a ballot decides ambiguous cases. Any other error stops that server until its cause is fixed.
//! - **Divergence is detected.** Outcomes catch it at the write. Periodic table checksums catch the rest,
//!   and a server that differs from the majority rejects clients.
//!
//! # Modules
//!
//! Each imports only those above it.
//!
//! | Module | Contents |
//! |---|---|
//! | [`wire`] | frames of PostgreSQL's protocol |
//! | [`sql`] | classification, checks and rewriting of statements, without a parser |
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
