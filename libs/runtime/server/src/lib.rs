//! What `kvd`, `keeperd`, `brokerd` and `sequeld` have in common. It knows none of their protocols.
//!
//! | Module | Does, once | A server supplies |
//! |---|---|---|
//! | [`program`] | start, signals, stop, exit codes | a [`Program`], and a [`program::Service`] that runs |
//! | [`settings`] | flags, variables and the TOML file; the [flags of all servers](settings::CommonFlags) | a [`settings::Profile`], and its own flags |
//! | [`listener`] | bind, accept, connection limits, socket options | a handler of connections |
//! | [`admin`] | `/health/live`, `/health/ready`, `/metrics` | its readiness and its own metrics |
//! | [`data_dir`] | the lock, foreign files, atomic writes | a [`data_dir::Layout`], and the parser of its identity |
//! | [`dev`] | the directory, ports and child processes of a `dev` command | the arguments of its nodes |
//! | [`links`] | printed addresses that open in a browser | |
//! | [`logging`] | stderr and stdout that never block, rate limits | |
//! | [`threads`] | threads whose panic ends the process | their work |
//! | [`command_line`], [`open_files`], [`memory`] | subcommands, runtimes, one-line errors; the limits of the process | |
//!
//! `docs/reference/servers.md` describes the same for operators.

pub mod admin;
mod build_info;
pub mod command_line;
pub mod data_dir;
pub mod dev;
pub mod links;
pub mod listener;
pub mod logging;
pub mod memory;
pub mod open_files;
pub mod program;
pub mod settings;
pub mod signals;
pub mod tasks;
pub mod threads;

pub use build_info::{COMMIT, VERSION};
pub use program::{Program, main};
pub use tasks::Tasks;
