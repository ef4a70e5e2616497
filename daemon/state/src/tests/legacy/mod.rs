//! The conversion of the formats 2 to 5.

mod interrupted;
mod on_tmpfs;
mod release;

use tempfile::tempdir;

use super::restore::databases;
use super::*;
use crate::OpenStateError;
use release::Release;

const JOURNAL: &str = "state-1/0.jnl";

/// With these, a small state takes several commits and merges.
fn small_files() -> Options {
    options().with_file_bytes(2 << 10)
}

fn convert(dir: &Path) -> State {
    let state = State::open(dir, small_files()).expect("convert");
    assert!(!State::needs_conversion(dir) && !dir.join("state-1").exists());
    state
}

fn assert_damaged(dir: &Path) {
    for start in 1..=3 {
        let error = State::open(dir, small_files()).expect_err("it is damaged");
        assert!(error.is_damage(dir) && State::needs_conversion(dir), "start {start}: {error}");
    }
}

/// The journal without the space that was allocated in advance.
fn journal(release: &Release) -> Vec<u8> {
    let mut journal = fs::read(release.path.join(JOURNAL)).expect("read");
    journal.truncate(journal.iter().rposition(|byte| *byte != 0).expect("something is written") + 1);
    journal
}

#[test]
fn each_format_becomes_the_same_state_which_continues() {
    for format in 2..=5 {
        for release in [Release::empty(format), Release::new(format)] {
            assert!(State::needs_conversion(&release.path));
            release.check(&convert(&release.path));
            assert_eq!(databases(&release.path), ["state-2"]);
            let state = open(&release.path);
            release.check(&state);
            for state in [&state, &release.reference] {
                state.apply(&release.missing(state, 140)).expect("apply");
            }
            settle(&state, Pace::Full);
            release.check(&state);
        }
    }
}

#[test]
fn dead_history_is_not_copied() {
    let release = Release::new(5);
    // First it is compacted, and then turned off.
    for last in [120, 180] {
        release.apply_until(last);
        let (dir, other) = (release.copy(), tempdir().expect("a directory"));
        let (state, restored) = (convert(dir.path()), open(other.path()));
        release.check(&state);
        history::restore(&release.reference, &restored);
        let size = |state: &State| {
            (state.store().usage().values, state.store().usage().plain_bytes, state.store().ledger())
        };
        assert_eq!(size(&state), size(&restored));
    }
}

/// A power loss can cut a journal that was not synced, or leave a hole where pages were never written.
#[test]
fn a_torn_journal_leaves_the_state_before_the_torn_batch() {
    let release = Release::new(5);
    let mut ends = vec![(100, journal(&release).len())];
    for last in [110, 120] {
        release.apply_until(last);
        ends.push((last, journal(&release).len()));
    }
    let good = journal(&release);
    for (&(applied, start), &(_, end)) in ends.iter().zip(&ends[1..]) {
        for at in (start..end).step_by(2999).chain([end - 1]) {
            let mut with_hole = good.clone();
            with_hole[at..good.len().min(at + 512)].fill(0);
            for torn in [&with_hole, &good[..at]] {
                let dir = release.copy();
                fs::write(dir.path().join(JOURNAL), torn).expect("write");
                let state = convert(dir.path());
                assert_eq!(state.applied(), id_at(applied), "byte {at}");
                state.apply(&release.missing(&state, 120)).expect("apply");
                release.check(&state);
            }
        }
    }
}

#[test]
fn damage_to_the_synced_part_of_the_journal_is_found() {
    let release = Release::new(5);
    release.flush();
    let mut damaged = journal(&release);
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    fs::write(release.path.join(JOURNAL), damaged).expect("write");
    assert_damaged(&release.path);
}

#[test]
fn a_missing_truncated_or_changed_value_file_is_damage() {
    let release = Release::new(5);
    let file = release.path.join("state-1/values/100");
    let good = fs::read(&file).expect("read");
    fs::remove_file(&file).expect("remove");
    assert_damaged(&release.path);
    let (last, rest) = good.split_last().expect("it has values");
    for damaged in [rest, &[rest, &[!last]].concat()] {
        fs::write(&file, damaged).expect("write");
        assert_damaged(&release.path);
    }
    fs::write(&file, good).expect("write");
    release.check(&convert(&release.path));
}

#[test]
fn a_keyspace_that_has_lost_its_marker_is_damage_and_keeps_its_tables() {
    let release = Release::new(5);
    for keyspace in fs::read_dir(release.path.join("state-1/keyspaces")).expect("list") {
        let marker = keyspace.expect("an entry").path().join("current");
        let good = fs::read(&marker).expect("read");
        fs::remove_file(&marker).expect("remove");
        assert_damaged(&release.path);
        fs::write(marker, good).expect("write");
    }
    release.check(&convert(&release.path));
}

#[test]
fn a_database_that_has_lost_the_folder_of_its_keys_is_damage() {
    let release = Release::new(5);
    fs::remove_dir_all(release.path.join("state-1/keyspaces/1")).expect("remove");
    assert_damaged(&release.path);
}

#[test]
fn only_the_damage_mark_of_the_state_is_carried_over() {
    let release = Release::new(5);
    for (mark, is_marked) in [("state-1.damaged", true), ("state-2.damaged", false)] {
        let dir = release.copy();
        fs::write(dir.path().join(mark), "").expect("write");
        assert_eq!(convert(dir.path()).is_marked_damaged(), is_marked);
        assert_eq!(open(dir.path()).is_marked_damaged(), is_marked);
    }
}

#[test]
fn foreign_files_and_the_rest_of_a_restore_do_no_harm() {
    let release = Release::new(5);
    copy(&release.path.join("state-1"), &release.path.join("state-2"));
    for stray in ["._0.jnl", "keyspaces/.DS_Store", "keyspaces/1/tables/.nfs0001"] {
        fs::write(release.path.join("state-1").join(stray), "foreign").expect("write");
    }
    release.check(&convert(&release.path));
    assert!(!release.path.join("state-2/keyspaces").exists());
}

#[test]
fn a_state_that_the_earlier_release_is_using_is_refused() {
    let release = Release::new(5);
    let _running = release.database();
    assert!(matches!(State::open(&release.path, options()), Err(OpenStateError::Locked)));
    assert_eq!(databases(&release.path), ["state-1"]);
}
