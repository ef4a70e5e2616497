//! Checksums of the tables, which servers compare.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags, ffi};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::functions::{self, RequestContext};
use super::guard::OWN;
use crate::core::verdict::Tables;
use crate::storage::{ChecksumFuture, DatabaseError};

pub(super) async fn snapshot(path: PathBuf) -> Result<ChecksumFuture, DatabaseError> {
    let connection = blocking(move || {
        let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        // Generated columns may call them.
        functions::add(&connection, &RequestContext::default())?;
        connection.execute_batch("BEGIN")?;
        // The first read decides what the transaction sees.
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))?;
        Ok(connection)
    })
    .await?;
    Ok(Box::pin(async move {
        let waiting = Arc::new(());
        let wanted = Arc::downgrade(&waiting);
        blocking(move || tables(&connection, &wanted)).await
    }))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> rusqlite::Result<T> + Send + 'static,
) -> Result<T, DatabaseError> {
    let done = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string());
    done.and_then(|done| done.map_err(|error| error.to_string())).map_err(DatabaseError::Unavailable)
}

/// The row count and the sum of the row hashes of each table. A sum is independent of row order, and two
/// equal rows do not cancel out. The work stops when it is no longer `wanted`.
fn tables(connection: &Connection, wanted: &Weak<()>) -> rusqlite::Result<Tables> {
    let mut tables = connection.prepare(
        "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name",
    )?;
    let names: Vec<String> = tables.query_map([], |row| row.get(0))?.collect::<rusqlite::Result<_>>()?;
    let sum = |name: String| {
        table(connection, &name, wanted).map(|(rows, sum)| (name, format!("{rows} rows {sum}")))
    };
    names.into_iter().filter(|name| !name.starts_with(OWN)).map(sum).collect()
}

fn table(connection: &Connection, name: &str, wanted: &Weak<()>) -> rusqlite::Result<(u64, u64)> {
    let mut statement = connection.prepare(&format!("SELECT * FROM \"{}\"", name.replace('"', "\"\"")))?;
    let columns = statement.column_count();
    let (mut count, mut sum) =
        (0, xxh3_64(statement.column_names().collect::<Vec<_>>().join(",").as_bytes()));
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        if wanted.strong_count() == 0 {
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_INTERRUPT), None));
        }
        let mut hash = Xxh3::new();
        for column in 0..columns {
            add(&mut hash, row.get_ref(column)?);
        }
        count += 1;
        sum = sum.wrapping_add(hash.digest());
    }
    Ok((count, sum))
}

/// Adds a value with its type and its length, so that no two rows are the same bytes.
fn add(hash: &mut Xxh3, value: ValueRef<'_>) {
    let (kind, number, bytes) = match value {
        ValueRef::Null => (0, 0, &[][..]),
        ValueRef::Integer(number) => (1, number.cast_unsigned(), &[][..]),
        ValueRef::Real(number) => (2, number.to_bits(), &[][..]),
        ValueRef::Text(bytes) => (3, bytes.len() as u64, bytes),
        ValueRef::Blob(bytes) => (4, bytes.len() as u64, bytes),
    };
    hash.update(&[kind]);
    hash.update(&number.to_le_bytes());
    hash.update(bytes);
}
