//! Records what a transaction has done, and takes back what it rolls back to a savepoint.

use bytes::Bytes;

use super::changes::Change;
use crate::core::turn::{Context, Digest, Script};
use crate::sql::Statement;

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) script: Script,
    /// For each statement of the script, the result that the client has seen.
    pub(super) results: Vec<Option<Digest>>,
    /// What it has changed in the session.
    pub(super) session_changes: Vec<Change>,
    /// The approximate encoded size of the script.
    size: usize,
    savepoints: Vec<Savepoint>,
}

#[derive(Debug)]
struct Savepoint {
    name: String,
    statements: usize,
    session_changes: usize,
    size: usize,
    read_only: Option<bool>,
}

impl Journal {
    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Sets the context of the next statement.
    pub(super) fn enter(&mut self, context: Context) {
        self.size += context.size();
        self.script.contexts.insert(self.results.len(), context);
    }

    pub(super) fn push(&mut self, statement: Statement, input: Option<Bytes>, result: Option<Digest>) {
        self.size += statement.size() + input.as_ref().map_or(0, Bytes::len);
        self.script.inputs.extend(input.map(|input| (self.results.len(), input)));
        self.script.statements.push(statement);
        self.results.push(result);
    }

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
        let (statements, session_changes) = (self.results.len(), self.session_changes.len());
        self.savepoints.push(Savepoint { name, statements, session_changes, size: self.size, read_only });
    }

    /// Releases the savepoint at this depth. Returns the access mode from before it.
    pub(super) fn release(&mut self, depth: usize) -> Option<bool> {
        self.savepoints.drain(depth..).next()?.read_only
    }

    /// Rolls back to the savepoint at this depth, which remains. Returns the access mode from before it.
    pub(super) fn roll_back_to(&mut self, depth: usize) -> Option<bool> {
        self.savepoints.truncate(depth + 1);
        let Savepoint { statements, session_changes, size, read_only, .. } = *self.savepoints.last()?;
        self.script.statements.truncate(statements);
        self.script.contexts.split_off(&statements);
        self.script.inputs.split_off(&statements);
        self.results.truncate(statements);
        self.session_changes.truncate(session_changes);
        self.size = size;
        read_only
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_takes_back_everything_since_the_newest_savepoint_of_its_name() {
        let mut journal = Journal::default();
        let write = |journal: &mut Journal, sql: &str| {
            journal.enter(Context { seed: 1, settings: None });
            journal.push(
                Statement { sql: sql.to_owned(), ..Statement::default() },
                Some("data".into()),
                None,
            );
            journal.session_changes.push(Change::Setting(sql.to_owned()));
        };
        journal.save("a".to_owned(), None);
        write(&mut journal, "kept");
        let kept = (journal.script.clone(), journal.size());
        journal.save("a".to_owned(), Some(false));
        write(&mut journal, "undone");
        journal.save("b".to_owned(), Some(true));
        assert_eq!(journal.roll_back_to(journal.find("a").expect("a savepoint")), Some(false));
        assert_eq!((journal.script.clone(), journal.size()), kept);
        assert_eq!((journal.find("a"), journal.find("b"), journal.session_changes.len()), (Some(1), None, 1));
        journal.release(1);
        assert_eq!((journal.find("a"), journal.results.len()), (Some(0), 1));
    }
}
