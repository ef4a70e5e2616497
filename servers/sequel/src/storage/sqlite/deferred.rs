//! Constraints that SQLite checks only at `COMMIT`.
//!
//! A request that violates one would abort all others in its transaction, so each request has to be checked
//! separately. SQLite's only statement for that is `COMMIT`, which first checks the constraints, and then
//! locks all databases that it writes. So a second, in-memory database is attached and kept locked: `COMMIT`
//! then fails with "locked" if the constraints hold, and leaves the transaction open.

use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::{Connection, ErrorCode, OpenFlags, Statement};

/// Distinguishes the databases of one process.
static NUMBER: AtomicU64 = AtomicU64::new(0);

/// The lock that blocks every commit while it is held.
#[derive(Debug)]
pub(super) struct CommitGuard<'h> {
    /// A query of another connection. It holds the lock between its first row and its end.
    query: Statement<'h>,
}

/// Attaches the second database to a connection, and returns the other connection to it.
pub(super) fn attach(connection: &Connection) -> rusqlite::Result<Connection> {
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let name = format!("file:/sequel-{number}?vfs=memdb");
    let other = Connection::open_with_flags(&name, OpenFlags::default())?;
    other.execute_batch("CREATE TABLE _sequel_brake (held); INSERT INTO _sequel_brake VALUES (1)")?;
    connection.execute("ATTACH ? AS _sequel_brake", [&name])?;
    Ok(other)
}

impl<'h> CommitGuard<'h> {
    /// Uses the other connection.
    pub(super) fn new(other: &'h Connection) -> rusqlite::Result<Self> {
        Ok(Self { query: other.prepare("SELECT held FROM _sequel_brake")? })
    }

    /// Makes every `COMMIT` fail. A transaction locks all databases when it begins, so call this first.
    pub(super) fn hold(&mut self) -> rusqlite::Result<()> {
        let mut rows = self.query.raw_query();
        rows.next()?;
        // Dropping the rows would release the lock.
        std::mem::forget(rows);
        Ok(())
    }

    /// Lets the next `COMMIT` commit.
    pub(super) fn release(&mut self) {
        drop(self.query.raw_query());
    }
}

/// Interprets the result of a `COMMIT` with the lock held as a verdict on the constraints. The transaction is
/// still open.
///
/// # Errors
/// One is broken.
pub(super) fn check(committed: rusqlite::Result<usize>) -> rusqlite::Result<()> {
    match committed {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => Ok(()),
        // The writer always holds the lock here. Otherwise readers would see a transaction without its
        // position.
        Ok(_) => unreachable!("a transaction was committed while its lock was held"),
        Err(error) => Err(error),
    }
}

/// Whether there are such constraints.
pub(super) fn exist(connection: &Connection) -> rusqlite::Result<bool> {
    connection.query_row(
        "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE sql LIKE '%DEFERRED%')",
        [],
        |row| row.get(0),
    )
}
