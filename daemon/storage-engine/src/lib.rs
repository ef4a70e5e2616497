//! A storage engine that writes each value once (docs/design/store.md).
//!
//! A [`Database`] has keyspaces of small rows, and a value log. Both consist of immutable tables. Rows refer to values
//! by [addresses](Address) that never change, so merging rows copies no value, and cleaning values changes no row.
//!
//! There is no journal, memtable, clock or thread. The caller gathers changes, commits them as one [`Edit`], and
//! decides when to [maintain](Database::maintain) and to [checkpoint](Database::checkpoint). After a crash, the
//! database is as at a checkpoint. An operation that fails changes nothing, and can be retried.
//!
//! | Modules | Job |
//! |---|---|
//! | `frame`, `block`, `index`, `filter`, `manifest` | the formats |
//! | `files`, `context` | the file system, open files and the cache |
//! | `builder`, `table`, `key_check` | write, read and verify one table |
//! | `reread`, `reindex` | tell damage from a bad read; do without a damaged index |
//! | `layout` | which tables a database consists of |
//! | `cursor`, `scan`, `gaps`, `snapshot` | reads |
//! | `salvage` | reads around damaged blocks, offline |
//! | `edit`, `merge`, `values`, `maintenance` | derive the next layout |
//! | `database` | publishes layouts, makes them durable, and removes replaced tables |

mod block;
mod builder;
mod context;
mod cursor;
mod database;
mod edit;
mod error;
mod files;
mod filter;
mod frame;
mod gaps;
mod index;
mod key_check;
mod layout;
mod maintenance;
mod manifest;
mod merge;
mod options;
mod reindex;
mod reread;
mod rows;
mod salvage;
mod scan;
mod snapshot;
mod table;
mod values;

#[cfg(test)]
mod tests;

pub use cursor::Direction;
pub use database::{Backlog, Database};
pub use edit::Edit;
pub use error::{Error, Result};
pub use files::{File, FileSystem, Lock, OsFileSystem};
pub use maintenance::{Allowance, Step};
pub use options::{Address, Expiry, Keyspace, Options, Schema};
pub use salvage::Salvage;
pub use scan::{Interval, Scan, successor};
pub use snapshot::{Snapshot, Usage};
pub use table::Access;
