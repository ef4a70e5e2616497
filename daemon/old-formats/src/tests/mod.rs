//! The conversion of the formats 2 to 5.

mod fuzz;
mod log;
mod on_tmpfs;
mod release;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use kvd_state::{OpenStateError, Options, State};
use tempfile::tempdir;

use crate::{ConversionError, convert_and_open, needs_conversion};
use log::id_at;
use release::Release;

const JOURNAL: &str = "state-1/0.jnl";

/// With these, a small state takes several commits and merges.
fn small_files() -> Options {
    Options::default().with_file_bytes(2 << 10)
}

fn convert(dir: &Path) -> State {
    let state = convert_and_open(dir, small_files()).expect("convert");
    assert!(!needs_conversion(dir) && !dir.join("state-1").exists());
    state
}

fn open(dir: &Path) -> State {
    State::open(dir, Options::default()).expect("open the state")
}

/// The databases that a state's directory has.
fn databases(dir: &Path) -> Vec<&'static str> {
    ["state-1", "state-2", "state-3"].into_iter().filter(|name| dir.join(name).exists()).collect()
}

fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-RT").args([from, to]).status();
    assert!(copied.expect("run cp").success());
}

fn assert_damaged(dir: &Path) {
    for start in 1..=3 {
        let error = convert_and_open(dir, small_files()).expect_err("it is damaged");
        assert!(error.is_damage() && needs_conversion(dir), "start {start}: {error}");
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
            assert!(needs_conversion(&release.path));
            let unconverted = State::open(&release.path, small_files());
            assert!(matches!(unconverted, Err(OpenStateError::NeedsConversion { found }) if found == format));
            release.check(&convert(&release.path));
            assert_eq!(databases(&release.path), ["state-2"]);
            let state = open(&release.path);
            release.check(&state);
            for state in [&state, &release.reference] {
                state.apply(&release.missing(state, 140)).expect("apply");
            }
            state.persist().expect("persist");
            while state.clean().expect("clean") {}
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
        release.check(&convert(release.copy().path()));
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
    assert!(matches!(
        convert_and_open(&release.path, small_files()),
        Err(ConversionError::State(OpenStateError::Locked))
    ));
    assert_eq!(databases(&release.path), ["state-1"]);
}

#[test]
fn an_old_state_that_cannot_be_opened_is_taken_for_damaged_only_if_it_is() {
    use fjall::{Error, LsmError};

    let error = |error: Error| crate::error::classify(error).is_damage();
    assert!(error(Error::Storage(LsmError::InvalidTrailer)));
    assert!(error(Error::Io(std::io::ErrorKind::UnexpectedEof.into())));
    assert!(!error(Error::Storage(LsmError::InvalidVersion(9))), "that of another version of fjall");
    assert!(!error(Error::InvalidVersion(None)));
    assert!(!error(Error::Io(std::io::ErrorKind::PermissionDenied.into())));
    assert!(!error(Error::Locked));
    assert!(!error(Error::Io(std::io::Error::from_raw_os_error(5))), "an IO error may pass");
}
