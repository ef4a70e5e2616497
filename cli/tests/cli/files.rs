//! The files that kvctl writes: their modes, concurrent runs, and failed writes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use quorumkv_protocol::{ClusterId, ErrorCode, Request};

use crate::backup::{files, filled, path};
use crate::fake::{FakeNode, failed};
use crate::run::{RunOutput, command, kvctl_at};

const WRITERS: [&[&str]; 2] = [&["backup"], &["export", "--file"]];

/// Runs kvctl from a shell, after `setup`.
fn kvctl_after(setup: &str, node: &FakeNode, arguments: &[&str]) -> RunOutput {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{setup}; exec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_kvctl")]);
    shell.args(arguments).args(["-e", &node.address]).output().unwrap().into()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// A node that holds back its first scan or write. It announces that, and waits until the sender is dropped.
fn pausing() -> (FakeNode, mpsc::Receiver<()>, mpsc::Sender<()>) {
    let ((announce, paused), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
    let node = FakeNode::scripted(1, move |request| {
        if matches!(request, Request::Scan { .. } | Request::ScanSnapshot { .. } | Request::Write(_)) {
            let _ = announce.send(());
            let _ = released.recv();
        }
        None
    });
    (node, paused, release)
}

/// A node with 2,500 keys that fails at its third page.
fn failing_once() -> FakeNode {
    let mut pages = 0;
    let node = FakeNode::scripted(1, move |request| {
        matches!(request, Request::Scan { .. }).then(|| pages += 1)?;
        (pages == 3).then(|| failed(ErrorCode::Corruption, "two replicas differ"))
    });
    (0..2_500).for_each(|n| node.hold(format!("k{n:05}"), "v"));
    node
}

#[test]
fn every_file_is_private_and_no_more_open_than_the_one_it_replaces() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let [file, partial, input] = ["out", "out.partial", "in"].map(|name| folder.path().join(name));
    for writer in WRITERS {
        for (before, after) in [(None, 0o600), (Some(0o644), 0o600), (Some(0o400), 0o400)] {
            if let Some(before) = before {
                for old in [&file, &partial] {
                    fs::write(old, "old").unwrap();
                }
                fs::set_permissions(&file, Permissions::from_mode(before)).unwrap();
            }
            assert_eq!(kvctl_after("umask 0", &node, &[writer, &[path(&file)]].concat()).code, 0);
            assert_eq!(mode(&file), after);
            fs::remove_file(&file).unwrap();
        }
    }
    fs::write(&input, "key,value\na,b\nc\n").unwrap();
    assert_eq!(kvctl_after("umask 0", &node, &["import", path(&input)]).code, 1);
    assert_eq!(kvctl_after("umask 0", &failing_once(), &["export", "--file", path(&file)]).code, 1);
    let [history, page] = ["history", "page"].map(|name| folder.path().join(name));
    let verify = ["verify", "--seconds", "0.2", "--history", path(&history), "--html", path(&page)];
    kvctl_after("umask 0", &node, &verify);
    for name in ["in.progress", "out.partial", "out.partial.origin", "history"] {
        assert_eq!(mode(&folder.path().join(name)), 0o600, "{name}");
    }
}

#[test]
fn a_link_to_a_file_that_does_not_exist_yet_is_followed() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let link = folder.path().join("latest");
    std::os::unix::fs::symlink("monday", &link).unwrap();
    assert_eq!(kvctl_at(&[&node], &["backup", path(&link)]).code, 0);
    assert!(link.is_symlink() && folder.path().join("monday").is_file());
}

#[test]
fn a_second_run_with_the_same_file_or_checkpoint_is_refused() {
    let (other, folder) = (filled(3), tempfile::tempdir().unwrap());
    let [file, input] = ["file", "in"].map(|name| folder.path().join(name));
    fs::write(&input, "key,value\na,b\n").unwrap();
    for arguments in [&["import", path(&input), "--checkpoint"][..], WRITERS[0], WRITERS[1]] {
        let arguments = [arguments, &[path(&file)]].concat();
        let (node, paused, release) = pausing();
        node.hold("k", "v");
        let mut first = command(&arguments);
        let mut first = first.args(["-e", &node.address]).stdout(Stdio::piped()).spawn().unwrap();
        paused.recv().unwrap();
        let before = fs::read(&file).ok();
        let second = kvctl_at(&[&other], &arguments);
        assert!(second.code == 1 && second.stderr.contains("another kvctl"), "{}", second.all());
        assert_eq!(fs::read(&file).ok(), before);
        drop(release);
        assert!(first.wait().unwrap().success());
    }
    assert_eq!(files(folder.path()).len(), 2);
}

#[test]
fn a_write_that_fails_leaves_the_older_file() {
    let (node, folder) = (filled(3_000), tempfile::tempdir().unwrap());
    for name in ["all", "all.gz"] {
        let file = folder.path().join(name);
        fs::write(&file, "older").unwrap();
        for writer in WRITERS {
            let ran = kvctl_after("trap '' XFSZ; ulimit -f 1", &node, &[writer, &[path(&file)]].concat());
            assert!(ran.code == 1 && ran.stderr.contains("cannot write to"), "{}", ran.all());
            assert_eq!(fs::read_to_string(&file).unwrap(), "older");
        }
    }
}

#[test]
fn a_compressed_export_is_resumed_after_a_failure_and_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let [file, partial] = ["all.gz", "all.gz.partial"].map(|name| folder.path().join(name));
    for is_cut in [false, true] {
        let (node, other) = (failing_once(), FakeNode::start());
        assert_eq!(kvctl_at(&[&node], &["export", "--file", path(&file)]).code, 1);
        if is_cut {
            let kept = fs::read(&partial).unwrap();
            fs::write(&partial, &kept[..kept.len() / 2]).unwrap();
        }
        let ran = kvctl_at(&[&node], &["export", "--file", path(&file), "--resume"]);
        assert_eq!(
            (ran.text(), ran.stderr.contains("restarting the export")),
            ("2500\n", is_cut),
            "{}",
            ran.all()
        );
        assert!(fs::read(&file).unwrap().starts_with(&[0x1f, 0x8b]));
        assert_eq!(kvctl_at(&[&other], &["import", path(&file)]).all(), "exit 0\n2500\n");
        assert_eq!(other.content(), node.content());
        assert_eq!(files(folder.path()), [file.as_path()]);
    }
}

#[test]
fn an_export_is_resumed_only_with_its_cluster_and_its_keys() {
    let (node, folder) = (failing_once(), tempfile::tempdir().unwrap());
    let file = folder.path().join("all");
    let export =
        |node, more: &[&str]| kvctl_at(&[node], &[&["export", "--file", path(&file)], more].concat());
    assert_eq!(export(&node, &["k", "--after", "k00009"]).code, 1);
    let other = FakeNode::start();
    other.set_status(|status| status.cluster = Some(ClusterId::new(8)));
    for (node, more) in [(&other, &["k"][..]), (&node, &[""]), (&node, &["k", "--after", "k00001"])] {
        let ran = export(node, &[more, &["--resume"]].concat());
        assert!(ran.code == 1 && ran.stderr.contains("cannot be continued"), "{}", ran.all());
    }
    assert_eq!(export(&node, &["k", "--after", "k00009", "--resume"]).all(), "exit 0\n2490\n");
}

#[test]
fn the_default_checkpoint_is_optional() {
    let (node, folder) = (filled(10), tempfile::tempdir().unwrap());
    for (writer, reader) in WRITERS.into_iter().zip(["restore", "import"]) {
        // A directory in its place stops root too, unlike a read-only folder.
        for obstacle in ["progress", "progress.new"] {
            let file = folder.path().join(format!("{reader}-{obstacle}"));
            assert_eq!(kvctl_at(&[&node], &[writer, &[path(&file)]].concat()).code, 0);
            let obstacle = format!("{}.{obstacle}", path(&file));
            fs::create_dir(&obstacle).unwrap();
            let other = FakeNode::start();
            assert_eq!(kvctl_at(&[&other], &[reader, path(&file), "--checkpoint", &obstacle]).code, 1);
            assert!(other.content().is_empty());
            let ran = kvctl_at(&[&other], &[reader, path(&file)]);
            assert_eq!((ran.code, other.content()), (0, node.content()), "{}", ran.all());
            // A short import ends before it saves for the first time.
            let is_used = reader == "restore" || obstacle.ends_with("progress");
            assert!(!is_used || ran.stderr.contains("continuing without it"), "{}", ran.all());
        }
    }
}

#[test]
fn a_backup_replaces_its_file_even_if_stdout_is_appended_to_that() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let file = folder.path().join("backup");
    fs::write(&file, "the older backup\n").unwrap();
    assert_eq!(kvctl_after(&format!("exec >>'{}'", path(&file)), &node, &["backup", path(&file)]).code, 0);
    assert_eq!(kvctl_at(&[&node], &["backup", "--check", path(&file)]).code, 0);
}

#[test]
fn the_file_behind_a_descriptor_is_appended_to_and_never_replaced() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    let [file, link] = ["app", "link"].map(|name| folder.path().join(name));
    std::os::unix::fs::symlink("/dev/fd/3", &link).unwrap();
    let exported = kvctl_at(&[&node], &["export"]);
    let after = |redirection: &str, arguments: &[&str]| {
        fs::write(&file, "before\n").unwrap();
        let ran = kvctl_after(&format!("exec {redirection}'{}'", path(&file)), &node, arguments);
        assert_eq!(files(folder.path()).len(), 2);
        (ran.code, fs::read_to_string(&file).unwrap())
    };
    for (redirection, name) in [("3>>", "/dev/fd/3"), ("3>>", path(&link)), ("2>>", "/dev/stderr")] {
        assert_eq!(
            after(redirection, &["export", "--file", name]),
            (0, format!("before\n{}", exported.text()))
        );
    }
    let (code, text) = after("3>>", &["backup", "/dev/fd/3"]);
    // The old line, the header, the keys, and the trailer.
    let lines = exported.text().lines().count() + 3;
    assert!(code == 0 && text.starts_with("before\n") && text.lines().count() == lines, "{text}");
    assert_eq!(after("3<", &["backup", "/dev/fd/3"]), (2, "before\n".to_owned()));
    assert_eq!(after("3>>", &["backup", "/dev/fd/99"]), (2, "before\n".to_owned()));
    assert_eq!(after("3>>", &["import", "-", "--checkpoint", "/dev/fd/3"]), (1, "before\n".to_owned()));
}

#[test]
fn a_name_that_promises_another_format_gets_a_warning() {
    let (node, folder) = (filled(3), tempfile::tempdir().unwrap());
    for (name, is_foreign) in [("x.zst", true), ("x.CSV", true), ("x.csv.gz", true), ("x.jsonl.gz", false)] {
        for writer in WRITERS {
            let ran = kvctl_at(&[&node], &[writer, &[path(&folder.path().join(name))]].concat());
            assert_eq!((ran.code, ran.stderr.contains("gets JSON lines")), (0, is_foreign), "{}", ran.all());
        }
    }
}

#[test]
fn a_failed_rename_names_the_destination() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all");
    let (node, paused, release) = pausing();
    let mut backup = command(&["backup", path(&file), "-e", &node.address]);
    let backup = backup.stderr(Stdio::piped()).spawn().unwrap();
    paused.recv().unwrap();
    fs::create_dir(&file).unwrap();
    drop(release);
    let ran = RunOutput::from(backup.wait_with_output().unwrap());
    assert!(
        ran.code == 1 && ran.stderr.contains(&format!("cannot replace {}:", path(&file))),
        "{}",
        ran.all()
    );
}
