//! Changes of users and roles: as an administrator requests them, and as the log holds them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::record::{Record, Row, RowKey};
use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::history::TRANSACTIONS;
use crate::ids::Version;
use crate::rejection::{Limit, Rejection};

/// An atomic compare-and-set of rows. Removing a role also takes it from the users that no edit names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessChange {
    /// The edits, each of a different row.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub edits: Vec<Edit>,
}

/// The compare-and-set of one row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Edit {
    /// The version that the row must have; zero: it must be absent.
    pub expected: Version,
    /// What happens to the row.
    pub action: Action,
}

/// What an edit does. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Create or replace the row of this record.
    Put(Record),
    /// Remove the row.
    Remove(RowKey),
}

/// The change of one row in a log entry. Variants are stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RowChange {
    /// The row exists, and is as given.
    Put(Row),
    /// The row no longer exists.
    Remove(RowKey),
}

impl AccessChange {
    /// Checks everything that does not depend on the state.
    ///
    /// # Errors
    /// The reason for which every leader would reject it.
    pub fn validate(&self) -> Result<(), Rejection> {
        Limit::AccessRows.check(self.edits.len())?;
        let mut keys = BTreeSet::new();
        for edit in &self.edits {
            match &edit.action {
                Action::Put(record) => record.validate()?,
                Action::Remove(key) => key.validate()?,
            }
            if !keys.insert(edit.key()) {
                return Err(Rejection::MalformedAccess);
            }
        }
        Limit::AccessBytes.check(self.size())
    }

    /// The [protocol version](Record::protocol) that a node needs to read its entry. A removal needs none of its
    /// own, because it is logged only if its row exists.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        let protocol = |edit: &Edit| match &edit.action {
            Action::Put(record) => record.protocol(),
            Action::Remove(_) => TRANSACTIONS,
        };
        self.edits.iter().map(protocol).fold(TRANSACTIONS, u16::max)
    }

    /// The [size](Record::size) of the records that it puts.
    #[must_use]
    pub fn size(&self) -> usize {
        let size = |edit: &Edit| match &edit.action {
            Action::Put(record) => record.size(),
            Action::Remove(_) => 0,
        };
        self.edits.iter().map(size).sum()
    }
}

impl Edit {
    /// Puts a record if its row has the expected version.
    #[must_use]
    pub const fn put(expected: Version, record: Record) -> Self {
        Self { expected, action: Action::Put(record) }
    }

    /// Removes a row if it has the expected version.
    #[must_use]
    pub const fn remove(expected: Version, key: RowKey) -> Self {
        Self { expected, action: Action::Remove(key) }
    }

    /// The row that it edits.
    #[must_use]
    pub fn key(&self) -> RowKey {
        match &self.action {
            Action::Put(record) => record.key(),
            Action::Remove(key) => key.clone(),
        }
    }
}

impl RowChange {
    /// The row that it changes.
    #[must_use]
    pub fn key(&self) -> RowKey {
        match self {
            Self::Put(row) => row.record.key(),
            Self::Remove(key) => key.clone(),
        }
    }

    /// Whether a state can store it.
    pub(crate) fn is_sound(&self) -> bool {
        match self {
            Self::Put(row) => row.record.validate().is_ok(),
            Self::Remove(key) => key.validate().is_ok(),
        }
    }
}
