//! The move from etcd to kvd, and the way back (docs/guides/from-etcd.md).
//!
//! | Module | Source | Command |
//! |---|---|---|
//! | [`directory`] | etcd's data directory | the first start of `kvd etcd` |
//! | `snapshot` | a file of `etcdctl snapshot save` | `kvd restore FILE` |
//! | `live` | a running etcd | `kvd restore --from-etcd` |
//! | [`export`] | kvd's state | `etcdctl snapshot save` against kvd |
//!
//! `import` loads etcd's database for the first two. `marker` records a move in place, and `retirement` then
//! keeps etcd from serving its old data. The formats of etcd's files are in `kvd-etcd-files`.

pub mod directory;
mod error;
pub mod export;
mod import;
mod live;
mod live_error;
mod marker;
mod retirement;
mod snapshot;

pub use directory::force_new_cluster;
pub use error::MoveError;
pub use live::restore_cluster;
pub use live_error::EtcdError;
pub use marker::Origin;
pub use retirement::EtcdDatabase;
pub use snapshot::{refuse_superseded, restore_snapshot};
