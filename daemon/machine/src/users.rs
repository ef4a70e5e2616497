//! Evaluates a change of users and roles into the rows that every replica stores.

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{
    AccessChange, AccessTable, Action, ROOT_ROLE, Record, Row, RowChange, RowKey, User,
};
use quorumkv_protocol::{Limit, LogIndex, Rejection};

/// The new record of each row that changes; `None` if the row is removed.
type Records = BTreeMap<RowKey, Option<Record>>;

/// The changes of rows for a [valid](AccessChange::validate) request, as the entry at `index`. They change
/// no key, so that index is what distinguishes their versions.
pub(crate) fn evaluate(
    change: AccessChange,
    table: &AccessTable,
    index: LogIndex,
) -> Result<Vec<RowChange>, Rejection> {
    let version = index.as_version();
    let mut records = Records::new();
    for edit in change.edits {
        let key = edit.key();
        if mutant!(AccessSetWithoutComparing => false, else table.version(&key) != edit.expected) {
            return Err(Rejection::AccessChanged);
        }
        match edit.action {
            Action::Put(record) => _ = records.insert(key, Some(record)),
            Action::Remove(_) if table.row(&key).is_some() => _ = records.insert(key, None),
            Action::Remove(_) => {}
        }
    }
    check_roles(&records, table)?;
    mutant!(RemovedRoleKept => (), else take_removed_roles(&mut records, table));
    check_limits(&records, table)?;
    let row_change = |(key, record): (RowKey, Option<Record>)| match record {
        Some(record) => {
            let created = table.row(&key).map_or(version, |row| row.created);
            RowChange::Put(Row { version, created, record })
        }
        None => RowChange::Remove(key),
    };
    Ok(records.into_iter().map(row_change).collect())
}

/// Checks that the roles of the users that are put exist afterwards.
fn check_roles(records: &Records, table: &AccessTable) -> Result<(), Rejection> {
    let exists = |role: &String| {
        let changed = records.get(&RowKey::Role(role.clone()));
        role == ROOT_ROLE || changed.map_or_else(|| table.role(role).is_some(), Option::is_some)
    };
    let is_sound = |record: &Record| match record {
        Record::User(user) => user.roles.iter().all(exists),
        Record::Settings(_) | Record::Role(_) => true,
    };
    if records.values().flatten().all(is_sound) { Ok(()) } else { Err(Rejection::RoleNotFound) }
}

/// Otherwise a later role of the same name would belong to the users of the removed one.
fn take_removed_roles(records: &mut Records, table: &AccessTable) {
    let removed: Vec<String> = records
        .iter()
        .filter_map(|(key, record)| match (key, record) {
            (RowKey::Role(name), None) => Some(name.clone()),
            _ => None,
        })
        .collect();
    if removed.is_empty() {
        return;
    }
    let is_removed = |role: &String| removed.binary_search(role).is_ok();
    for user in table.users().filter(|user| user.roles.iter().any(is_removed)) {
        records.entry(RowKey::User(user.name.clone())).or_insert_with(|| {
            let roles = user.roles.iter().filter(|role| !is_removed(role)).cloned().collect();
            Some(Record::User(User { roles, ..user.clone() }))
        });
    }
}

fn check_limits(records: &Records, table: &AccessTable) -> Result<(), Rejection> {
    let add = |(rows, bytes): (usize, usize), record: &Record| (rows + 1, bytes + record.size());
    let before = table.rows().map(|row| &row.record).fold((0, 0), add);
    let replaced = records.keys().filter_map(|key| table.row(key)).map(|row| &row.record).fold((0, 0), add);
    let (rows, bytes) = records.values().flatten().fold((before.0 - replaced.0, before.1 - replaced.1), add);
    // The entry holds the removed rows as well.
    Limit::AccessRows.check(rows.max(records.len()))?;
    Limit::AccessBytes.check(bytes)
}
