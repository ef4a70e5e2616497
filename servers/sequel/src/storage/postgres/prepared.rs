//! Clients' statements that PostgreSQL keeps prepared for the applier.

use std::collections::HashMap;

use super::pipeline::{Capture, Pipeline, Source};
use crate::sql::{Statement, Tokens, begins_with, has_clock_word};

/// The capacity of the statement cache. It is cleared when full.
const MAX_PREPARED: usize = 500;

/// The maximum length of a cached statement, in bytes. Longer ones rarely recur.
const MAX_PREPARED_BYTES: usize = 32 * 1024;

/// A statement, the types of its parameters, and the settings with which it is read: a time in its text
/// depends on the time zone.
type Key = (String, Vec<u32>, Vec<(String, String)>);

#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// Statements seen before, with a name once they were seen twice.
    known: HashMap<Key, Option<String>>,
    /// Names of statements that PostgreSQL may still know.
    forgotten: Vec<String>,
    names: u64,
    /// Whether definitions may have changed. Until that is looked up, nothing is prepared.
    pub(super) redefined: bool,
}

impl Prepared {
    /// Executes a client's statement. A recurring one stays prepared until a definition changes, after which
    /// PostgreSQL would reject it, but only on the servers that have it prepared.
    pub(super) fn execute(
        &mut self,
        pipeline: &mut Pipeline,
        statement: &Statement,
        settings: &[(String, String)],
        capture: Capture,
    ) {
        if ends_transaction(&statement.sql) {
            // No session of this version orders such a statement. It would roll back the preceding requests,
            // and this error is the same everywhere.
            let sql = "DO $$BEGIN RAISE invalid_transaction_termination USING MESSAGE = 'a write cannot end its transaction'; END$$";
            let refusal = Statement { sql: sql.to_owned(), ..Statement::default() };
            return pipeline.execute_for_client(Source::New(""), &refusal, capture);
        }
        if !is_plain(&statement.sql) {
            self.redefined = true;
            self.forget_all();
        }
        // A statement without parameters has its values inline, and rarely recurs.
        if self.redefined
            || pipeline.unprepared
            || statement.values.is_empty()
            || statement.sql.len() > MAX_PREPARED_BYTES
        {
            pipeline.execute_for_client(Source::New(""), statement, capture);
            return;
        }
        if self.known.len() >= MAX_PREPARED {
            self.forget_all();
        }
        let key = (statement.sql.clone(), statement.types.clone(), settings.to_vec());
        match self.known.get_mut(&key) {
            None => {
                self.known.insert(key, None);
                pipeline.execute_for_client(Source::New(""), statement, capture);
            }
            Some(Some(name)) => pipeline.execute_for_client(Source::Prepared(name), statement, capture),
            // PostgreSQL reads such a literal when it parses the statement.
            Some(None) if has_clock_word(&statement.sql) => {
                pipeline.execute_for_client(Source::New(""), statement, capture);
            }
            Some(unnamed) => {
                self.names += 1;
                let name = unnamed.insert(format!("client {}", self.names));
                pipeline.execute_for_client(Source::New(name), statement, capture);
            }
        }
    }

    pub(super) fn forget_all(&mut self) {
        self.forgotten.extend(self.known.drain().filter_map(|(_, name)| name));
    }

    /// Closes the evicted statements in PostgreSQL.
    pub(super) fn clean(&mut self, pipeline: &mut Pipeline) {
        for name in self.forgotten.drain(..) {
            pipeline.forget(&name);
        }
    }
}

fn ends_transaction(sql: &str) -> bool {
    begins_with(sql, &["abort", "commit", "end", "rollback"]) && !Tokens::of(sql).have(&["to"])
}

/// Whether a statement only reads and writes rows, so that it changes no definition.
fn is_plain(sql: &str) -> bool {
    begins_with(sql, &["call", "insert", "update", "delete", "merge", "select", "with"])
}
