//! The table of users and roles, and the limits of its rows.

use bytes::BytesMut;
use quorumkv_protocol::access::{
    AccessChange, AccessRows, AccessTable, Denial, Edit, Grant, Hidden, Proof, ROOT_ROLE, Record, Right,
    Rights, Role, Row, RowChange, RowKey, Scope, User,
};
use quorumkv_protocol::{Limit, Rejection, Version, frame};

use crate::samples;

fn row(created: u64, record: Record) -> Row {
    Row { version: Version::new(created), created: Version::new(created), record }
}

fn user(roles: &[&str]) -> Record {
    Record::User(User { roles: roles.iter().map(|&role| role.to_owned()).collect(), ..User::new("web") })
}

fn role(name: &str, read: bool, write: bool) -> Record {
    Record::Role(Role {
        grants: vec![Grant { scope: Scope::Key("k".into()), read, write }],
        ..Role::new(name)
    })
}

fn validate(records: impl IntoIterator<Item = Record>) -> Result<(), Rejection> {
    AccessChange { edits: records.into_iter().map(|record| Edit::put(Version::ZERO, record)).collect() }
        .validate()
}

#[test]
fn rights_follow_the_changes_of_roles_and_users() {
    let mut table: AccessTable =
        [row(1, role("app", true, true)), row(2, user(&["app"]))].into_iter().collect();
    let web = table.identity("web");
    let may_write = |table: &AccessTable| table.rights(&web).unwrap().permits_key(b"k", Right::Write);
    let before = table.clone();
    assert!(may_write(&table));
    table.apply(&RowChange::Put(row(3, role("app", true, false))));
    assert!(!may_write(&table) && may_write(&before));
    table.apply(&RowChange::Put(row(2, user(&[ROOT_ROLE]))));
    assert!(table.rights(&web).unwrap().is_admin());
}

#[test]
fn a_user_that_is_created_again_is_another_user() {
    let mut table = AccessTable::default();
    let without_row = table.identity("web");
    assert_eq!(*table.rights(&without_row).unwrap(), Rights::none());
    table.apply(&RowChange::Put(row(1, user(&[ROOT_ROLE]))));
    assert!(table.rights(&without_row).unwrap().is_admin());
    let first = table.identity("web");
    table.apply(&RowChange::Remove(RowKey::User("web".into())));
    assert_eq!(table.rights(&first), Err(Denial::UserRemoved));
    table.apply(&RowChange::Put(row(3, user(&[ROOT_ROLE]))));
    assert_eq!(table.rights(&first), Err(Denial::UserRemoved));
    assert!(table.rights(&table.identity("web")).is_ok());
}

#[test]
fn whoami_joins_the_grants_of_all_roles() {
    let records = [role("reader", true, false), role("writer", false, true), user(&["reader", "writer"])];
    let table: AccessTable = records.into_iter().map(|record| row(1, record)).collect();
    let whoami = table.whoami("web", Proof::Password, &table.rights(&table.identity("web")).unwrap());
    assert_eq!(whoami.grants, [Grant { scope: Scope::Key("k".into()), read: true, write: true }]);
    assert_eq!((whoami.roles.len(), whoami.operate, whoami.admin), (2, false, false));
}

#[test]
fn verifiers_are_not_printed_and_the_token_key_is_not_exported() {
    let table: AccessTable = samples::access::records().into_iter().map(|record| row(1, record)).collect();
    let printed = format!("{table:?}");
    assert!(!printed.contains("scram") && !printed.contains("signing"), "{printed}");
    let exported: AccessTable = table.exported_rows().into_iter().collect();
    assert_eq!(
        exported.settings().map(|settings| (settings.auth_enabled, &settings.token_key)),
        Some((true, &None))
    );
    assert_eq!(exported.user("web"), table.user("web"));
}

#[test]
fn any_name_is_valid_and_needs_version_6_unless_it_is_plain() {
    let long = "n".repeat(4096);
    for (name, protocol) in [("A.z_0-9@", 4), ("a/b", 6), ("system:a b", 6), ("\0é", 6), (&long, 6)] {
        for record in [Record::User(User::new(name)), Record::Role(Role::new(name)), user(&[name])] {
            assert_eq!(record.protocol(), protocol, "{name:?}");
            assert_eq!(validate([record]), Ok(()), "{name:?}");
        }
    }
}

#[test]
fn invalid_changes_are_rejected() {
    for name in ["", &"n".repeat(4097)] {
        for record in [Record::User(User::new(name)), Record::Role(Role::new(name)), user(&[name])] {
            assert_eq!(validate([record]), Err(Rejection::InvalidName), "{name:?}");
        }
    }
    assert_eq!(validate([Record::User(User::new("A.z_0-9@".repeat(8)))]), Ok(()));
    let long = User { verifier: Some(Hidden::new("v".repeat(1025))), ..User::new("web") };
    for records in [vec![user(&[]), user(&[])], vec![user(&["app", "app"])], vec![Record::User(long)]] {
        assert_eq!(validate(records), Err(Rejection::MalformedAccess));
    }
    assert_eq!(validate([user(&["app"; 1025])]), Err(Rejection::LimitExceeded(Limit::RolesPerUser)));
    let empty_key = Grant { scope: Scope::Key("".into()), read: true, write: true };
    for (count, limit) in [(1, Limit::KeyBytes), (32_769, Limit::GrantsPerRole)] {
        let role = Role { grants: vec![empty_key.clone(); count], ..Role::new("app") };
        assert_eq!(validate([Record::Role(role)]), Err(Rejection::LimitExceeded(limit)));
    }
}

/// Small parts take the most memory for their bytes.
#[test]
fn the_largest_tables_can_be_decoded() {
    let grants = vec![Grant { scope: Scope::ALL, read: true, write: true }; 1024];
    let roles = vec!["r".to_owned(); 64];
    for record in
        [Record::Role(Role { grants, ..Role::new("r") }), Record::User(User { roles, ..User::new("u") })]
    {
        let count = usize::try_from(Limit::AccessBytes.value()).unwrap() / record.size();
        let rows = AccessRows { at: Version::ZERO, rows: vec![row(1, record); count], snapshot: None };
        let mut body = BytesMut::new();
        frame::encode_body(&rows, &mut body);
        assert!(frame::decode::<AccessRows>(&body).is_ok_and(|decoded| decoded == rows));
    }
}
