//! Transactions, and the other requests that the cluster may reject: their output and their exit codes.

use expect_test::expect;
use quorumkv_protocol::command::CommandResult;
use quorumkv_protocol::range::{KeyValue, RangeResult};
use quorumkv_protocol::transaction::Path;
use quorumkv_protocol::{LeaseId, Limit, Rejection, Response, Version};

use crate::fake::{FakeNode, refusing_as_0_2};
use crate::run::{kvctl, kvctl_at, kvctl_with};

const TEXT: &str = "if absent(k)\nthen put k new\nelse get k\nend\n";

fn executed(path: u64, reads: Vec<RangeResult>, reads_lost: bool) -> Response {
    let (version, path) = (Version::new(42), Path(path));
    Response::Executed(CommandResult { version, path, deleted: 0, reads, reads_lost, leader: None })
}

#[test]
fn a_failed_condition_prints_its_reads_and_exits_with_4() {
    let (node, version) = (FakeNode::start(), Version::new(7));
    let item =
        KeyValue { key: "k".into(), value: "old".into(), version, created: version, count: 1, lease: None };
    node.answer_with(executed(0, vec![RangeResult { items: vec![item], count: 1, more: false }], false));
    let run = |format| kvctl_with(&node, &["txn", "-o", format], TEXT.as_bytes()).all();
    expect![[r#"
        exit 4
        evaluated at version 42

        KEY  VERSION  VALUE
        k          7  old
        kvctl: the condition failed; nothing changed
        exit 4
        42
        k	old
        kvctl: the condition failed; nothing changed
        exit 4
        {"succeeded":false,"version":"42","deleted":0,"reads":[{"items":[{"key":"k","value":"old","version":"7","created":"7","count":"1","lease":null}],"count":"1","more":false}]}
        {"error":{"code":"precondition_failed","exit_code":4,"message":"the condition failed; nothing changed"}}
    "#]].assert_eq(&["table", "raw", "json"].map(run).concat());
    node.answer_with(executed(1, Vec::new(), false));
    assert_eq!(kvctl_at(&[&node], &["txn", TEXT]).all(), "exit 0\n42\n");
}

#[test]
fn an_else_branch_that_writes_is_reported_as_committed() {
    let node = FakeNode::start();
    node.answer_with(executed(0, Vec::new(), false));
    let ran = kvctl_at(&[&node], &["txn", "-o", "table", "if absent(k) then put k new else put k old end"]);
    assert!(ran.all().starts_with("exit 4\ncommitted at version 42\n"), "{}", ran.all());
}

#[test]
fn lost_reads_are_reported_as_a_committed_transaction() {
    let node = FakeNode::start();
    node.answer_with(executed(0, Vec::new(), true));
    let ran = kvctl_at(&[&node], &["txn", TEXT]);
    assert!(ran.code == 1 && ran.stderr.contains("committed at version 42"), "{}", ran.all());
}

#[test]
fn every_rejection_has_its_exit_code_and_its_reason() {
    let node = FakeNode::start();
    for (reason, code) in [
        (Rejection::LeaseNotFound(LeaseId::new(1)), 3),
        (Rejection::HistoryOff, 1),
        (Rejection::Compacted { oldest: Version::new(9) }, 4),
        (Rejection::LimitExceeded(Limit::ChangedKeys), 9),
    ] {
        node.answer_with(reason.into());
        let ran = kvctl_at(&[&node], &["txn", TEXT, "--json"]);
        let error: serde_json::Value = serde_json::from_str(&ran.stderr).expect(&ran.stderr);
        assert_eq!((ran.code, &error["error"]["reason"]), (code, &reason.name().into()));
    }
}

#[test]
fn every_command_says_how_to_upgrade_a_node_before_0_3() {
    let node = refusing_as_0_2();
    for arguments in [
        &["txn", TEXT][..],
        &["get", "a"],
        &["put", "k", "v"],
        &["backup", "-"],
        &["get", "a", "b"],
        &["scan", "--reverse"],
        &["count", "--from", "a"],
        &["put", "k", "v", "--ttl", "5"],
        &["history", "--", "on"],
        &["lease", "list"],
        &["lock", "name"],
        &["watch", "k", "--rev", "3"],
    ] {
        let ran = kvctl(&[&["-e", &node], arguments].concat());
        assert!(
            ran.code != 0 && ran.stderr.contains("upgrade through 0.3.0"),
            "{arguments:?}: {}",
            ran.all()
        );
    }
}
