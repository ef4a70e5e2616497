//! Each wrong rule has a counterexample that clients can see, and the model finds it.

use std::io::Write;

use quorumkv_model::checker::{Verdict, explore};
use quorumkv_model::config::{Bug, Config, Reads, Start};
use quorumkv_model::properties::Violation;

/// More states than any of these explorations needs.
const MAX_STATES: usize = 10_000_000;

/// Explores until a property is violated, and prints the number of steps; `what` is the client-visible
/// violation.
fn fails(name: &str, config: Config, what: &[Violation]) {
    let outcome = explore(config, MAX_STATES, |_| ()).expect("a model of this size");
    let Verdict::Violated(counterexample) = &outcome.verdict else {
        panic!("{name} is wrong, and nothing shows it within {config}")
    };
    let (length, violation) = (counterexample.steps.len(), counterexample.violation);
    let line = format!("model: {name}: counterexample of {length} steps ({config}): {violation}\n");
    std::io::stdout().write_all(line.as_bytes()).expect("print the counterexample");
    assert!(what.contains(&violation), "{name}: another property was expected to fail:\n{counterexample}");
    assert!(violation.is_visible(), "{name}: clients see nothing of that:\n{counterexample}");
}

fn read_rule(bug: Bug, config: Config) {
    let what = [Violation::StaleRead, Violation::ReadLost];
    fails(&format!("{bug:?}"), Config { bug: Some(bug), ..config }, &what);
}

fn write_rule(bug: Bug, config: Config) {
    let what = [Violation::CommitsDiffer, Violation::AcknowledgedLost];
    fails(&format!("{bug:?}"), Config { bug: Some(bug), reads: Reads::None, ..config }, &what);
}

/// Figure 8 of Raft's paper: three epochs compete after the first.
const FIGURE_8: Config = Config { start: Start::Established, crashes: false, ..Config::new(3, 4, 1) };

/// One test for each bug, which `$check` finds in this model.
macro_rules! bugs {
    ($check:ident; $($(#[$comment:meta])* $test:ident: $bug:ident in $config:expr,)+) => {$(
        $(#[$comment])*
        #[test]
        #[ignore = "it concerns only the model: scripts/test model"]
        fn $test() {
            $check(Bug::$bug, $config);
        }
    )+};
}

mod reads {
    use super::*;

    bugs! {
        read_rule;
        /// Rule (a) of `docs/design/reads.md`.
        values_and_versions_without_the_epoch: ReadIgnoresEpochs in FIGURE_8,
        /// Rule (c).
        the_highest_version_among_present_values: ReadPrefersPresent in Config::new(3, 1, 2),
        /// Rule (d).
        agreement_of_unsettled_logs: ReadCountsUnsettled in FIGURE_8,
        /// Not found by the simulator in 30,000 runs.
        settled_logs_of_other_epochs: ReadCountsOtherEpochs in FIGURE_8,
        the_longest_log_decides: ReadLongestDecides in Config { crashes: false, ..Config::new(3, 4, 1) },
        a_version_in_the_place_of_an_index: ReadComparesVersion in Config { start: Start::Established, crashes: false, ..Config::new(3, 2, 1) },
        entries_that_are_not_durable: ReadShowsUnsynced in Config::new(3, 2, 1),
    }

    /// Rule (b).
    #[test]
    #[ignore = "it concerns only the model: scripts/test model"]
    fn fewer_answers_than_votes() {
        let config = Config { read_quorum: 2, ..Config::new(4, 1, 1) };
        fails("Nr < Nw", config, &[Violation::StaleRead, Violation::ReadLost]);
    }
}

mod writes {
    use super::*;

    bugs! {
        write_rule;
        a_promise_that_a_crash_forgets: PromiseNotDurable in Config::new(3, 2, 2),
        a_promise_that_omits_what_is_not_synced: PromiseOmitsUnsynced in Config::new(3, 2, 2),
        votes_for_what_is_not_synced: VoteBeforeSync in Config::new(3, 2, 2),
        the_leaders_own_log_before_it_is_synced: LeaderCountsUnsynced in Config::new(3, 2, 2),
        an_entry_of_an_earlier_epoch_committed_by_counting: CommitOldEpoch in FIGURE_8,
        the_longest_log_is_the_best: BestLogLongest in Config::new(3, 3, 2),
        a_new_leader_continues_from_its_own_log: BestLogOwn in Config::new(3, 2, 2),
        entries_of_a_lower_epoch_than_promised: AcceptBelowPromise in Config::new(3, 2, 2),
        entries_that_differ_stay: NoTruncation in Config::new(3, 3, 2),
        the_entry_before_is_not_compared: NoPreviousCheck in Config::new(3, 3, 2),
        a_commit_beyond_what_matches: CommitUnmatched in Config::new(3, 2, 2),
    }

    #[test]
    #[ignore = "it concerns only the model: scripts/test model"]
    fn two_nodes_with_one_epoch() {
        let config = Config { bug: Some(Bug::SharedEpoch), reads: Reads::None, ..Config::new(3, 2, 1) };
        fails("SharedEpoch", config, &[Violation::TwoLeaders]);
    }

    #[test]
    #[ignore = "it concerns only the model: scripts/test model"]
    fn half_of_the_nodes_for_a_quorum() {
        let config = Config { write_quorum: 2, reads: Reads::None, ..Config::new(4, 2, 1) };
        fails("Nw = N / 2", config, &[Violation::CommitsDiffer, Violation::AcknowledgedLost]);
    }
}
