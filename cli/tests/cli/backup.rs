//! backup and restore.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorumkv_protocol::client::{Write, WriteRequest};
use quorumkv_protocol::{ClusterId, ErrorCode, Request, Response};
use serde_json::Value;

use crate::fake::{FakeNode, failed};
use crate::run::kvctl_at;

/// A node with this many keys.
pub(crate) fn filled(keys: usize) -> FakeNode {
    let node = FakeNode::start();
    fill(&node, keys);
    node
}

fn fill(node: &FakeNode, keys: usize) {
    (0..keys).for_each(|n| node.hold(format!("k/{n:05}"), format!("value {n}")));
    node.hold(vec![0xff, 0], "not UTF-8");
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

/// A backup of the node, and kvctl's summary.
fn back_up(node: &FakeNode, file: &Path) -> Value {
    let ran = kvctl_at(&[node], &["backup", path(file), "-o", "json"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    serde_json::from_str(ran.text()).expect("it is JSON")
}

pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn what_was_backed_up_is_restored_and_has_the_same_checksum() {
    let (node, folder) = (filled(3_000), tempfile::tempdir().unwrap());
    for name in ["all.jsonl", "all.jsonl.gz"] {
        let file = folder.path().join(name);
        let message = back_up(&node, &file);
        assert_eq!((&message["records"], &message["version"]), (&"3001".into(), &"3042".into()));
        assert_eq!(std::fs::read(&file).unwrap().starts_with(&[0x1f, 0x8b]), name.ends_with(".gz"));
        let ran = kvctl_at(&[&node], &["backup", "--check", path(&file), "-o", "json"]);
        assert_eq!(serde_json::from_str::<Value>(ran.text()).unwrap(), message);

        let other = FakeNode::start();
        let ran = kvctl_at(&[&other], &["restore", path(&file)]);
        assert_eq!(ran.all(), "exit 0\n3001\n");
        assert_eq!(other.content(), node.content());
        let again = back_up(&other, &folder.path().join("again"));
        assert_eq!(again["checksum"], message["checksum"]);
        std::fs::remove_file(folder.path().join("again")).unwrap();
    }
    assert_eq!(files(folder.path()).len(), 2, "nothing else is left");

    let text = std::fs::read_to_string(folder.path().join("all.jsonl")).unwrap();
    assert_eq!(kvctl_at(&[&node], &["backup", "-"]).text().lines().count(), text.lines().count());
    let ran = kvctl_at(&[&node], &["import", path(&folder.path().join("all.jsonl"))]);
    assert!(ran.code == 1 && ran.stderr.contains("kvctl restore"), "{}", ran.stderr);
}

#[test]
fn a_directory_keeps_its_newest_backups_and_all_other_files() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let directory = folder.path().join("kvd");
    let rotate =
        |node: &FakeNode| kvctl_at(&[node], &["backup", "--keep", "2", path(&directory), "-o", "json"]);
    let added = || {
        let ran = rotate(&node);
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        PathBuf::from(serde_json::from_str::<Value>(ran.text()).unwrap()["file"].as_str().unwrap())
    };
    let listed = || files(&directory).into_iter().collect::<BTreeSet<_>>();
    added();
    let [lock, other, partial, future, later] = [
        ".lock",
        "backup-monday.jsonl.gz",
        "backup-20200101T000000.000Z.jsonl.gz.partial",
        "backup-29990101T000000.000Z.jsonl.gz",
        "backup-29990102T000000.000Z.jsonl.gz",
    ]
    .map(|name| directory.join(name));
    [&other, &partial].iter().for_each(|file| std::fs::write(file, "").unwrap());
    let (second, third) = (added(), added());
    assert_eq!(listed(), BTreeSet::from([lock.clone(), other.clone(), second, third.clone()]));
    assert_eq!(kvctl_at(&[&node], &["backup", "--check", path(&third)]).code, 0);

    // The new backup stays although the clock has gone back.
    [&future, &later].iter().for_each(|file| _ = std::fs::copy(&third, file).unwrap());
    let kept = BTreeSet::from([lock.clone(), other, later, added()]);
    assert_eq!(listed(), kept);

    let held = std::fs::File::open(lock).unwrap();
    held.lock().unwrap();
    let ran = rotate(&node);
    assert!(ran.code == 1 && ran.stderr.contains("another backup"), "{}", ran.stderr);
    for refused in [["--keep", "0", path(&directory)], ["--keep", "1", "-"]] {
        assert_eq!(kvctl_at(&[&node], &[&["backup"][..], &refused[..]].concat()).code, 2, "{refused:?}");
    }
    assert_eq!(listed(), kept);
}

#[test]
fn keep_spares_the_backups_that_the_new_one_does_not_supersede() {
    let (node, other, folder) = (filled(3), filled(1), tempfile::tempdir().unwrap());
    other.set_status(|status| status.cluster = Some(ClusterId::new(8)));
    let old =
        [1, 2, 3, 4, 5].map(|day| folder.path().join(format!("backup-2020010{day}T000000.000Z.jsonl.gz")));
    back_up(&other, &old[0]);
    back_up(&filled(9), &old[1]);
    std::fs::write(&old[2], r#"{"quorumkv_backup":99}"#).unwrap();
    let cluster = &back_up(&node, &old[4])["cluster"];
    std::fs::write(
        &old[3],
        format!(r#"{{"quorumkv_backup":3,"cluster":{cluster},"version":"1","taken":""}}"#),
    )
    .unwrap();
    node.report_users();
    let ran = kvctl_at(&[&node], &["backup", "--keep", "1", path(folder.path()), "-o", "table"]);
    for (file, reason) in
        old.iter().zip(["another cluster", "later version", "no readable header", "has the users"])
    {
        assert!(file.exists() && ran.stderr.contains(reason), "{}", ran.all());
    }
    assert!(!old[4].exists() && ran.text().contains(&format!("deleted {}", path(&old[4]))), "{}", ran.all());

    assert!(kvctl_at(&[&node], &["backup", path(&old[0])]).stderr.contains("another cluster"));
    assert!(kvctl_at(&[&node], &["export", "--file", path(&old[0])]).stderr.contains("is a backup"));
}

#[test]
fn a_damaged_backup_is_never_restored() {
    let (node, folder) = (filled(30), tempfile::tempdir().unwrap());
    let file = folder.path().join("all");
    back_up(&node, &file);
    let whole = std::fs::read_to_string(&file).unwrap();
    let cut = &whole[..whole.len() / 2];
    for (text, message) in
        [(cut, "truncated"), (&whole.replace("value 7", "value 8"), "checksum"), ("{}\n", "not a backup")]
    {
        std::fs::write(&file, text).unwrap();
        let other = FakeNode::start();
        for ran in [
            kvctl_at(&[&node], &["backup", "--check", path(&file)]),
            kvctl_at(&[&other], &["restore", path(&file)]),
        ] {
            assert!(ran.code == 1 && ran.stderr.contains(message), "{}", ran.stderr);
        }
        assert!(other.content().is_empty());
    }
}

#[test]
fn a_non_empty_cluster_requires_merge() {
    let (node, folder) = (filled(10), tempfile::tempdir().unwrap());
    let file = folder.path().join("all");
    back_up(&node, &file);
    let other = FakeNode::start();
    other.hold("k/00003", "another value");
    other.hold("mine", "stays");
    let ran = kvctl_at(&[&other], &["restore", path(&file)]);
    assert!(ran.code == 4 && ran.stderr.contains("--merge"), "{}", ran.stderr);
    assert_eq!(other.content().len(), 2);
    assert_eq!(kvctl_at(&[&other], &["restore", "--merge", path(&file)]).code, 0);
    assert_eq!(other.content().len(), node.content().len() + 1);
    assert!(node.content().iter().all(|held| other.content().contains(held)));
}

#[test]
fn an_interrupted_restore_continues_although_the_cluster_is_no_longer_empty() {
    let (node, folder) = (filled(2_000), tempfile::tempdir().unwrap());
    let file = folder.path().join("all");
    back_up(&node, &file);
    let mut writes = 0;
    let other = FakeNode::scripted(1, move |request| {
        writes += usize::from(matches!(request, Request::Write(_)));
        (writes == 1_000).then(|| failed(ErrorCode::TooLarge, "no"))
    });
    let ran = kvctl_at(&[&other], &["restore", path(&file)]);
    assert!(ran.code != 0 && ran.stderr.contains("kvctl restore"), "{}", ran.stderr);
    assert!(!other.content().is_empty());
    let ran = kvctl_at(&[&other], &["restore", path(&file)]);
    assert_eq!((ran.code, ran.text()), (0, "2001\n"));
    assert!(ran.stderr.contains("resuming after line"), "{}", ran.stderr);
    assert_eq!(other.content(), node.content());
    assert_eq!(files(folder.path()).len(), 1, "its progress is forgotten");
}

#[test]
fn a_restore_does_not_continue_after_keys_that_were_deleted() {
    let (node, folder) = (filled(2_000), tempfile::tempdir().unwrap());
    let file = folder.path().join("all");
    back_up(&node, &file);
    let mut writes = 0;
    let other = FakeNode::scripted(1, move |request| {
        writes +=
            usize::from(matches!(request, Request::Write(WriteRequest { write: Write::Put { .. }, .. })));
        (writes == 1_000).then(|| failed(ErrorCode::TooLarge, "no"))
    });
    assert_ne!(kvctl_at(&[&other], &["restore", path(&file)]).code, 0);
    assert_eq!(kvctl_at(&[&other], &["del", "--all"]).code, 0);
    let ran = kvctl_at(&[&other], &["restore", path(&file)]);
    assert!(ran.code == 1 && ran.stderr.contains("was deleted since; delete it to start"), "{}", ran.stderr);
    assert!(other.content().is_empty());
    std::fs::remove_file(folder.path().join("all.progress")).unwrap();
    assert_eq!(kvctl_at(&[&other], &["restore", path(&file)]).code, 0);
    assert_eq!(other.content(), node.content());
}

#[test]
fn only_a_file_is_replaced_by_a_backup_or_an_export() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let [file, link, pipe] = ["file", "link", "pipe"].map(|name| folder.path().join(name));
    std::fs::write(&file, "before").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    for target in [pipe.as_path(), folder.path()] {
        for arguments in [&["backup", path(target)][..], &["export", "--file", path(target)]] {
            let ran = kvctl_at(&[&node], arguments);
            assert!(ran.code == 2 && ran.stderr.contains("is not a file"), "{}", ran.stderr);
        }
    }
    assert_eq!(kvctl_at(&[&node], &["backup", path(&link)]).code, 0);
    assert!(link.is_symlink());
    assert_eq!(kvctl_at(&[&node], &["backup", "--check", path(&file)]).text(), "4\n");
    assert_eq!(files(folder.path()).len(), 3);
}

#[test]
fn a_backup_whose_snapshot_is_lost_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let mut pages = 0;
    let node = FakeNode::scripted(1, move |request| {
        pages += usize::from(matches!(request, Request::ScanSnapshot { .. }));
        (pages == 2).then(|| {
            pages += 1;
            Response::SnapshotGone
        })
    });
    fill(&node, 2_500);
    let file = folder.path().join("all.gz");
    let ran = kvctl_at(&[&node], &["backup", path(&file)]);
    assert!(ran.code == 0 && ran.stderr.contains("restarting the backup"), "{}", ran.stderr);
    assert_eq!(kvctl_at(&[&node], &["backup", "--check", path(&file)]).text(), "2501\n");
}

#[test]
fn a_file_of_another_format_is_not_called_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.zst");
    std::fs::write(&file, b"\x28\xb5\x2f\xfd\0").unwrap();
    let ran = kvctl_at(&[&FakeNode::start()], &["restore", path(&file)]);
    assert!(ran.code == 1 && ran.stderr.ends_with("with `zstd -d`\n"), "{}", ran.all());
    assert!(!ran.stderr.contains("damaged"), "{}", ran.all());
}
