//! Reads a database of the formats 2 to 5.
//!
//! Its keyspaces have the keys and values of a [snapshot](kvd_state::SnapshotSource), with these differences:
//!
//! - `meta` begins with rows that are not replicated. The last of them, `a`, is the last applied entry.
//! - A record may have a [pointer](crate::value_files) in place of its value.
//! - The formats 2 and 3 have neither `past` nor `changes`.

use std::fs;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fjall::{AbstractTree, CompressionType, Database, Guard, KeyspaceCreateOptions};
use kvd_state::conversion::{ConversionError, DATA, META, Malformed, OldDatabase, PAST, decode_id, is_live};
use kvd_state::{OpenStateError, max_open_tables};
use kvd_storage_engine::Keyspace;
use quorumkv_protocol::EntryId;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_server::open_files::file_limit;

use crate::error::classify;
use crate::foreign_files::{HiddenFiles, is_number};
use crate::journal;
use crate::value_files;

/// The names of the keyspaces, by their numbers.
const NAMES: [&str; 6] = ["data", "meta", "past", "changes", "attached", "places"];

const APPLIED: &[u8] = b"a";

/// Each block is read once.
const CACHE_BYTES: u64 = 4 << 20;

pub(crate) struct Source {
    database: Database,
    path: PathBuf,
    applied: EntryId,
}

impl Source {
    /// Opens a database as the earlier release would, but without the worker that writes tables.
    pub(crate) fn open(path: &Path) -> Result<Self, ConversionError> {
        let failed = |source| OpenStateError::io(path, source);
        check_markers(path)?;
        let last_complete = journal::repair(path).map_err(failed)?;
        let _strays = HiddenFiles::hide(path)?;
        let database = Database::builder(path)
            .cache_size(CACHE_BYTES)
            .worker_threads_unchecked(0)
            .journal_compression(CompressionType::None)
            .max_cached_files(Some(max_open_tables(file_limit())))
            .open()
            .map_err(classify)?;
        let source = Self { database, path: path.to_owned(), applied: EntryId::ZERO };
        if !source.database.keyspace_exists(NAMES[DATA.0]) {
            return Err(Malformed("a database without its keyspace of keys").into());
        }
        if last_complete.is_some() {
            // fjall syncs the journal before it flushes a memtable, so no crash leaves tables ahead of the journal.
            for name in NAMES {
                if source.keyspace(name)?.and_then(|keyspace| keyspace.tree.get_highest_persisted_seqno())
                    > last_complete
                {
                    return Err(Malformed("the synced part of the journal").into());
                }
            }
            journal::cut_is_checked(path).map_err(failed)?;
        }
        let applied = source.keyspace(NAMES[META.0])?.map(|meta| meta.get(APPLIED)).transpose();
        let applied = applied.map_err(classify)?.flatten();
        let applied = applied.ok_or(Malformed("a database without an applied entry"))?;
        Ok(Self { applied: decode_id(&applied)?, ..source })
    }

    fn decode(
        &self,
        keyspace: Keyspace,
        row: Guard,
        settings: ClusterSettings,
    ) -> Result<Option<(Bytes, Bytes)>, ConversionError> {
        let (key, value) = row.into_inner().map_err(classify)?;
        // The value of a dead row may be gone.
        if !is_live(keyspace, &key, settings)? {
            return Ok(None);
        }
        let has_pointer = matches!(keyspace, DATA | PAST) && value_files::has_pointer(&value);
        let value =
            if has_pointer { value_files::resolve(&self.path, &value)? } else { Bytes::from_owner(value) };
        Ok(Some((Bytes::from_owner(key), value)))
    }

    fn keyspace(&self, name: &str) -> Result<Option<fjall::Keyspace>, ConversionError> {
        let exists = self.database.keyspace_exists(name);
        let opened = exists.then(|| self.database.keyspace(name, KeyspaceCreateOptions::default));
        opened.transpose().map_err(classify)
    }
}

impl OldDatabase for Source {
    fn applied(&self) -> EntryId {
        self.applied
    }

    fn rows(
        &self,
        keyspace: Keyspace,
        after: Option<Vec<u8>>,
        settings: ClusterSettings,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), ConversionError>>, ConversionError> {
        let after = after.or_else(|| (keyspace == META).then(|| APPLIED.to_vec()));
        let bounds = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let rows = self.keyspace(NAMES[keyspace.0])?.map(|handle| handle.range(bounds));
        Ok(rows.into_iter().flatten().filter_map(move |row| self.decode(keyspace, row, settings).transpose()))
    }
}

/// fjall takes a keyspace without its file `current` for one that was never completed, and deletes it with its tables.
fn check_markers(database: &Path) -> Result<(), OpenStateError> {
    // A directory that is missing or unreadable is for fjall to report.
    let numbered = |directory: PathBuf| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.filter(|entry| entry.file_name().to_str().is_some_and(is_number)).map(|entry| entry.path())
    };
    for keyspace in numbered(database.join("keyspaces")) {
        let is_marked =
            keyspace.join("current").try_exists().map_err(|source| OpenStateError::io(&keyspace, source))?;
        if !is_marked && numbered(keyspace.join("tables")).next().is_some() {
            return Err(Malformed("a keyspace without its file `current`").into());
        }
    }
    Ok(())
}
