//! A running node of kvd: the shell around the replica, and the ports that it serves.
//!
//! | Module | What it does |
//! |---|---|
//! | `config`, `etcd_program`, `url`, `files` | the settings, also from etcd's command line, its URLs, and the limit of open files |
//! | `shell` | the owner of the replica; start and end of a node |
//! | `serve` | the listener, clients, forwarding to the leader |
//! | `shared` | what a node's tasks share, messages to the owner, reply queues |
//! | `cold_reads` | loads keys before the replica reads them |
//! | `apply` | the threads that write the state, which is in `kvd-state` |
//! | `watch` | feeds the hub of `kvd-watch`, and serves watch streams |
//! | `peers` | the node's own keeper, and the gossip that replaces an outside ZooKeeper |
//! | `etcd` | the port for etcd's clients: the node behind the traits of `quorumkv-etcd` |
//! | `admin`, `metrics` | health and metrics |
//! | `console` | the web console |

mod admin;
mod apply;
mod cold_reads;
pub mod config;
mod console;
mod etcd;
pub mod etcd_program;
mod fatal;
mod files;
#[cfg(test)]
mod fuzz;
mod metrics;
mod peers;
mod serve;
mod shared;
mod shell;
mod url;
mod watch;

pub use console::controls;
pub use files::fit_connections;
pub use shared::STOPPING;
pub use shell::{REMOVED, RunError, run};
