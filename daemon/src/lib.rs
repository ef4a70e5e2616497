//! The parts of `kvd`, the quorumkv daemon, as a library for its binary and its tests.
//!
//! | Module | What it does |
//! |---|---|
//! | `program`, `command_line` | the commands of `kvd`, and its exit codes |
//! | `etcd_program` | the start with etcd's command line |
//! | `config`, `data_dir`, `files` | the settings, the identity and the directory of the node, its open files |
//! | `allocator` | the settings of mimalloc |
//! | `shell` | the owner of the replica; start and end of a node |
//! | `serve` | the listener, clients, forwarding to the leader |
//! | `node` | state shared by a node's tasks, messages to the owner, reply queues |
//! | `cold_reads` | loads keys before the replica reads them |
//! | `apply` | the threads that write the state, which is in `kvd_state` |
//! | `watch` | the watch hub, and watch streams |
//! | `coordination` | ZooKeeper |
//! | `peers` | the node's own keeper, and the gossip that replaces an outside ZooKeeper |
//! | `etcd` | the port for etcd's clients: the node behind the traits of `quorumkv_etcd` |
//! | `admin`, `metrics` | health and metrics |
//! | `console` | the web console |
//! | `dev` | `kvd dev`: a whole cluster on one machine |
//! | `recover` | `kvd recover`, `kvd restore`: a new cluster from the surviving data of an old one, or from a backup |

mod admin;
pub mod allocator;
mod apply;
mod cold_reads;
pub mod command_line;
pub mod config;
mod console;
pub mod coordination;
pub mod data_dir;
pub mod dev;
mod etcd;
mod etcd_program;
mod fatal;
mod files;
#[cfg(test)]
mod fuzz;
mod metrics;
mod node;
mod peers;
pub mod program;
pub mod recover;
mod serve;
mod shell;
mod watch;

pub use shell::{RunError, run};
