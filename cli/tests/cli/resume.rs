//! Imports and restores into a cluster that others change.

use std::fs;
use std::path::{Path, PathBuf};

use quorumkv_protocol::client::{WriteOutcome, Written};
use quorumkv_protocol::{ErrorCode, Request, Response, Version};

use crate::backup::{filled, path};
use crate::fake::{FakeNode, failed};
use crate::run::kvctl_at;

/// A node that answers the first write of `key` with `response`, and does not apply it.
fn intercepting(key: &'static str, response: Response) -> FakeNode {
    let mut response = Some(response);
    FakeNode::scripted(1, move |request| match request {
        Request::Write(write) if write.write.key() == key => response.take(),
        _ => None,
    })
}

fn written_by(node: &FakeNode, writer: &[&str], folder: &Path) -> PathBuf {
    let file = folder.join(writer[0]);
    assert_eq!(kvctl_at(&[node], &[writer, &[path(&file)]].concat()).code, 0);
    file
}

#[test]
fn a_resumed_run_writes_again_what_was_deleted_and_keeps_newer_values() {
    let (node, folder) = (filled(700), tempfile::tempdir().unwrap());
    for (writer, reader) in [(&["backup"][..], "restore"), (&["export", "--file"], "import")] {
        let file = written_by(&node, writer, folder.path());
        let other = intercepting("k/00600", failed(ErrorCode::TooLarge, "no"));
        assert_eq!(kvctl_at(&[&other], &[reader, path(&file)]).code, 1);
        assert_eq!(kvctl_at(&[&other], &["del", "--prefix", "k/0001"]).code, 0);
        other.hold("k/00300", "changed");
        let ran = kvctl_at(&[&other], &[reader, path(&file)]);
        assert!(ran.code == 0 && ran.stderr.contains("10 keys of the first"), "{}", ran.all());
        assert!(ran.stderr.contains(&format!("where an earlier {reader}")), "{}", ran.all());
        let mut expected = node.content();
        expected.iter_mut().find(|(key, _)| key == "k/00300").unwrap().1 = "changed".into();
        assert_eq!(other.content(), expected);
    }
}

#[test]
fn a_resumed_import_writes_the_last_line_of_each_key_and_writes_nothing_of_another_input() {
    let (node, folder) = (FakeNode::start(), tempfile::tempdir().unwrap());
    let file = folder.path().join("in");
    let import = |text: &str| {
        fs::write(&file, text).unwrap();
        kvctl_at(&[&node], &["import", path(&file)])
    };
    let rows = "key,value\na,1\nb,1\na,2\nb,2\nc,1\n";
    assert_eq!(import(&format!("{rows}malformed\n")).code, 1);
    assert_eq!(kvctl_at(&[&node], &["del", "b"]).code, 0);
    let before = node.content();
    assert!(import(&rows.replace('2', "3")).stderr.contains("belongs to another input"));
    assert_eq!(node.content(), before);
    let ran = import(rows);
    assert!(ran.code == 0 && ran.stderr.contains("1 keys of the first 5 records"), "{}", ran.all());
    assert_eq!(node.content().into_iter().map(|(_, value)| value).collect::<Vec<_>>(), ["2", "2", "1"]);
}

#[test]
fn a_restore_fails_if_the_cluster_exits_with_fewer_or_more_keys() {
    let folder = tempfile::tempdir().unwrap();
    let file = written_by(&filled(10), &["backup"], folder.path());
    let restore = |node| kvctl_at(&[node], &["restore", path(&file)]);

    let applied = Written { outcome: WriteOutcome::Applied, version: Version::new(42), leader: None };
    let losing = intercepting("k/00003", Response::Written(applied));
    let ran = restore(&losing);
    assert!(ran.code == 1 && ran.stderr.contains("has 10 keys: another client has deleted"), "{}", ran.all());

    let shared = intercepting("k/00003", failed(ErrorCode::TooLarge, "no"));
    assert_eq!(restore(&shared).code, 1);
    shared.hold("session", "of an application");
    let ran = restore(&shared);
    assert!(
        ran.code == 1 && ran.stderr.contains("all 11 records of the backup were written"),
        "{}",
        ran.all()
    );
    assert!(ran.stderr.contains("has 12 keys: another client or another restore has added"), "{}", ran.all());
}
