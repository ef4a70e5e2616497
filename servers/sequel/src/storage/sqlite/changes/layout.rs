//! The columns and keys of a table, and the temporary triggers that report which of its rows are touched.

use std::collections::BTreeMap;

use rusqlite::Connection;

use crate::sql::{Dialect, Tokens};
use crate::storage::sqlite::guard::OWN;

/// The function to which the triggers pass the name of their table and the key of a row.
pub(super) const TOUCH: &str = "sequel_touch";

/// A table. All names are quoted.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) name: String,
    /// The rowid, or the columns of the primary key.
    pub(super) key: Vec<String>,
    /// The key, and then the other columns that are not generated.
    pub(super) columns: Vec<String>,
    /// For each of those, whether an update of it could meet a conflict although the result is valid.
    pub(super) is_guarded: Vec<bool>,
    /// For each unique index, the condition for the rows that `REPLACE` would delete for the row `NEW`.
    conflicts: Vec<String>,
    /// Whether it holds the data of a virtual table.
    pub(super) is_shadow: bool,
    /// Whether a unique index has an expression, for which a conflict may go unnoticed.
    pub(super) has_expression: bool,
    /// The collations of the primary key, if that is the key.
    pub(super) collations: Vec<String>,
}

struct Column {
    name: String,
    is_generated: bool,
    /// Its place in the primary key, from 1.
    in_key: i64,
    /// What `REPLACE` stores in place of a null.
    default: Option<String>,
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The tables that have rows, by their names. Those behind a virtual table are among them.
pub(super) fn layouts(connection: &Connection) -> rusqlite::Result<BTreeMap<String, Layout>> {
    let mut tables = connection.prepare(
        "SELECT name, wr, type = 'shadow' FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'shadow') \
         AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' AND name NOT LIKE '\\_sequel\\_%' ESCAPE '\\'",
    )?;
    let tables: Vec<(String, bool, bool)> =
        tables.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
    tables
        .into_iter()
        .map(|(name, has_no_rowid, is_shadow)| {
            Ok((name.clone(), Layout { is_shadow, ..Layout::of(connection, &name, has_no_rowid)? }))
        })
        .collect()
}

impl Layout {
    fn of(connection: &Connection, table: &str, has_no_rowid: bool) -> rusqlite::Result<Self> {
        let mut query = connection
            .prepare("SELECT name, hidden > 0, pk, iif(\"notnull\", dflt_value, NULL) FROM pragma_table_xinfo(?, 'main')")?;
        let read = |row: &rusqlite::Row<'_>| {
            let (name, is_generated, in_key, default): (String, _, _, _) = row.try_into()?;
            Ok(Column { name: quoted(&name), is_generated, in_key, default })
        };
        let all: Vec<Column> = query.query_map([table], read)?.collect::<Result<_, _>>()?;
        let mut primary: Vec<&Column> = all.iter().filter(|column| column.in_key > 0).collect();
        primary.sort_by_key(|column| column.in_key);
        let is_free = |name: &&str| !all.iter().any(|column| column.name.eq_ignore_ascii_case(&quoted(name)));
        // If columns hide all names of the rowid, writes fail for lack of a key.
        let key: Vec<String> = if has_no_rowid {
            primary.iter().map(|column| column.name.clone()).collect()
        } else {
            ["rowid", "_rowid_", "oid"].into_iter().find(is_free).map(str::to_owned).into_iter().collect()
        };
        let others = all.iter().filter(|column| !column.is_generated && !key.contains(&column.name));
        let columns: Vec<String> =
            key.iter().cloned().chain(others.map(|column| column.name.clone())).collect();
        let is_guarded = vec![false; columns.len()];
        let mut layout = Self { name: quoted(table), key, columns, is_guarded, ..Self::default() };
        if has_no_rowid {
            let sql = "SELECT x.coll FROM pragma_index_list(?, 'main') i, pragma_index_xinfo(i.name, 'main') x \
                WHERE i.origin = 'pk' AND x.key ORDER BY x.seqno";
            layout.collations =
                connection.prepare(sql)?.query_map([table], |row| row.get(0))?.collect::<Result<_, _>>()?;
        }
        let mut indexes = connection.prepare(
            "SELECT i.name, s.sql FROM pragma_index_list(?, 'main') i LEFT JOIN main.sqlite_schema s ON s.name = i.name \
             AND s.type = 'index' WHERE i.\"unique\"",
        )?;
        for index in indexes.query_map([table], |row| <(String, Option<String>)>::try_from(row))? {
            let (name, sql) = index?;
            layout.add_index(connection, &name, &sql.unwrap_or_default(), &all)?;
        }
        Ok(layout)
    }

    fn add_index(
        &mut self,
        connection: &Connection,
        index: &str,
        sql: &str,
        all: &[Column],
    ) -> rusqlite::Result<()> {
        let new = |column: &Column| match &column.default {
            Some(default) => format!("coalesce(NEW.{}, ({default}))", column.name),
            None => format!("NEW.{}", column.name),
        };
        let (expressions, filter) = index_parts(sql);
        let mut is_computed = filter.is_some();
        let mut conditions = Vec::from_iter(filter.map(|filter| format!("({filter}\n)")));
        let mut terms =
            connection.prepare("SELECT seqno, cid, coll FROM pragma_index_xinfo(?, 'main') WHERE key")?;
        for term in terms.query_map([index], |row| <(u32, i64, String)>::try_from(row))? {
            let (place, column, collation) = term?;
            let (old, value) = if let Some(column) = usize::try_from(column).ok().and_then(|at| all.get(at)) {
                is_computed |= column.is_generated;
                self.columns
                    .iter()
                    .zip(&mut self.is_guarded)
                    .for_each(|(name, own)| *own |= *name == column.name);
                (column.name.clone(), new(column))
            } else {
                (is_computed, self.has_expression) = (true, true);
                let expression = expressions.get(place as usize).copied().unwrap_or("NULL");
                let row: Vec<String> =
                    all.iter().map(|column| format!("{} AS {}", new(column), column.name)).collect();
                (format!("({expression})"), format!("(SELECT {expression} FROM (SELECT {}))", row.join(", ")))
            };
            conditions.push(format!("{old} = {value} COLLATE {}", quoted(&collation)));
        }
        self.is_guarded.iter_mut().for_each(|own| *own |= is_computed);
        self.conflicts.push(conditions.join(" AND "));
        Ok(())
    }

    /// The names and the definitions of its triggers. No trigger fires for a row that `REPLACE` deletes, so those
    /// are looked up beforehand.
    pub(super) fn triggers(&self, table: &str) -> impl Iterator<Item = (String, String)> {
        let (name, literal) = (&self.name, table.replace('\'', "''"));
        let touch = |row: &str| {
            let key: Vec<String> = self.key.iter().map(|column| format!("{row}.{column}")).collect();
            format!(
                "SELECT {TOUCH}('{literal}', {})",
                if key.is_empty() { "NULL".to_owned() } else { key.join(", ") }
            )
        };
        let replaced = |condition: &String| format!("{} FROM main.{name} WHERE {condition};", touch(name));
        let replaced: String = self.conflicts.iter().map(replaced).collect();
        let bodies = [
            ("BEFORE INSERT", replaced.clone()),
            ("AFTER INSERT", touch("NEW") + ";"),
            ("BEFORE UPDATE", format!("{}; {replaced}", touch("OLD"))),
            ("AFTER UPDATE", touch("NEW") + ";"),
            ("BEFORE DELETE", touch("OLD") + ";"),
        ];
        // Without any trigger, a `DELETE` of all rows bypasses the update hook.
        let bodies =
            if self.is_shadow { vec![("BEFORE DELETE", "SELECT 1;".to_owned())] } else { bodies.into() };
        bodies.into_iter().filter(|(_, body)| !body.is_empty()).map(move |(event, body)| {
            let trigger = format!("{OWN}{event} {table}");
            let definition = format!("TRIGGER {} {event} ON main.{name} BEGIN {body} END", quoted(&trigger));
            (trigger, definition)
        })
    }
}

/// The terms of a `CREATE INDEX` without their directions, and its condition.
fn index_parts(sql: &str) -> (Vec<&str>, Option<&str>) {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let (mut terms, mut depth, mut first) = (Vec::new(), 0, 0);
    for at in 0..tokens.len() {
        match (tokens.text(at), depth) {
            ("(", 0) => (depth, first) = (1, at + 1),
            ("(", _) => depth += 1,
            (text @ ("," | ")"), 1) => {
                let last = at - 1 - usize::from(tokens.follows(at, &["asc", "desc"]));
                terms.push(&sql[tokens.range(first).start..tokens.range(last).end]);
                first = at + 1;
                if text == ")" {
                    return (terms, tokens.is(first, "where").then(|| &sql[tokens.range(first).end..]));
                }
            }
            (")", _) => depth -= 1,
            _ => {}
        }
    }
    (terms, None)
}
