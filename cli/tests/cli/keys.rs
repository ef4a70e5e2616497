//! `count`, `scan --keys-only`, and the deletions that list keys.

use expect_test::expect;
use quorumkv_protocol::{Request, Response};

use crate::fake::FakeNode;
use crate::run::{kvctl, kvctl_at, unused_address};

/// More keys than the fake node puts into two pages or steps.
const USERS: usize = 2_500;

/// A node that answers a request for values with an invalid response.
fn node() -> FakeNode {
    let node = FakeNode::scripted(1, |request| {
        let reads_values =
            matches!(request, Request::Get { .. } | Request::Scan { .. } | Request::ScanSnapshot { .. });
        reads_values.then_some(Response::Permitted)
    });
    node.hold(&b"a\xff"[..], "bytes");
    node.hold("ab", "text");
    (0..USERS).for_each(|n| node.hold(format!("user/{n:04}"), "value"));
    node.hold("v", "last");
    node
}

#[test]
fn keys_are_counted_and_deleted_without_their_values() {
    let node = node();
    let transcript = [
        "count user/",
        "count user/ --consistency local -o table",
        "count",
        "count none -o json",
        "count user/ -o json",
        "del --prefix user/ --dry-run",
        "del ab user/ --dry-run",
        "del --prefix user/1",
        "count user/",
    ]
    .map(|line| kvctl_at(&[&node], &line.split(' ').collect::<Vec<_>>()).all())
    .concat();
    expect![[r#"
        exit 0
        2500
        exit 0
        2500
        exit 0
        2503
        exit 0
        {"count":"0","version":"2544"}
        exit 0
        {"count":"2500","version":"2544"}
        exit 0
        2500
        exit 3
        1
        kvctl: no key user/; `kvctl del --prefix PREFIX` deletes all keys that begin with PREFIX, which needs no *
        exit 0
        1000
        exit 0
        1500
    "#]]
        .assert_eq(&transcript);
}

#[test]
fn a_scan_lists_keys_without_their_values() {
    let node = node();
    let run = |line: &str| kvctl_at(&[&node], &line.split(' ').collect::<Vec<_>>());
    let transcript = [
        "scan a --keys-only -o json",
        "scan a --keys-only -o table",
        "scan user/ --keys-only --after user/0998 --limit 2 -o raw",
    ];
    expect![[r#"
        exit 0
        {"key":"ab","version":"43"}
        {"key_base64":"Yf8=","version":"42"}
        exit 0
        KEY    VERSION
        ab          43
        a\xff       42
        exit 0
        user/0999
        user/1000
    "#]]
    .assert_eq(&transcript.map(|line| run(line).all()).concat());
    assert_eq!(run("scan user/ --keys-only").text().lines().count(), USERS);
    assert_eq!(run("scan user/").code, 1, "this node serves no values");
}

#[test]
fn a_node_counts_at_once_while_another_endpoint_is_down() {
    let node = node();
    let ran = kvctl(&["-e", &format!("{},{}", unused_address(), node.address), "count", "user/"]);
    assert_eq!(ran.all(), "exit 0\n2500\n");
}

#[test]
fn a_count_restarts_when_its_snapshot_is_lost_but_not_forever() {
    for (losses, expected) in [(3, "exit 0\n2500\n"), (4, "exit 1\nkvctl: the count did not finish")] {
        let mut left = losses;
        let node = FakeNode::scripted(1, move |request| {
            let is_lost = left > 0 && matches!(request, Request::Count { cursor: Some(_), .. });
            left -= u32::from(is_lost);
            is_lost.then_some(Response::SnapshotGone)
        });
        (0..USERS).for_each(|n| node.hold(format!("user/{n:04}"), "value"));
        let ran = kvctl_at(&[&node], &["count"]).all();
        assert!(ran.starts_with(expected), "{ran}");
    }
}

#[test]
fn del_accepts_the_order_of_etcdctl_and_explains_folders_and_patterns() {
    let node = FakeNode::start();
    node.hold("f/a", "value");
    for (line, code, expected) in [
        ("del f/", 3, "del --prefix PREFIX"),
        ("del f/* --dry-run", 3, "del --prefix PREFIX"),
        ("del --prefix f/*", 0, "no pattern"),
        ("del --prefix", 2, "one prefix"),
        ("del f/ g/ --prefix", 2, "one prefix"),
        ("del g --prefix f/", 2, "one prefix"),
        ("del x\u{202e}", 3, r"x\u{202e}"),
        ("del f/ --prefix -o table", 0, "deleted 1 key"),
    ] {
        let ran = kvctl_at(&[&node], &line.split(' ').collect::<Vec<_>>());
        assert!(ran.code == code && ran.all().contains(expected), "{line}: {}", ran.all());
    }
}
