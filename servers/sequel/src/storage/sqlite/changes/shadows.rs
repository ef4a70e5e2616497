//! Finds the touched rows of the shadow tables behind virtual ones.
//!
//! A trigger that calls a function would make FTS5 flush its index within a flush, which fails. So SQLite's update
//! hook reports the rowids. It ignores the two small tables of FTS5 that have none, which are compared instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;

use super::Touched;
use super::cell::{Cell, cells};
use super::layout::Layout;

/// The row of `%_data` that FTS5 changes in place, without the hook, when its configuration changes.
const STRUCTURE: i64 = 10;

/// The reported rowids of each shadow table. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::storage::sqlite) struct Shadows(Arc<Mutex<BTreeMap<String, BTreeSet<i64>>>>);

impl Shadows {
    /// Handles a call of the update hook.
    pub(in crate::storage::sqlite) fn note(&self, table: &str, rowid: i64) {
        self.0.lock().get_mut(table).map(|rowids| rowids.insert(rowid));
    }

    /// Begins anew, with the shadow tables among these.
    pub(super) fn watch(&self, layouts: &BTreeMap<String, Layout>) {
        let shadows = layouts.iter().filter(|(_, layout)| layout.is_shadow);
        *self.0.lock() = shadows.map(|(table, _)| (table.clone(), BTreeSet::new())).collect();
    }

    /// Moves the keys to `touched`. Without the earlier state, it returns the tables whose rows have to be replaced.
    pub(super) fn take<'a>(
        &self,
        touched: &mut Touched,
        layouts: &'a BTreeMap<String, Layout>,
        connection: &Connection,
        committed: Option<&Connection>,
    ) -> rusqlite::Result<Vec<&'a Layout>> {
        for (table, rowids) in self.0.lock().iter_mut().filter(|(_, rowids)| !rowids.is_empty()) {
            let keys = std::mem::take(rowids).into_iter().map(|rowid| vec![Cell::Integer(rowid)]);
            touched.entry(table.clone()).or_default().extend(keys);
        }
        let mut replaced = Vec::new();
        for (table, layout) in
            layouts.iter().filter(|(_, layout)| layout.is_shadow && layout.key != ["rowid"])
        {
            let (owner, part) = table.rsplit_once('_').unwrap_or_default();
            let data = format!("{owner}_data");
            if part == "idx" && !touched.contains_key(&data) {
                continue;
            }
            let rows = |connection: &Connection| -> rusqlite::Result<BTreeSet<Vec<Cell>>> {
                let sql = format!("SELECT {} FROM main.{}", layout.columns.join(", "), layout.name);
                connection.prepare(&sql)?.query_map([], |row| Ok(cells(row)))?.collect()
            };
            let (old, new) = (committed.map(rows).transpose()?.unwrap_or_default(), rows(connection)?);
            for row in old.symmetric_difference(&new) {
                touched.entry(table.clone()).or_default().insert(row[..layout.key.len()].to_vec());
                touched.entry(data.clone()).or_default().insert(vec![Cell::Integer(STRUCTURE)]);
            }
            replaced.extend(committed.is_none().then_some(layout));
        }
        Ok(replaced)
    }
}
