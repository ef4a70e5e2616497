//! Runs a fixed set of seeds, and checks that a seed determines its run.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use quorumkv_simulator::{Reduction, Summary, Trace, brokers, databases, keepers};

/// Seeds that every run of the tests tries, of about 25 simulated seconds each: 4,000 times 30 seconds.
const SEEDS: u64 = 4_950;

/// Without determinism, no failure could be reproduced.
fn assert_deterministic() {
    for seed in 0..10 {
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
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= SEEDS {
                        return;
                    }
                    let ended = quorumkv_simulator::run(seed, &Reduction::default(), Trace::Off);
                    let summary = ended.unwrap_or_else(|_| {
                        next.store(SEEDS, Ordering::Relaxed);
                        let failure = quorumkv_simulator::shrink(seed).failure;
                        panic!("{failure}\nTo see what happened: just sim {seed}")
                    });
                    total.lock().expect("no run panics").add(&summary);
                }
            });
        }
    });
    let total = total.into_inner().expect("no run panics");
    println!("{SEEDS} seeds, {:.4} simulated years: {total}", total.years());
    total.assert_covers_everything();
}

/// Seeds of ensembles of keepers that every run of the tests tries, of about 40 simulated seconds each.
const ENSEMBLES: u64 = 200;

#[test]
fn ensembles_of_keepers_keep_what_they_promise_to_their_clients() {
    for seed in 0..10 {
        let run = || keepers::run(seed, false).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run(), "seed {seed} gave two different runs");
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let total = keepers::run_many(0..ENSEMBLES, cores).unwrap_or_else(|failure| {
        panic!("{failure}\nTo see what happened: just sim --keepers {}", failure.seed)
    });
    println!("{ENSEMBLES} ensembles: {total}");
    assert!(
        total.locks > 0
            && total.expired > 0
            && total.snapshots > 0
            && total.leaders > 2 * ENSEMBLES
            && total.disks_lost > 0
            && total.reconfigurations > ENSEMBLES
            && total.old_reads > 0
            && !total.scenarios.contains(&0),
        "the runs no longer show what they are for: {total}"
    );
}

/// Seeds of clusters of brokers that every run of the tests tries, of as much simulated time.
const CLUSTERS: u64 = 200;

#[test]
fn clusters_of_brokers_keep_what_they_promise_to_producers_and_consumers() {
    for seed in 0..5 {
        let run = || brokers::run(seed, false).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run(), "seed {seed} gave two different runs");
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let total = brokers::run_many(0..CLUSTERS, cores).unwrap_or_else(|failure| {
        panic!("{failure}\nTo see what happened: just sim --brokers {}", failure.seed)
    });
    println!("{CLUSTERS} clusters: {total}");
    assert!(
        total.repeated > 0
            && total.consumed > total.produced
            && total.commits > 0
            && total.assignments > CLUSTERS
            && total.inherited > CLUSTERS
            && total.settings > CLUSTERS
            && total.leaders > 2 * CLUSTERS
            && total.snapshots > 0
            && total.disks_lost > 0,
        "the runs no longer show what they are for: {total}"
    );
}

/// Seeds of databases that every run of the tests tries, of 22 simulated seconds each.
const GROUPS: u64 = 200;

#[test]
fn databases_execute_one_order_of_requests_whatever_happens_to_them() {
    for seed in 0..5 {
        let run = || databases::run(seed, false).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run(), run(), "seed {seed} gave two different runs");
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let total = databases::run_many(0..GROUPS, cores).unwrap_or_else(|failure| {
        panic!("{failure}\nTo see what happened: just sim --databases {}", failure.seed)
    });
    println!("{GROUPS} groups of databases: {total}");
    assert!(
        total.acknowledged > 100 * GROUPS
            && total.repeated > 0
            && total.kills > GROUPS
            && total.crashes > GROUPS
            && total.lost > 0
            && total.divergences > GROUPS
            && total.deleted > 0,
        "the runs no longer show what they are for: {total}"
    );
}
