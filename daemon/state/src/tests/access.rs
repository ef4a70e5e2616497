//! Users and roles in the write buffer, the database, views and snapshots.

use quorumkv_protocol::access::{
    AccessSettings, AccessTable, Record as AccessRecord, Row, RowChange, RowKey, User,
};
use quorumkv_protocol::mutation::Control;
use tempfile::tempdir;

use super::*;
use crate::{SnapshotSource, Staging, format};

pub(super) fn user_row(name: &str, version: u64) -> Row {
    let version = Version::new(version);
    Row { version, created: version, record: AccessRecord::User(User::new(name)) }
}

/// Five users come and go, and the settings change.
fn change_at(version: u64) -> RowChange {
    let name = format!("user{}", version % 5);
    match version % 7 {
        0 => {
            let settings = AccessSettings { auth_enabled: version.is_multiple_of(2), token_key: None };
            RowChange::Put(Row { record: AccessRecord::Settings(settings), ..user_row("", version) })
        }
        1 | 4 => RowChange::Remove(RowKey::User(name)),
        _ => RowChange::Put(user_row(&name, version)),
    }
}

fn gather(state: &State, versions: std::ops::RangeInclusive<u64>) {
    for version in versions {
        let controls = vec![Control::Access(Box::new(change_at(version)))];
        let body = Body::Write(Mutation { controls, ..Mutation::default() });
        state.gather(&[Entry { id: id_at(version), body: body.into() }]);
    }
}

fn table_at(version: u64) -> AccessTable {
    let mut table = AccessTable::default();
    (1..=version).for_each(|version| table.apply(&change_at(version)));
    table
}

fn check(state: &State, version: u64) {
    let expected = table_at(version);
    assert_eq!(*state.access(), expected);
    assert_eq!(state.reader().access().expect("read"), expected);
    assert_eq!(state.is_auth_enabled(), expected.settings().is_some_and(|settings| settings.auth_enabled));
    assert_eq!(state.reader().scan(b"", None, 10, usize::MAX).expect("scan").items, [], "users are no keys");
}

fn digest(state: &State) -> u128 {
    state.view().expect("view").digest(b"", usize::MAX).expect("digest").0.0
}

#[test]
fn users_are_the_same_in_memory_in_views_and_after_a_restart() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let mut views = Vec::new();
    for version in 1..=60 {
        gather(&state, version..=version);
        match version % 13 {
            4 => assert!(state.seal()),
            9 => drop(state.move_to_database().expect("move")),
            _ => {}
        }
        check(&state, version);
        views.push((version, state.reader()));
    }
    for (version, view) in views {
        assert_eq!(view.access().expect("read"), table_at(version), "a view does not change");
    }
    state.persist().expect("persist");
    drop(state);
    check(&open(dir.path()), 60);
}

#[test]
fn a_snapshot_replaces_the_users_and_a_digest_covers_them() {
    let dir = tempdir().expect("a directory");
    let (source, target) = (open(&dir.path().join("source")), open(&dir.path().join("target")));
    gather(&source, 1..=15);
    gather(&target, 1..=3);
    assert_ne!(digest(&source), digest(&target));
    let changes = target.watch_access();
    let snapshot = SnapshotSource::open(&source).expect("a source");
    let mut staging = Staging::begin(&target, snapshot.identity()).expect("begin");
    while let Some(position) = staging.position() {
        staging.write(&snapshot.chunk(&position.cursor, 1).expect("a chunk")).expect("write");
    }
    check(&target, 3);
    staging.install().expect("install");
    assert!(changes.has_changed().expect("the state exists"));
    check(&target, 15);
    assert_eq!(digest(&source), digest(&target));
}

#[test]
fn users_can_be_loaded_from_a_backup() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    let mut staging = Staging::begin(&state, id_at(20)).expect("begin");
    staging.load_access(table_at(20).rows().cloned().collect()).expect("load");
    staging.install_loaded().expect("install");
    check(&state, 20);
    drop(state);
    check(&open(dir.path()), 20);
}

#[test]
fn a_row_under_another_name_is_damage() {
    let (key, value) =
        (format::access_key(&RowKey::User("ann".to_owned())), format::access_value(&user_row("ann", 1)));
    assert!(format::decode_access(&key, &value).is_ok());
    assert!(format::decode_access(&key, &value[..value.len() - 1]).is_err());
    assert!(format::decode_access(&key, &format::access_value(&user_row("bob", 1))).is_err());
}
