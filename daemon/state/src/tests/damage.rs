use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use quorumkv_protocol::peer::Digest;
use rustix::io::Errno;
use tempfile::tempdir;

use super::intercepted::open_intercepted;
use super::*;
use crate::{Cause, Progress, Scrub, Scrubbed, SnapshotSource, Staging};

/// The digests of all parts of a state, of which each has at most so many bytes.
pub(super) fn digests(state: &State, max_bytes: usize) -> Vec<Digest> {
    let view = state.view().expect("view");
    let (mut digests, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(begin) = next {
        let (digest, after) = view.digest(&begin, max_bytes).expect("a digest");
        digests.push(digest);
        next = after;
    }
    digests
}

/// Installs a snapshot of `source` in the place of `state`.
fn replace(state: &State, source: &State) {
    let source = SnapshotSource::open(source).expect("a source");
    let mut staging = Staging::begin(state, source.identity()).expect("begin");
    let chunk = source.chunk(b"", usize::MAX).expect("a chunk");
    assert_eq!(staging.write(&chunk).expect("write"), Progress::Complete);
    staging.install().expect("install");
}

/// Opens a state with several tables for rows and for values.
fn open(dir: &Path) -> State {
    open_with(dir, Options { file_bytes: 8 << 10, ..options() })
}

/// Puts everything into tables on the disk; returns their paths.
fn flush(state: &State) -> Vec<PathBuf> {
    state.persist().expect("persist");
    table_files(state)
}

pub(super) fn flip(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path).expect("a table");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("read");
    file.write_all_at(&[!byte[0]], offset).expect("write");
}

#[test]
fn equal_states_have_equal_digests_whatever_became_of_them_before() {
    let dir = tempdir().expect("a directory");
    let at_once = open(&dir.path().join("at-once"));
    at_once.apply(&entries(1..=400)).expect("apply");
    let one_by_one = open(&dir.path().join("one-by-one"));
    for version in 1..=400 {
        one_by_one.apply(&entries(version..=version)).expect("apply");
    }
    flush(&one_by_one);
    let restored = open(&dir.path().join("restored"));
    restored.apply(&entries(1..=20)).expect("apply");
    replace(&restored, &at_once);
    for max_bytes in [1, 1000, 1 << 20] {
        let expected = digests(&at_once, max_bytes);
        assert_eq!(expected.len() == 1, max_bytes == 1 << 20);
        assert_eq!(digests(&one_by_one, max_bytes), expected);
        assert_eq!(digests(&restored, max_bytes), expected);
    }
    let other = open(&dir.path().join("other"));
    other.apply(&entries(1..=399)).expect("apply");
    let last = write_entry(400, vec![put("several", "w")], Outcome::Applied);
    other.apply(&[last]).expect("apply");
    assert_ne!(digests(&other, 1 << 20), digests(&at_once, 1 << 20));
}

#[test]
fn when_results_went_into_the_database_makes_no_difference() {
    let dir = tempdir().expect("a directory");
    let entry = |version, floor| {
        let request = RequestId { client: ClientId::new(1), sequence: version };
        let (effects, outcome) = (quorumkv_protocol::mutation::Effects::new(), Outcome::Applied);
        Entry {
            id: id_at(version),
            body: Body::Write(Mutation::of_request(request, floor, effects, outcome)).into(),
        }
    };
    // The second result stays, and meanwhile its client has finished with the first.
    let log = [entry(1, 1), entry(2, 1), entry(3, 2)];
    let at_once = open(&dir.path().join("at-once"));
    at_once.apply(&log).expect("apply");
    let one_by_one = open(&dir.path().join("one-by-one"));
    for entry in &log {
        one_by_one.apply(std::slice::from_ref(entry)).expect("apply");
        one_by_one.move_to_database().expect("move");
    }
    assert_eq!(digests(&one_by_one, 1 << 20), digests(&at_once, 1 << 20));
}

#[test]
fn any_changed_byte_of_a_table_is_found() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=1000)).expect("apply");
    let tables = flush(&state);
    assert!(tables.len() >= 2, "{tables:?}");
    assert_eq!(state.find_damage().expect("it can be read"), None);
    for path in tables {
        let length = fs::metadata(&path).expect("it is there").len();
        for offset in (0..length).step_by(101).chain([length - 1]) {
            flip(&path, offset);
            let found = state.find_damage().expect("it can be read").expect("it is found");
            assert!(found.contains(path.to_str().expect("text")), "{found}");
            flip(&path, offset);
        }
    }
    assert_eq!(state.find_damage().expect("it can be read"), None);
}

#[test]
fn a_scrub_continues_where_it_was_and_restarts() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=3000)).expect("apply");
    let last = flush(&state).remove(0);
    let mut scrub = Scrub::new(&state);
    let mut pass = || {
        let mut steps = std::iter::repeat_with(|| scrub.step(1).expect("it can be read"));
        steps.by_ref().enumerate().find(|(_, step)| *step != Scrubbed::Continues).expect("it ends")
    };
    assert!(matches!(pass(), (1.., Scrubbed::Intact)));
    assert!(matches!(pass(), (1.., Scrubbed::Intact)));
    flip(&last, 100);
    assert!(matches!(pass(), (_, Scrubbed::Damaged(_))));
    flip(&last, 100);
    assert!(matches!(pass(), (_, Scrubbed::Intact)));
    assert!(
        matches!(pass(), (_, Scrubbed::Intact)),
        "this pass finds that table intact, so merges take it again"
    );
    // Tables that are merged with others during a pass are gone, and no damage.
    assert_eq!(scrub.step(1).expect("it can be read"), Scrubbed::Continues);
    state.apply(&entries(3001..=6000)).expect("apply");
    settle(&state, Pace::Full);
    assert!(!last.exists());
    assert_eq!(scrub.step(u64::MAX).expect("it can be read"), Scrubbed::Intact);
    fs::remove_file(flush(&state).remove(0)).expect("removed");
    assert!(matches!(scrub.step(u64::MAX), Ok(Scrubbed::Damaged(_))), "this one is needed");
}

#[test]
fn a_scrub_has_a_damaged_manifest_written_again() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    state.apply(&entries(1..=100)).expect("apply");
    flush(&state);
    flip(&dir.path().join("state-1/MANIFEST"), 20);
    assert_eq!(state.find_damage().expect("it can be read"), None);
    state.persist().expect("persist");
    drop(state);
    Model::at(100).check(&open(dir.path()));
}

#[test]
fn damage_is_noted_until_another_state_is_installed() {
    let dir = tempdir().expect("a directory");
    let source = open(&dir.path().join("source"));
    source.apply(&entries(1..=200)).expect("apply");
    let path = dir.path().join("target");
    let state = open(&path);
    state.apply(&entries(1..=200)).expect("apply");
    assert!(!state.is_marked_damaged());
    state.mark_damaged(state.database()).expect("noted");
    assert!(!state.is_marked_differing().expect("readable"));
    state.mark_differing(state.database()).expect("noted");
    state.mark_damaged(state.database()).expect("noted again");
    assert!(state.is_marked_differing().expect("readable"), "the graver mark stays");
    drop(state);
    let state = open(&path);
    assert!(state.is_marked_damaged());
    replace(&state, &source);
    assert!(!state.is_marked_damaged(), "a snapshot of the same version is enough");
    drop(state);
    let state = open(&path);
    assert!(!state.is_marked_damaged());
    Model::at(200).check(&state);
}

/// A failed write or sync never counts as damage that another state could repair. It ends the process.
#[test]
fn no_io_error_is_damage() {
    let dir = tempdir().expect("a directory");
    let write = |version| [write_entry(version, vec![put("key", noise(10_000))], Outcome::Applied)];
    let state = open_with(dir.path(), options());
    state.gather(&write(1));
    flush(&state);
    drop(state);
    let failing = |failed: &'static str, suffix: &'static str, code: Errno| {
        open_intercepted(dir.path(), options(), move |operation, path| {
            let is_failed = operation == failed && path.to_string_lossy().ends_with(suffix);
            if is_failed { Err(code.into()) } else { Ok(()) }
        })
    };
    for operation in ["create", "append", "sync"] {
        let state = failing(operation, ".table", Errno::IO).expect("open");
        state.gather(&write(2));
        assert_eq!(state.persist().expect_err(operation).cause(), Cause::Disk);
        let read = state.view().expect_err("it needs a write");
        assert!(read.is_failed_write() && !read.is_damage(), "{read}");
    }
    for (operation, code) in [("read", Errno::IO), ("open", Errno::ACCESS), ("open", Errno::MFILE)] {
        let read = failing(operation, ".table", code).expect("open").get(b"key").expect_err(operation);
        assert_eq!((read.cause(), read.is_failed_write()), (Cause::Unreadable, false), "{read}");
        let opening = failing(operation, "MANIFEST", code).expect_err(operation);
        assert!(!opening.is_damage(), "{opening}");
    }
    assert!(!failing("sync_directory", "state-1", Errno::IO).expect_err("it syncs").is_damage());
}

#[test]
fn a_view_from_before_the_state_knew_any_members_is_not_comparable() {
    let dir = tempdir().expect("a directory");
    let state = State::open(dir.path(), options()).expect("opened");
    let before = state.view().expect("a view");
    state.begin_with(&configuration_at(0)).expect("begin");
    let views = [before, state.view().expect("a view")];
    assert_eq!(views.map(|view| view.is_comparable().expect("readable")), [false, true]);
}

#[test]
fn an_empty_mark_cannot_be_refuted() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    fs::write(dir.path().join(format!("state-{}.damaged", state.database())), "").expect("write");
    assert!(state.is_marked_differing().expect("readable"));
    state.mark_damaged(state.database()).expect("noted");
    assert!(state.is_marked_differing().expect("readable"), "bad blocks do not explain it");
}
