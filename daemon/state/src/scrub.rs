//! Scrubs the files of the database incrementally, to find damage before the data is needed.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kvd_storage_engine::Error;

use crate::store::Store;
use crate::{ReadError, Shared, State};

/// Cycles through the tables of a state.
#[derive(Debug)]
pub struct Scrub {
    shared: Arc<Shared>,
    /// The number of the tables' database.
    database: u64,
    /// The numbers of the tables that this pass has yet to read. Later tables are left to the next one.
    left: Option<Range<u64>>,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scrubbed {
    /// There is more to read.
    Continues,
    /// Everything is undamaged. The next step starts over.
    Intact,
    /// A table is damaged. The text is for display.
    Damaged(String),
}

impl State {
    /// Checks the tables again that [could not be read](crate::Faults::is_unreadable).
    ///
    /// # Errors
    /// One still cannot be read, or is damaged.
    pub fn verify_unreadable(&self) -> Result<(), ReadError> {
        let store = self.store();
        Ok(store.database().snapshot().verify_unreadable()?)
    }
}

impl Scrub {
    /// Begins with the current tables.
    #[must_use]
    pub fn new(state: &State) -> Self {
        Self { shared: Arc::clone(&state.shared), database: 0, left: None }
    }

    /// The number of the database that was read last.
    #[must_use]
    pub const fn database(&self) -> u64 {
        self.database
    }

    /// Reads whole tables until it has read `max_bytes`, or to the end.
    ///
    /// # Errors
    /// The disk cannot be read, for a reason that has nothing to do with this state.
    pub fn step(&mut self, max_bytes: u64) -> io::Result<Scrubbed> {
        let store = self.shared.store();
        if self.database != store.directory().number() {
            (self.database, self.left) = (store.directory().number(), None);
        }
        self.verify(&store, max_bytes).or_else(|error| match error {
            Error::Damaged { .. } => Ok(Scrubbed::Damaged(error.to_string())),
            Error::Unreadable { .. } | Error::Io { .. } | Error::WouldBlock => Err(io::Error::other(error)),
        })
    }

    fn verify(&mut self, store: &Store, mut budget: u64) -> Result<Scrubbed, Error> {
        let snapshot = store.database().snapshot();
        let left = self.left.get_or_insert_with(|| snapshot.table_numbers());
        while let Some(bytes) = snapshot.verify_next(left)? {
            budget = budget.saturating_sub(bytes);
            if budget == 0 {
                return Ok(Scrubbed::Continues);
            }
        }
        self.left = None;
        match store.database().verify_manifest() {
            Err(error @ Error::Damaged { .. }) => {
                tracing::warn!(target: crate::LOG_TARGET, "{error}. It is written again from memory");
            }
            verified => verified?,
        }
        Ok(Scrubbed::Intact)
    }
}
