//! The commands of `kvd`, as a library for its binary and its tests. The node itself is in `kvd-node`.
//!
//! | Module | What it does |
//! |---|---|
//! | `program`, `command_line` | the commands, and their exit codes |
//! | `allocator` | the settings of mimalloc |
//! | `dev` | `kvd dev` and `kvd demo`: a whole cluster on one machine |
//! | `restore` | `kvd restore`: passes its source to `kvd-recover` or `kvd-etcd-move` |

pub mod allocator;
pub mod command_line;
pub mod dev;
pub mod program;
mod restore;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: quorumkv_fuzzing::Counting = quorumkv_fuzzing::Counting;
