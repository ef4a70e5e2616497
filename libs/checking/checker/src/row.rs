//! An operation as the table and the timeline of a violation show it.

use std::fmt;

use comfy_table::{Table, presets};
use serde::Serialize;

use crate::operation::{Action, Operation};
use crate::text::{milliseconds, shortened};

/// The description of an operation. Rows are ordered by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Row {
    /// When the client called, in nanoseconds.
    pub called: u64,
    /// When the response came; `None` if it never did.
    pub returned: Option<u64>,
    /// The client.
    pub client: u32,
    /// The key or keys.
    pub key: String,
    /// The request.
    pub operation: String,
    /// The response.
    pub answer: String,
    /// Whether the request may change something.
    pub writes: bool,
}

impl From<&Operation> for Row {
    fn from(operation: &Operation) -> Self {
        Self {
            called: operation.called,
            returned: operation.returned,
            client: operation.client,
            key: operation.key.clone(),
            operation: operation.action.to_string(),
            answer: operation.outcome.to_string(),
            writes: operation.action != Action::Get,
        }
    }
}

/// Writes the reason, and the rows as a table. Times are milliseconds since the first of them was called.
pub(crate) fn write_table(f: &mut fmt::Formatter<'_>, reason: &str, rows: &[Row]) -> fmt::Result {
    writeln!(f, "{reason}\n")?;
    let begin = rows.iter().map(|row| row.called).min().unwrap_or(0);
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["CLIENT", "KEY", "CALLED MS", "ANSWERED MS", "OPERATION", "ANSWER"]);
    for row in rows {
        table.add_row([
            row.client.to_string(),
            shortened(&row.key),
            milliseconds(row.called - begin),
            row.returned.map_or("never".to_owned(), |time| milliseconds(time.saturating_sub(begin))),
            row.operation.clone(),
            row.answer.clone(),
        ]);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().try_for_each(|line| writeln!(f, "{}", line.trim_end()))
}
