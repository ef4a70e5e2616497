//! Runs a fixed set of seeds, and checks that a seed determines its run.

use std::process::Command;

use quorumkv_simulator::{
    Failure, Simulation, Summary, Total, Trace, WITH_USERS, brokers, databases, keepers,
};

/// Most of the time goes into small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Seeds that every run of the tests tries, of about 25 simulated seconds each: 4,000 times 30 seconds.
const SEEDS: u64 = 4_950;

/// Seeds with users that it tries after those.
const SEEDS_WITH_USERS: u64 = 200;

fn fail<S: Simulation>(failure: &Failure) -> ! {
    panic!("{failure}\n{}", S::advice(failure.seed))
}

/// Without determinism, no failure could be reproduced.
fn assert_deterministic<S: Simulation>(seed: u64) {
    let run = || {
        let summary = S::run(seed, Trace::Hash).unwrap_or_else(|failure| fail::<S>(&failure));
        (summary.fingerprint(), summary.to_string())
    };
    assert_eq!(run(), run(), "seed {seed} gave two different runs");
}

/// Checks that a seed determines its run, and then runs these seeds.
fn run_seeds<S: Simulation>(seeds: impl Iterator<Item = u64> + Send) -> S {
    (0..10).for_each(assert_deterministic::<S>);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let total = Total::<S>::of(seeds, Trace::Off, cores, |total| total.failures.is_empty());
    if let Some(failure) = total.failures.first() {
        fail::<S>(failure);
    }
    println!("{total}\n{}", total.summary);
    total.summary
}

#[test]
fn clusters_survive_chaos_and_agree_after_it() {
    assert_deterministic::<Summary>(WITH_USERS);
    run_seeds::<Summary>((0..SEEDS).chain(WITH_USERS..WITH_USERS + SEEDS_WITH_USERS))
        .assert_covers_everything();
}

#[test]
fn years_end_with_the_seed_that_completes_them() {
    // These are 63 s, and a run of databases has 28.
    let arguments = ["--databases", "--years", "0.000002", "--jobs", "1", "--json"];
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output().expect("sim starts");
    let totals = String::from_utf8_lossy(&output.stdout);
    assert!(totals.starts_with(r#"{"passed":3,"simulated_seconds":84,"#), "{output:?}");
}

/// Seeds of ensembles of keepers that every run of the tests tries, of about 55 simulated seconds each.
const ENSEMBLES: u64 = 200;

#[test]
fn ensembles_of_keepers_keep_what_they_promise_to_their_clients() {
    let total = run_seeds::<keepers::Summary>(0..ENSEMBLES);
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

/// Seeds of clusters of brokers that every run of the tests tries, of about 42 simulated seconds each.
const CLUSTERS: u64 = 200;

#[test]
fn clusters_of_brokers_keep_what_they_promise_to_producers_and_consumers() {
    let total = run_seeds::<brokers::Summary>(0..CLUSTERS);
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
            && total.disks_lost > 0
            && !total.disasters.contains(&0),
        "the runs have too little coverage: {total}"
    );
}

/// Seeds of databases that every run of the tests tries, of 28 simulated seconds each.
const GROUPS: u64 = 200;

#[test]
fn databases_execute_one_order_of_requests_whatever_happens_to_them() {
    let total = run_seeds::<databases::Summary>(0..GROUPS);
    assert!(
        total.acknowledged > 100 * GROUPS
            && total.repeated > 0
            && total.kills > GROUPS
            && total.holder_kills > GROUPS / 2
            && total.cancelled > GROUPS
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
            "kvd" => Summary::run(seed, Trace::Off).err(),
            "keepers" => keepers::Summary::run(seed, Trace::Off).err(),
            "brokers" => brokers::Summary::run(seed, Trace::Off).err(),
            "databases" => databases::Summary::run(seed, Trace::Off).err(),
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
