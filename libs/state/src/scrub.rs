//! Scrubs the tables on disk incrementally, to find damage before the data is needed.
//!
//! A table is written once, and its checksum is stored apart from it. So is a large value. Memory and fjall's
//! journal are not checked. The journal is read only after a crash, and damaged parts of it are applied again
//! from the log.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use fjall::{AbstractTree, Slice};
use xxhash_rust::xxh3::Xxh3;

use crate::error::{ReadError, is_medium_error};
use crate::store::Store;
use crate::value_gc::CheckProgress;
use crate::{Shared, State};

/// The bytes to read at once.
const BUFFER: usize = 256 << 10;

/// Cycles through the tables of a state.
#[derive(Debug)]
pub struct Scrub {
    shared: Arc<Shared>,
    /// The number of the tables' database.
    database: u64,
    left: Vec<Table>,
    current: Option<Current>,
    /// Where to continue with the large values, which come after the tables.
    next_value: Option<Slice>,
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) path: PathBuf,
    checksum: u128,
}

struct Current {
    table: Table,
    file: File,
    hash: Xxh3,
}

impl Current {
    /// Reads the next bytes, and adds them to the checksum.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

impl std::fmt::Debug for Current {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Current").field("table", &self.table).finish_non_exhaustive()
    }
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scrubbed {
    /// There is more to read.
    Continues,
    /// Everything is undamaged. The next step starts over.
    Intact,
    /// A table or a large value is damaged. The text is for display.
    Damaged(String),
}

impl Scrub {
    /// Begins with the current tables.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let shared = Arc::clone(&state.shared);
        Self { shared, database: 0, left: Vec::new(), current: None, next_value: None }
    }

    /// The number of the database that was read last.
    #[must_use]
    pub const fn database(&self) -> u64 {
        self.database
    }

    /// Reads about `max_bytes`, or to the end.
    ///
    /// # Errors
    /// The disk cannot be read, for a reason that has nothing to do with this state.
    pub fn step(&mut self, max_bytes: u64) -> io::Result<Scrubbed> {
        let store = self.shared.store();
        let database = store.directory().number();
        let is_at_end = self.current.is_none() && self.left.is_empty() && self.next_value.is_none();
        if self.database != database || is_at_end {
            (self.database, self.current, self.next_value) = (database, None, None);
            self.left = tables(&store);
        }
        drop(store);
        let (mut budget, mut buffer) = (max_bytes, vec![0; BUFFER]);
        while budget > 0 {
            let Some(current) = self.next()? else { return self.check_values(budget) };
            let damaged = match current.read(&mut buffer) {
                Ok(0) => {
                    let is_whole = current.hash.digest128() == current.table.checksum;
                    (!is_whole)
                        .then(|| format!("{} does not match its checksum", current.table.path.display()))
                }
                Ok(read) => {
                    budget = budget.saturating_sub(read as u64);
                    continue;
                }
                Err(error) if is_medium_error(&error) => {
                    Some(format!("{} cannot be read: {error}", current.table.path.display()))
                }
                Err(error) => return Err(error),
            };
            self.current = None;
            if let Some(damaged) = damaged {
                return Ok(Scrubbed::Damaged(damaged));
            }
        }
        Ok(Scrubbed::Continues)
    }

    /// Reads about so many bytes of large values.
    fn check_values(&mut self, max_bytes: u64) -> io::Result<Scrubbed> {
        let from = self.next_value.take().unwrap_or_else(|| Slice::new(&[]));
        match self.shared.store().check_values(&from, max_bytes) {
            Ok(CheckProgress::UpTo(next)) => {
                self.next_value = Some(next);
                Ok(Scrubbed::Continues)
            }
            Ok(CheckProgress::All) => Ok(Scrubbed::Intact),
            Err(error) if error.is_damage() => Ok(Scrubbed::Damaged(error.to_string())),
            Err(ReadError::Database(fjall::Error::Io(error))) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// The current table, or the next one; `None` after the last. A table that was merged with others since
    /// is gone.
    fn next(&mut self) -> io::Result<Option<&mut Current>> {
        while self.current.is_none() {
            let Some(table) = self.left.pop() else { return Ok(None) };
            match File::open(&table.path) {
                Ok(file) => self.current = Some(Current { table, file, hash: Xxh3::new() }),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.current.as_mut())
    }
}

pub(crate) fn tables(store: &Store) -> Vec<Table> {
    store
        .keyspaces()
        .into_iter()
        .flat_map(|keyspace| {
            let version = keyspace.tree.current_version();
            let tables = version.iter_tables().map(|table| Table {
                path: table.path.to_path_buf(),
                checksum: table.checksum().into_u128(),
            });
            tables.collect::<Vec<_>>()
        })
        .collect()
}
