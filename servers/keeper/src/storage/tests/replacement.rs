//! Rescues and replacements that are interrupted at each of their disk operations, or find files missing.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use quorumkv_protocol::{Epoch, NodeId};

use super::{open, refused, small};
use crate::core::ensemble::Provenance;
use crate::core::tree::Tree;
use crate::core::txn::{Change, Txn};
use crate::storage::{Directory, Faults, Old, OpenError, Options, Seed, Storage, snapshot};

const SESSION: i64 = 7;

fn fill(dir: &Path) {
    let (mut tree, change) = (Tree::new(), Change::CreateSession { timeout_ms: 1, password: [0; 16] });
    tree.apply(&Txn { zxid: 1, session: SESSION, time_ms: 0, change });
    Directory::seed(dir, &small(), tree, (0, 1), Seed::Import).expect("seeded");
}

/// Whether a directory has the data of [`fill`]. Its identity must fit its data.
fn is_filled(dir: &Path) -> bool {
    let directory = Directory::open(dir, small(), 1, false).expect("opened");
    let node = directory.identity().node;
    let (storage, opened) =
        Storage::open(directory, Arc::default(), |_, _| {}, Arc::new(|_| {})).expect("recovered");
    storage.close();
    let is_filled = opened.state.tree.session(SESSION).is_some();
    assert_eq!(opened.state.members.is_voter(node), is_filled);
    is_filled
}

fn failing(fails: impl Fn(&Path) -> bool + Send + Sync + 'static) -> Options {
    let hook = move |_, path: &Path| {
        if fails(path) { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    };
    Options { faults: Faults { hook: Some(Arc::new(hook)), free_bytes: None }, ..small() }
}

/// Runs `trial` with a disk that fails after more and more operations, until it reports success.
fn at_each_operation(trial: impl Fn(&Path, &Options) -> bool) {
    let needed = (0..1000).find(|&permitted| {
        let (top, done) = (tempfile::tempdir().expect("a directory"), AtomicUsize::new(0));
        trial(top.path(), &failing(move |_| done.fetch_add(1, Ordering::Relaxed) >= permitted))
    });
    assert!(needed > Some(20), "{needed:?}");
}

#[test]
fn an_interrupted_reset_leaves_the_data_in_place_or_aside() {
    at_each_operation(|dir, options| {
        fill(dir);
        let is_done = Directory::reset(dir, options, 1, &Provenance::default(), Old::Keep).is_ok();
        if is_filled(dir) {
            assert!(!is_done);
            Directory::reset(dir, &small(), 1, &Provenance::default(), Old::Keep).expect("reset");
        }
        assert!(!is_filled(dir) && is_filled(&dir.join(".superseded/1")));
        is_done
    });
}

#[test]
fn an_interrupted_rescue_fills_exactly_one_directory() {
    at_each_operation(|top, options| {
        let [old, first, second] = ["old", "first", "second"].map(|name| top.join(name));
        fill(&old);
        let is_done = Directory::rescue(&old, &first, options, 1).is_ok();
        let succeeded = [&second, &first].map(|dir| Directory::rescue(&old, dir, &small(), 1).is_ok());
        assert_ne!(succeeded[0], succeeded[1]);
        assert_eq!([is_filled(&second), is_filled(&first)], succeeded);
        is_done
    });
}

#[test]
fn a_source_that_cannot_be_marked_is_not_rescued() {
    let top = tempfile::tempdir().expect("a directory");
    let [old, new] = ["old", "new"].map(|name| top.path().join(name));
    fill(&old);
    let source = old.clone();
    let result = Directory::rescue(&old, &new, &failing(move |path| path.starts_with(&source)), 1);
    assert!(matches!(result, Err(OpenError::Rescue(text)) if text.contains("must be writable")));
    assert!(!is_filled(&new));
}

/// A directory with 50 transactions in a snapshot, and 10 more in its log.
fn used(dir: &Path) {
    let mut server = open(dir);
    server.write_to(50);
    server.snapshot();
    server.write_to(60);
    server.storage.close();
}

fn refusal(from: &Path, to: &Path) -> String {
    let error = Directory::rescue(from, to, &small(), 1).expect_err("it is refused");
    assert!(!from.join("rescued").exists());
    error.to_string()
}

#[test]
fn a_source_without_its_log_is_rescued_only_if_the_operator_accepts_the_loss() {
    let top = tempfile::tempdir().expect("a directory");
    let [old, new] = ["old", "new"].map(|name| top.path().join(name));
    used(&old);
    fs::remove_dir_all(old.join("log")).expect("removed");
    assert!(refusal(&old, &new).contains("has lost its log after zxid 0x32"));
    fs::create_dir(old.join("log")).expect("created");
    assert!(refusal(&old, &new).ends_with("old/incomplete"));

    fs::write(old.join("incomplete"), "").expect("written");
    let file = snapshot::path(&old.join("snapshots"), 50);
    let intact = fs::read(&file).expect("read");
    fs::write(&file, &intact[..intact.len() / 2]).expect("written");
    assert!(refusal(&old, &new).contains("has no undamaged snapshot"));
    fs::remove_file(&file).expect("removed");
    assert!(refusal(&old, &new).contains("has no undamaged snapshot"));
    fs::write(&file, intact).expect("written");
    assert!(Directory::rescue(&old, &new, &small(), 1).expect("rescued"));
    let tree = open(&new).state.tree;
    assert!(tree.get("/node-50").is_some() && tree.get("/node-51").is_none());
}

#[test]
fn a_source_without_its_newest_segment_is_rescued_up_to_that_loss() {
    let top = tempfile::tempdir().expect("a directory");
    let [old, new] = ["old", "new"].map(|name| top.path().join(name));
    let mut server = open(&old);
    server.write_to(60);
    server.storage.close();
    fs::remove_file(old.join("log/0000000000000002.wal")).expect("removed");
    assert!(refused(&old).to_string().contains("0000000000000002.wal is missing"));
    assert!(refusal(&old, &new).contains("has lost its log after zxid"));
    fs::write(old.join("incomplete"), "").expect("written");
    assert!(Directory::rescue(&old, &new, &small(), 1).expect("rescued"));
    let tree = open(&new).state.tree;
    assert!(tree.get("/node-30").is_some() && tree.get("/node-60").is_none());
}

#[test]
fn a_log_that_conflicts_with_the_snapshot_is_not_replayed_whatever_its_epoch() {
    // The log has the epoch 1@9.
    for (counter, node) in [(1, 8), (2, 9)] {
        let top = tempfile::tempdir().expect("a directory");
        let [old, new] = ["old", "new"].map(|name| top.path().join(name));
        let mut server = open(&old);
        server.write_to(10);
        server.state.applied.epoch = Epoch::new(counter, NodeId::new(node));
        server.snapshot();
        server.write_to(20);
        server.storage.close();
        assert!(Directory::rescue(&old, &new, &small(), 1).expect("rescued"));
        let tree = open(&new).state.tree;
        assert!(tree.get("/node-10").is_some() && tree.get("/node-11").is_none());
    }
}

#[test]
fn a_target_that_has_lost_its_identity_keeps_its_data() {
    let top = tempfile::tempdir().expect("a directory");
    let [source, target] = ["source", "target"].map(|name| top.path().join(name));
    fill(&source);
    used(&target);
    let (identity, aside) = (target.join("node.json"), top.path().join("node.json"));
    fs::rename(&identity, &aside).expect("moved");
    assert!(refusal(&source, &target).contains("node.json (it is missing)"));
    assert!(refusal(&target, &top.path().join("new")).contains("node.json (it is missing)"));
    Directory::seed(&target, &small(), Tree::new(), (0, 1), Seed::Restore).expect_err("it has data");
    let Err(error) = Directory::open(&target, small(), 1, false) else { panic!("it has a new identity") };
    assert!(error.to_string().contains("node.json"), "{error}");
    fs::rename(&aside, &identity).expect("moved");
    open(&target).assert_holds(60);
}
