use bytes::Bytes;
use expect_test::expect;
use quorumkv_protocol::access::{AccessSettings, Grant, Hidden, Record, Role, Scope, User};

use super::tests::{decode, encode, header, items};
use super::*;

const VERIFIER: &str = "SCRAM-SHA-256$4096:c2FsdA==$c3RvcmVk:c2VydmVy";

fn role(name: &str) -> Item {
    let scopes = [
        Scope::Prefix("app/".into()),
        Scope::Key(Bytes::from_static(b"\xff")),
        Scope::Range { from: "a".into(), to: Some("c".into()) },
        Scope::Range { from: "x".into(), to: None },
    ];
    let grants = scopes.into_iter().map(|scope| Grant { scope, read: true, write: false }).collect();
    Item::Access(Record::Role(Role { grants, operate: true, ..Role::new(name) }))
}

fn user(name: &str, role: &str) -> Item {
    let user =
        User { verifier: Some(Hidden::new(VERIFIER)), roles: vec![role.to_owned()], ..User::new(name) };
    Item::Access(Record::User(user))
}

fn settings(token_key: Option<Hidden>) -> Item {
    Item::Access(Record::Settings(AccessSettings { auth_enabled: true, token_key }))
}

fn with_users() -> Vec<Item> {
    [settings(None), role("app"), user("anna", "root"), user("web", "app")]
        .into_iter()
        .chain(items())
        .collect()
}

pub(super) fn sample() -> String {
    encode(header(), &with_users())
}

#[test]
fn users_have_their_own_format_and_checksum() {
    expect![[r#"
        {"quorumkv_backup":3,"cluster":"c","version":"42","taken":"today","settings":{"history":{"keep_ms":"60000","max_bytes":"1048576"}}}
        {"access":"settings","auth_enabled":true}
        {"access":"role","name":"app","grants":[{"scope":"prefix","key":"app/","read":true,"write":false},{"scope":"key","key_base64":"/w==","read":true,"write":false},{"scope":"range","key":"a","end":"c","read":true,"write":false},{"scope":"range","key":"x","read":true,"write":false}],"operate":true,"admin":false}
        {"access":"user","name":"anna","roles":["root"],"verifier":"SCRAM-SHA-256$4096:c2FsdA==$c3RvcmVk:c2VydmVy"}
        {"access":"user","name":"web","roles":["app"],"verifier":"SCRAM-SHA-256$4096:c2FsdA==$c3RvcmVk:c2VydmVy"}
        {"quorumkv_backup":3,"cluster":"c","version":"42","taken":"today","settings":{"history":{"keep_ms":"60000","max_bytes":"1048576"}},"records":"0","checksum":"99aa06d3014798d86001c324468d497f","leases":"0","metadata_checksum":"99aa06d3014798d86001c324468d497f","users":"2","roles":"1","access_checksum":"411d5b393faf8d199b3d8dc7b7c80f09"}
    "#]].assert_eq(&encode(header(), &with_users()[..4]));
    let (decoded, summary) = decode(sample().as_bytes()).unwrap();
    assert_eq!((decoded, summary.header.format), (with_users(), 3));
    let (_, without) = decode(encode(header(), &items()).as_bytes()).unwrap();
    assert_eq!((summary.checksum, summary.metadata), (without.checksum, without.metadata));
}

#[test]
fn the_key_of_tokens_is_never_written() {
    let text = encode(header(), &[settings(Some(Hidden::new("signs-tokens")))]);
    assert!(!text.contains("signs-tokens"));
    assert_eq!(decode(text.as_bytes()).unwrap().0, [settings(None)]);
}

#[test]
fn every_changed_byte_and_missing_line_is_detected_without_showing_a_verifier() {
    let text = sample();
    let changed = (0..text.len() - 1).map(|at| {
        let mut file = text.clone().into_bytes();
        file[at] ^= 1;
        file
    });
    let shortened = text.split_inclusive('\n').map(|line| text.replacen(line, "", 1).into_bytes());
    for file in changed.chain(shortened) {
        let error = decode(&file).expect_err(&String::from_utf8_lossy(&file)).to_string();
        assert!(!error.contains("c3RvcmVk"), "{error}");
    }
}

#[test]
fn a_table_that_no_cluster_can_hold_is_refused_despite_a_valid_checksum() {
    let problems: Vec<String> = [
        vec![user("web", "app")],
        vec![user("web", "root"), role("app")],
        vec![role("app"), role("app")],
        vec![role("")],
        vec![items()[0].clone(), role("app")],
        vec![items()[2].clone(), role("app")],
    ]
    .iter()
    .map(|items| decode(encode(header(), items).as_bytes()).unwrap_err().to_string())
    .collect();
    expect![[r#"
        is damaged in line 2: the user's role app is missing
        is damaged in line 3: the user or role is out of order
        is damaged in line 3: the user or role is out of order
        is damaged in line 2: the name of a user or role has 1 to 4,096 bytes
        is damaged in line 3: the user or role is out of order
        is damaged in line 3: the user or role is out of order"#]]
    .assert_eq(&problems.join("\n"));
}

#[test]
fn a_backup_that_lacks_the_users_says_so_in_a_format_that_earlier_releases_read() {
    let (_, summary) = decode(encode(Header { lacks_users: true, ..header() }, &[]).as_bytes()).unwrap();
    assert_eq!((summary.header.lacks_users, summary.header.format, summary.access), (true, 1, None));
}

#[test]
fn the_second_pass_sees_no_users() {
    let text = sample();
    let mut lines = records(text.as_bytes());
    assert_eq!(
        std::iter::from_fn(|| lines.next().unwrap()).filter_map(|line| line.record.unwrap()).count(),
        3
    );
}
