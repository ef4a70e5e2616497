//! The statements that change the rows of a table on the other servers. Each is executed for every row of its input.
//!
//! All deletions come first and all insertions last, and an update changes no column of a unique index, so no step
//! meets a conflict.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::{Connection, OptionalExtension as _, params_from_iter};

use super::cell::{Cell, HASH, cells, hash, hash_sql};
use super::layout::{Layout, quoted};
use crate::core::changes::ChangesBuilder;
use crate::sql::Statement;
use crate::wire::Message;

/// What a statement does, in the order of their execution.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Shape {
    Delete,
    Update(Vec<usize>),
    Insert,
}

pub(super) fn put_row(input: &mut Vec<u8>, row: &[Cell]) {
    *input = postcard::to_extend(row, std::mem::take(input)).unwrap_or_default();
}

pub(super) fn push(builder: &mut ChangesBuilder, sql: String, input: Vec<u8>) {
    if !input.is_empty() {
        builder.push_with_input(Statement { sql, ..Statement::default() }, input);
    }
}

/// Adds the changes to the rows with these keys. `committed` has their earlier state, if that is known.
pub(super) fn add_changes(
    builder: &mut ChangesBuilder,
    layout: &Layout,
    keys: &BTreeSet<Vec<Cell>>,
    connection: &Connection,
    committed: Option<&Connection>,
) -> Result<(), Message> {
    let Layout { name, key, columns, is_guarded, .. } = layout;
    if key.is_empty() {
        return Err(Message::error(
            "0A000",
            format!("the columns of {name} hide its rowid, so it cannot be written to"),
        ));
    }
    let collate = |at: usize| {
        layout.collations.get(at).map(|own| format!(" COLLATE {}", quoted(own))).unwrap_or_default()
    };
    let conditions =
        key.iter().enumerate().map(|(at, column)| format!("{column} = ?{}{}", at + 1, collate(at)));
    let found = Vec::from_iter(conditions).join(" AND ");
    // Nothing reports the rows that `REPLACE` has deleted from these.
    let on_conflict = if layout.is_shadow || layout.has_expression { "REPLACE" } else { "ABORT" };
    let query = format!("SELECT {} FROM main.{name} WHERE {found}", columns.join(", "));
    let (mut current, mut earlier) =
        (connection.prepare(&query)?, committed.map(|own| own.prepare(&query)).transpose()?);
    let (mut inputs, mut size) = (BTreeMap::<Shape, Vec<u8>>::new(), 0);
    for key in keys {
        // A collation may find the row of another key.
        let look_up = |query: &mut rusqlite::Statement<'_>| {
            let row = query.query_row(params_from_iter(key), |row| Ok(cells(row))).optional();
            row.map(|row| row.filter(|row| row.starts_with(key)))
        };
        let (old, new) = (earlier.as_mut().map(look_up).transpose()?, look_up(&mut current)?);
        let mut add = |shape, parts: &[&[Cell]]| {
            let input = inputs.entry(shape).or_default();
            size -= input.len();
            put_row(input, &parts.concat());
            size += input.len();
        };
        if let (Some(Some(old)), Some(new)) = (&old, &new) {
            let changed: Vec<usize> = (0..columns.len()).filter(|&at| old[at] != new[at]).collect();
            if !changed.iter().any(|&at| is_guarded[at]) {
                let values: Vec<Cell> = changed.iter().map(|&at| new[at].clone()).collect();
                (!changed.is_empty()).then(|| add(Shape::Update(changed), &[key, &[hash(old)], &values]));
                builder.check_size(size)?;
                continue;
            }
        }
        match old {
            Some(Some(old)) => add(Shape::Delete, &[key, &[hash(&old)]]),
            None => add(Shape::Delete, &[key]),
            Some(None) => {}
        }
        new.iter().for_each(|new| add(Shape::Insert, &[new]));
        builder.check_size(size)?;
    }
    let expected = format!("{found} AND {} = ?{}", hash_sql(columns), key.len() + 1);
    for (shape, input) in inputs {
        let sql = match shape {
            Shape::Delete => format!(
                "DELETE FROM main.{name} WHERE {}",
                if committed.is_some() { &expected } else { &found }
            ),
            Shape::Update(changed) => {
                let assigned = changed
                    .iter()
                    .zip(key.len() + 2..)
                    .map(|(&column, at)| format!("{} = ?{at}", columns[column]));
                format!(
                    "UPDATE OR ABORT main.{name} SET {} WHERE {expected}",
                    Vec::from_iter(assigned).join(", ")
                )
            }
            Shape::Insert => {
                format!(
                    "INSERT OR {on_conflict} INTO main.{name} ({}) VALUES ({})",
                    columns.join(", "),
                    vec!["?"; columns.len()].join(", ")
                )
            }
        };
        push(builder, sql, input);
    }
    Ok(())
}

/// Executes such a statement.
pub(in crate::storage::sqlite) fn apply(
    connection: &Connection,
    sql: &str,
    mut input: &[u8],
) -> Result<(), Message> {
    let mut statement = connection.prepare(sql)?;
    let expected = sql.rsplit_once(&format!(" AND {HASH}("));
    while !input.is_empty() {
        let row: Vec<Cell>;
        (row, input) =
            postcard::take_from_bytes(input).map_err(|error| Message::error("22000", error.to_string()))?;
        if statement.execute(params_from_iter(&row))? == 0
            && let Some((found, _)) = expected
        {
            let key =
                row.iter().take(found.rsplit(" WHERE ").next().unwrap_or_default().matches('?').count());
            let shown = key.map(|cell| match cell {
                Cell::Text(text) => String::from_utf8_lossy(text).into_owned(),
                Cell::Integer(number) => number.to_string(),
                other => format!("{other:?}"),
            });
            let table = sql
                .split_once("main.")
                .and_then(|(_, rest)| rest.split_inclusive("\" ").next())
                .unwrap_or_default();
            let key = Vec::from_iter(shown).join(", ");
            return Err(Message::error(
                "P0001",
                format!("the row of {table}with the key ({key}) is missing, or has other values"),
            ));
        }
    }
    Ok(())
}
