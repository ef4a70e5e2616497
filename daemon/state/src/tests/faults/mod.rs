//! The model test of the store: a crash, a full disk or an IO error at every operation on a file.
//!
//! After each, the state must equal the model at an entry no earlier than the last persisted one, replay the rest of
//! the log, have the digests of another node, and leak neither values nor files. `QUORUMKV_STORE_SEED` selects other
//! keys, values and results of power cuts.

mod disk;
mod image;
mod model;
mod process;
mod recovery;
mod workload;

use std::collections::BTreeSet;
use std::error::Error;

use disk::{Disk, Fault};
use image::Image;
use process::{Process, Reached};
use recovery::Recovery;
use workload::{Action, Script, Workload};

use crate::{ChunkError, InstallError, PersistError, ReadError, RestoreError};

/// It evicts nothing, so each run reads the same blocks.
const LARGE_CACHE: u64 = 1 << 20;

fn seed() -> u64 {
    std::env::var("QUORUMKV_STORE_SEED").map_or(1, |seed| seed.parse().expect("the seed is a number"))
}

/// Names a case if it fails.
struct Case(String);

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with seed {}: {}", seed(), self.0);
        }
    }
}

/// A process without faults.
struct Run<'a> {
    script: &'a Script,
    start: Image,
    trace: Vec<Image>,
    reached: BTreeSet<Reached>,
}

fn runs(workload: &Workload) -> Vec<Run<'_>> {
    let mut image = Image::default();
    Vec::from_iter(workload.scripts.iter().map(|script| {
        let (_case, disk) = (Case(format!("no fault in {script:?}")), Disk::recording(image.clone()));
        let mut process = Process::start(workload, &disk).expect("start");
        script.iter().for_each(|&(action, end)| process.perform(action, end).expect("the disk works"));
        let (start, trace) = (std::mem::replace(&mut image, disk.image()), disk.take_trace());
        process.check_stored();
        Run { script, start, trace, reached: process.reached }
    }))
}

/// Returns the number of cases.
fn crash_everywhere(run: &Run, recovery: &mut Recovery) -> usize {
    for (at, image) in run.trace.iter().enumerate() {
        let _case = Case(format!("a crash after change {at} of {:?}", run.script));
        recovery.after_any_crash(image);
    }
    run.trace.len()
}

/// Returns the number of cases.
fn fail_everywhere(workload: &Workload, run: &Run, fault: Fault, recovery: &mut Recovery) -> usize {
    let is_hit = |&at: &usize| {
        let _case = Case(format!("{fault:?} at operation {at} of {:?}", run.script));
        let disk = Disk::new(run.start.clone(), Some((fault, at)));
        match (Process::start(workload, &disk), fault) {
            (Ok(process), Fault::Io) => run_until_error(process, run.script, &disk),
            (Ok(process), Fault::Full) => run_through_full_disk(process, run.script, &disk, recovery),
            (Err(error), Fault::Io) => assert!(disk.failures() > 0, "{error}"),
            (Err(error), Fault::Full) => assert!(error.is_out_of_space(), "{error}"),
        }
        recovery.after_exit(&disk.image());
        disk.failures() > 0
    };
    (0..).take_while(is_hit).count()
}

fn run_until_error(mut process: Process, script: &Script, disk: &Disk) {
    for &(action, end) in script {
        if let Err(error) = process.perform(action, end) {
            assert!(disk.failures() > 0, "{action:?}: {error}");
            // Clients are served until the process exits.
            return process.perform(Action::Scan, end).expect("only one operation fails");
        }
    }
}

/// The disk stays full to the end of an action. The process continues, and may end after each later one.
fn run_through_full_disk(mut process: Process, script: &Script, disk: &Disk, recovery: &mut Recovery) {
    for &(action, end) in script {
        let failures = disk.failures();
        let result = process.perform(action, end);
        let is_full = disk.failures() > failures;
        match result {
            Err(error) if is_full && matches!(error.downcast_ref(), Some(InstallError::Switch(_))) => return,
            Err(error) => assert!(is_full && is_no_space(&*error), "{action:?}: {error}"),
            Ok(()) => {}
        }
        if is_full {
            process.perform(Action::Read, end).expect("reads need no space");
            disk.free_space();
        }
        if disk.failures() > 0 {
            recovery.after_exit(&disk.image());
        }
    }
    disk.free_space();
    process.check_stored();
}

fn is_no_space(error: &(dyn Error + 'static)) -> bool {
    matches!(error.downcast_ref(), Some(PersistError::NoSpace))
        || matches!(error.downcast_ref(), Some(RestoreError::NoSpace))
        || matches!(error.downcast_ref(), Some(ChunkError::Read(ReadError::NoSpace)))
}

/// Tries a fault, or else crashes, in all processes.
fn explore(fault: Option<Fault>, cache_bytes: u64, least_cases: usize) {
    let workload = Workload::new(seed(), cache_bytes);
    let mut recovery = Recovery::new(&workload, seed());
    let cases = runs(&workload).into_iter().map(|run| match fault {
        Some(fault) => fail_everywhere(&workload, &run, fault, &mut recovery),
        None => crash_everywhere(&run, &mut recovery),
    });
    let cases: usize = cases.sum();
    println!("{cases} cases");
    assert!(cases >= least_cases, "the workload has shrunk");
}

#[test]
fn the_workload_reaches_all_kinds_of_maintenance() {
    use Reached::*;
    let workload = Workload::new(seed(), LARGE_CACHE);
    let reached = BTreeSet::from_iter(runs(&workload).into_iter().flat_map(|run| run.reached));
    assert_eq!(reached, [UnfinishedMerge, Cleaning, ExpiredValue, PinnedTable, EmbeddedTable].into());
}

#[test]
fn a_power_cut_or_a_kill_at_any_operation_loses_nothing_persisted() {
    explore(None, LARGE_CACHE, 1000);
}

#[test]
fn the_state_continues_after_a_full_disk_at_any_operation() {
    explore(Some(Fault::Full), LARGE_CACHE, 800);
}

#[test]
fn an_io_error_at_any_operation_loses_nothing_persisted() {
    explore(Some(Fault::Io), LARGE_CACHE, 2500);
}

/// Flushes then read the rows that they replace from the disk.
#[test]
fn failed_operations_lose_nothing_without_a_cache() {
    explore(Some(Fault::Full), 0, 800);
    explore(Some(Fault::Io), 0, 2500);
}

#[cfg(debug_assertions)]
#[test]
fn every_deliberate_bug_is_found() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use quorumkv_mutants::{Mutant, switch_for_this_thread};

    let workload = Workload::new(seed(), LARGE_CACHE);
    let survives = |mutant: &Mutant| {
        println!("{mutant:?}");
        switch_for_this_thread(Some(*mutant));
        let search = catch_unwind(AssertUnwindSafe(|| {
            let (runs, mut recovery) = (runs(&workload), Recovery::new(&workload, seed()));
            for run in &runs {
                match mutant {
                    Mutant::FailedCheckpointIgnored | Mutant::FailedFlushDropsBatch => {
                        fail_everywhere(&workload, run, Fault::Full, &mut recovery)
                    }
                    _ => crash_everywhere(run, &mut recovery),
                };
            }
        }));
        switch_for_this_thread(None);
        search.is_ok()
    };
    let mutants = Mutant::ALL.iter().copied().filter(|mutant| mutant.concerns_store());
    assert_eq!(Vec::from_iter(mutants.filter(survives)), []);
}
