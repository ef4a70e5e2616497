//! Collects the changes of the writes that a connection has executed, or applies those of another server.

use std::time::Duration;

use rusqlite::Statement;
use rusqlite::config::DbConfig;

use super::Writer;
use crate::core::Named;
use crate::core::changes::Changes;
use crate::core::turn::Script;
use crate::storage::sqlite::changes::{apply, is_definition, keep, row_pragmas};
use crate::storage::sqlite::checks::Usage;
use crate::storage::sqlite::deferred;
use crate::wire::Message;

impl Writer<'_> {
    /// Precedes a client's statement. Returns whether it is a definition that the other servers execute too.
    pub(super) fn before_statement(
        &mut self,
        statement: &Statement<'_>,
        sql: &str,
        usage: &Usage,
    ) -> Result<bool, Message> {
        let defines = |_: &_| !statement.readonly() && is_definition(sql);
        let Some((capture, committed)) = self.capture.as_mut().filter(defines) else { return Ok(false) };
        self.guard.watch(false);
        capture.before_definition(self.connection, committed, usage.altered(sql))?;
        self.guard.watch(true);
        Ok(true)
    }

    pub(super) fn after_definition(&mut self, sql: &str) -> rusqlite::Result<()> {
        self.guard.watch(false);
        let pragmas = self.pragmas.unwrap_or_default();
        self.capture
            .iter_mut()
            .try_for_each(|(capture, _)| capture.after_definition(self.connection, sql, pragmas))
    }

    pub(super) fn collect(&mut self, named: &[Named]) -> Result<Changes, Message> {
        // A virtual table may write at the commit. This one fails after that, and leaves the transaction open.
        self.connection.busy_timeout(Duration::ZERO)?;
        deferred::check(self.own("COMMIT", []))?;
        let Some((capture, committed)) = &mut self.capture else {
            return Err(Message::error("XX000", "this connection executes no writes"));
        };
        let mut changes = capture.collect(self.connection, committed, 0, row_pragmas())?;
        named.iter().for_each(|named| keep(&mut changes, named));
        Ok(changes)
    }

    /// Switches off, or on again, what would act or refuse when rows are applied.
    pub(super) fn set_applying(&mut self, is_applying: bool) -> rusqlite::Result<()> {
        if self.is_applying != is_applying {
            self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, !is_applying)?;
            self.connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, !is_applying)?;
            self.connection.pragma_update(None, "ignore_check_constraints", is_applying)?;
            self.is_applying = is_applying;
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, script: &Script) -> Result<(), Message> {
        self.set_applying(true)?;
        for (at, statement) in script.statements.iter().enumerate() {
            let own = script.contexts.get(&at).and_then(|context| context.settings.clone());
            self.set_pragmas(&own.unwrap_or_else(|| Vec::from_iter(row_pragmas().setting())))?;
            if let Some(input) = script.inputs.get(&at) {
                apply(self.connection, &statement.sql, input)?;
            } else {
                self.redefined = true;
                // A virtual table must not write back what it has cached from before those rows.
                self.connection.execute_batch("PRAGMA writable_schema = RESET")?;
                let mut definition = self.connection.prepare(&statement.sql)?;
                let mut rows = definition.raw_query();
                while rows.next()?.is_some() {}
            }
        }
        Ok(())
    }
}
