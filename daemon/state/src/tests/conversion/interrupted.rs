//! Conversions in which an operation on a file fails.

use std::sync::{Arc, Mutex};

use rustix::io::Errno;

use super::*;
use crate::tests::intercepted::intercepted;

/// The operations that have succeeded, each with the name of its file.
type Trace = Vec<String>;

const CHECKPOINT: &str = "rename MANIFEST";

/// Converts and opens a state. `fault` gets the number of each operation.
fn start(
    release: &Release,
    dir: &Path,
    fault: impl Fn(usize) -> Option<Errno> + Send + Sync + 'static,
) -> (Result<State, ConversionError>, Trace) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&seen);
    let files = intercepted(move |operation, path| {
        let mut seen = record.lock().expect("no panic");
        let fault = fault(seen.len());
        seen.push(
            fault.is_none().then(|| format!("{operation} {}", path.file_name().expect("a name").display())),
        );
        fault.map_or(Ok(()), |code| Err(code.into()))
    });
    (release.convert_on(files, dir), seen.lock().expect("no panic").iter().flatten().cloned().collect())
}

fn finish(release: &Release, dir: &Path) -> (State, Trace) {
    let (opened, trace) = start(release, dir, |_| None);
    let state = opened.expect("convert");
    release.check(&state);
    assert!(!needs_conversion(dir) && !dir.join("state-1").exists());
    (state, trace)
}

fn checkpoints(trace: &[String]) -> usize {
    trace.iter().filter(|operation| *operation == CHECKPOINT).count()
}

/// A state whose conversion has ended after two checkpoints.
fn half_converted() -> Release {
    let release = Release::new();
    let (_, whole) = finish(&release, release.copy().path());
    let (_, trace) = start(&release, &release.path, move |number| {
        (checkpoints(&whole[..number]) >= 2).then_some(Errno::IO)
    });
    assert!(checkpoints(&trace) == 2 && needs_conversion(&release.path));
    release
}

/// Fails each operation in turn. The start after that must do only the remaining work.
fn fail_each_operation(release: &Release, code: Errno, is_killed: bool) {
    let (state, whole) = finish(release, release.copy().path());
    let content = |state: &State| (state.store().usage().values, state.store().ledger());
    assert!(checkpoints(&whole) >= 3, "{whole:?}");
    for (failed, operation) in whole.iter().enumerate() {
        let dir = release.copy();
        let first = start(release, dir.path(), move |number| {
            (number == failed || (is_killed && number > failed)).then_some(code)
        })
        .1;
        let (resumed, second) = finish(release, dir.path());
        // Each checkpoint stands for the same rows in every run. Only the last one may be repeated, without rows.
        let (done, all) = (checkpoints(&first), checkpoints(&whole));
        assert!(
            done <= all && checkpoints(&second) <= (all - done).max(1),
            "it started over after {operation} ({failed})"
        );
        assert_eq!(content(&resumed), content(&state), "{operation} ({failed})");
        assert_eq!(
            resumed.is_marked_damaged(),
            release.path.join("state-1.damaged").exists(),
            "{operation} ({failed})"
        );
    }
}

#[test]
fn a_conversion_that_is_killed_at_any_operation_resumes() {
    let release = Release::new();
    fs::write(release.path.join("state-1.damaged"), "").expect("write");
    fail_each_operation(&release, Errno::IO, true);
}

#[test]
fn a_conversion_resumes_after_any_one_operation_has_failed() {
    fail_each_operation(&Release::new(), Errno::IO, false);
}

/// Unlike an error of the medium, this one does not say that the copy is damaged.
#[test]
fn a_resumed_conversion_resumes_again() {
    fail_each_operation(&half_converted(), Errno::NOMEM, false);
}

#[test]
fn running_out_of_space_at_any_write_removes_the_copy() {
    let release = Release::new();
    let (_, whole) = finish(&release, release.copy().path());
    let is_write = |operation: &str| {
        ["create ", "append ", "sync ", CHECKPOINT].iter().any(|write| operation.starts_with(write))
    };
    for (failed, operation) in whole.iter().enumerate().filter(|(_, operation)| is_write(operation)) {
        let (opened, _) =
            start(&release, &release.path, move |number| (number == failed).then_some(Errno::NOSPC));
        assert!(matches!(opened, Err(ConversionError::NoSpace { .. })), "{operation}: {opened:?}");
        assert_eq!(databases(&release.path), ["state-1"]);
    }
    release.apply_until(120);
    finish(&release, &release.path);
}

#[test]
fn the_copy_is_discarded_if_the_earlier_release_has_applied_more() {
    let release = half_converted();
    release.apply_until(130);
    finish(&release, &release.path);
}

#[test]
fn a_damaged_copy_is_discarded() {
    let release = half_converted();
    for file in fs::read_dir(release.path.join("state-2")).expect("it is there") {
        let (dir, name) = (release.copy(), file.expect("a file").file_name());
        fs::write(dir.path().join("state-2").join(name), "damaged").expect("write");
        finish(&release, dir.path());
    }
}
