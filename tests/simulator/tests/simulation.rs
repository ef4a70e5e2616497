//! Runs a fixed set of seeds, and checks that a seed determines its run.

use std::fmt::{Debug, Display};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use quorumkv_simulator::{Failure, Reduction, Summary, Trace, WITH_USERS, brokers, databases, keepers};

/// Most of the time goes into small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Seeds that every run of the tests tries, of about 25 simulated seconds each: 4,000 times 30 seconds.
const SEEDS: u64 = 4_950;

/// Seeds with users that it tries after those.
const SEEDS_WITH_USERS: u64 = 200;

/// Without determinism, no failure could be reproduced.
fn assert_deterministic() {
    for seed in (0..10).chain([WITH_USERS]) {
        let first = quorumkv_simulator::trace_hash(seed).unwrap_or_else(|failure| panic!("{failure}"));
        let second = quorumkv_simulator::trace_hash(seed).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(first, second, "seed {seed} gave two different runs");
    }
}

#[test]
fn clusters_survive_chaos_and_agree_after_it() {
    assert_deterministic();
    let (next, total) = (AtomicU64::new(0), Mutex::new(Summary::default()));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = match next.fetch_add(1, Ordering::Relaxed) {
                        seed if seed < SEEDS => seed,
                        seed if seed < SEEDS + SEEDS_WITH_USERS => WITH_USERS + seed - SEEDS,
                        _ => return,
                    };
                    let ended = quorumkv_simulator::run(seed, &Reduction::default(), Trace::Off);
                    let summary = ended.unwrap_or_else(|_| {
                        next.store(SEEDS + SEEDS_WITH_USERS, Ordering::Relaxed);
                        let failure = quorumkv_simulator::shrink(seed).failure;
                        panic!(
                            "{failure}\nTo see what happened: just sim {seed}\n{}",
                            failure.reminder("kvd")
                        )
                    });
                    total.lock().expect("no run panics").add(&summary);
                }
            });
        }
    });
    let total = total.into_inner().expect("no run panics");
    println!(
        "{SEEDS} seeds and {SEEDS_WITH_USERS} with users, {:.4} simulated years: {total}",
        total.years()
    );
    total.assert_covers_everything();
}

/// Checks that a seed determines its run, and then runs `seeds` of them. `name` is the option of `just sim`.
fn run_seeds<S: PartialEq + Debug + Display>(
    name: &str,
    seeds: u64,
    run: fn(u64, bool) -> Result<S, Failure>,
    run_many: fn(Range<u64>, usize) -> Result<S, Failure>,
) -> S {
    let explain = |failure: Failure| -> S {
        panic!(
            "{failure}\nTo see what happened: just sim --{name} {}\n{}",
            failure.seed,
            failure.reminder(name)
        )
    };
    for seed in 0..10 {
        let run = || run(seed, false).unwrap_or_else(explain);
        assert_eq!(run(), run(), "seed {seed} gave two different runs");
    }
    let total = run_many(0..seeds, std::thread::available_parallelism().map_or(1, usize::from))
        .unwrap_or_else(explain);
    println!("{seeds} seeds of {name}: {total}");
    total
}

/// Seeds of ensembles of keepers that every run of the tests tries, of about 55 simulated seconds each.
const ENSEMBLES: u64 = 200;

#[test]
fn ensembles_of_keepers_keep_what_they_promise_to_their_clients() {
    let total = run_seeds("keepers", ENSEMBLES, keepers::run, keepers::run_many);
    assert!(
        total.locks > 0
            && total.expired > 0
            && total.snapshots > 0
            && total.leaders > 2 * ENSEMBLES
            && total.disks_lost > 0
            && total.reconfigurations > ENSEMBLES
            && total.old_reads > 0
            && !total.scenarios.contains(&0)
            && !total.recoveries.contains(&0),
        "the runs have too little coverage: {total}"
    );
}

/// Seeds of clusters of brokers that every run of the tests tries, of about 40 simulated seconds each.
const CLUSTERS: u64 = 200;

#[test]
fn clusters_of_brokers_keep_what_they_promise_to_producers_and_consumers() {
    let total = run_seeds("brokers", CLUSTERS, brokers::run, brokers::run_many);
    assert!(
        total.repeated > 0
            && total.consumed > total.produced
            && total.compacted > CLUSTERS
            && total.commits > 0
            && total.assignments > CLUSTERS
            && total.inherited > CLUSTERS
            && total.settings > CLUSTERS
            && total.leaders > 2 * CLUSTERS
            && total.snapshots > 0
            && total.disks_lost > 0,
        "the runs have too little coverage: {total}"
    );
}

/// Seeds of databases that every run of the tests tries, of 22 simulated seconds each.
const GROUPS: u64 = 200;

#[test]
fn databases_execute_one_order_of_requests_whatever_happens_to_them() {
    let total = run_seeds("databases", GROUPS, databases::run, databases::run_many);
    assert!(
        total.acknowledged > 100 * GROUPS
            && total.repeated > 0
            && total.kills > GROUPS
            && total.crashes > GROUPS
            && total.lost > 0
            && total.divergences > GROUPS
            && total.deleted > 0,
        "the runs have too little coverage: {total}"
    );
}

#[test]
fn every_seed_that_has_ever_failed_passes() {
    let lines = include_str!("../failed-seeds").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [kind, seed, _found] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("not a kind, a seed and what it found: {line}")
        };
        let seed = seed.parse().unwrap_or_else(|_| panic!("invalid seed: {line}"));
        let failure = match kind {
            "kvd" => quorumkv_simulator::run(seed, &Reduction::default(), Trace::Off).err(),
            "keepers" => keepers::run(seed, false).err(),
            "brokers" => brokers::run(seed, false).err(),
            "databases" => databases::run(seed, false).err(),
            _ => panic!("unknown kind: {line}"),
        };
        if let Some(failure) = failure {
            panic!("{failure}\nThe seed has failed before: {line}");
        }
    }
}

/// Only builds with debug assertions have the deliberate bugs.
#[cfg(debug_assertions)]
mod deliberate_bugs {
    use std::fs;
    use std::process::{self, Command};

    /// The exit status and the output of `sim mutants --check`.
    fn check(witnesses: &str, names: &[&str]) -> (Option<i32>, String) {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
        sim.args(["mutants", "--check", "--witnesses", witnesses]).args(names);
        let output = sim.output().expect("sim starts");
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    #[test]
    fn each_is_found_by_its_witness() {
        let (status, output) = check(concat!(env!("CARGO_MANIFEST_DIR"), "/witnesses"), &[]);
        assert_eq!(status, Some(0), "{output}");
    }

    #[test]
    fn unknown_missing_and_outdated_witnesses_fail_the_check() {
        let path = format!("{}/witnesses-{}", env!("CARGO_TARGET_TMPDIR"), process::id());
        // An even seed has no watches.
        let witnesses = "idle-watch-stalls 0\nnonsense 1\n";
        fs::write(&path, witnesses).expect("the directory exists");
        let (status, output) = check(&path, &["log-not-synced", "idle-watch-stalls"]);
        let afterwards = fs::read_to_string(&path).expect("the file exists");
        fs::remove_file(&path).expect("the file exists");
        let problems = [
            "nonsense: no simulated mutant has this name",
            "log-not-synced: no witness is recorded",
            "idle-watch-stalls: seed 0 no longer finds it",
        ];
        assert!(output.starts_with(&problems.join("\n")), "{output}");
        assert_eq!((status, afterwards.as_str()), (Some(10), witnesses));
    }
}
