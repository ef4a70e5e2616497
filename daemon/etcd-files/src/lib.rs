//! etcd's files, of versions 3.4 to 3.7: its snapshots, its database and its write-ahead log
//! (docs/design/etcd-files.md). Nothing here changes a file of etcd, and memory does not grow with the keys.
//!
//! | To | Use |
//! |---|---|
//! | read a snapshot, or `member/snap/db` | [`Database`] |
//! | write a snapshot | [`SnapshotWriter`] |
//! | read a data directory, and apply the entries that its database lacks | [`Directory`], [`Keys`] |

mod bolt;
mod cluster;
mod database;
mod directory;
mod error;
#[cfg(test)]
mod fuzz;
mod raft;
mod replay;
mod schema;
mod snapshot;
#[cfg(test)]
mod tests;
mod wal;

pub use bolt::{Layout, has_magic};
pub use cluster::Member;
pub use database::Database;
pub use directory::{Directory, Paths};
pub use error::{Defect, FileError};
pub use replay::Keys;
pub use schema::{Auth, Change, Lease, Metadata, Role, User};
pub use snapshot::SnapshotWriter;
