//! The savepoints of a transaction, and what the front end has to take back with them.

use crate::server::front::statements::Bound;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The statements that may have changed settings of sequeld, each with whether that ends with the transaction.
    pub(super) own_settings: Vec<(Bound, bool)>,
    savepoints: Vec<Savepoint>,
}

#[derive(Debug)]
struct Savepoint {
    name: String,
    own_settings: usize,
    read_only: Option<bool>,
}

impl Journal {
    pub(super) const fn has_savepoints(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// The statements that release all savepoints.
    pub(super) fn releases(&self) -> impl Iterator<Item = String> {
        self.savepoints
            .iter()
            .rev()
            .map(|savepoint| format!("RELEASE \"{}\"", savepoint.name.replace('"', "\"\"")))
    }

    /// The depth of the newest savepoint with this name.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.savepoints.iter().rposition(|savepoint| savepoint.name == name)
    }

    pub(super) fn save(&mut self, name: String, read_only: Option<bool>) {
        self.savepoints.push(Savepoint { name, own_settings: self.own_settings.len(), read_only });
    }

    /// Releases the savepoint at this depth. Returns the access mode from before it.
    pub(super) fn release(&mut self, depth: usize) -> Option<bool> {
        self.savepoints.drain(depth..).next()?.read_only
    }

    /// Rolls back to the savepoint at this depth, which remains. Returns the access mode from before it.
    pub(super) fn roll_back_to(&mut self, depth: usize) -> Option<bool> {
        self.savepoints.truncate(depth + 1);
        let Savepoint { own_settings, read_only, .. } = *self.savepoints.last()?;
        self.own_settings.truncate(own_settings);
        read_only
    }
}
