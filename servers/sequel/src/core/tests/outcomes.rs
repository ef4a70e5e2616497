//! Tests of the rule that a write commits only with its recorded outcome.

use super::*;

/// The positions of a proposal.
fn proposed(outputs: &[Output]) -> Vec<u64> {
    let records = outputs.iter().flat_map(|output| match output {
        Output::Propose(records) => &records[..],
        _ => &[],
    });
    records.map(|(position, _)| *position).collect()
}

/// A server that has executed a write of its client at position 1, and proposed its outcome.
fn proposing() -> Core {
    let mut core = serving();
    core.handle(0, Input::Order(1, write("UPDATE t")));
    core.handle(0, Input::Appended { batch: 2, number: 1 });
    let outputs = done(&mut core, vec![executed("UPDATE 1")]);
    assert_eq!((proposed(&outputs), steps(&outputs)), (vec![1], String::new()));
    core
}

fn record(outcome: &str) -> Input {
    Input::Proposed(vec![(1, vec![outcome.to_owned()])])
}

#[test]
fn a_client_is_told_only_the_recorded_outcome() {
    let mut core = proposing();
    assert_eq!(steps(&core.handle(0, record("UPDATE 1"))), "commit");
    assert_eq!(answers(done(&mut core, Vec::new())), [(1, Answer::Reply(reply("UPDATE 1")))]);

    let mut core = proposing();
    let outputs = core.handle(0, record("ERROR 22P02"));
    assert_eq!(steps(&outputs), "rollback");
    assert_eq!((answers(outputs), core.is_serving(), core.diverged()), (Vec::new(), false, Some(1)));
    let named = "(UPDATE t) has the outcome \"UPDATE 1\" here, and \"ERROR 22P02\" is recorded";
    assert!(core.trouble().is_some_and(|text| text.contains(named)), "{:?}", core.trouble());
}

#[test]
fn a_proposal_is_repeated_in_the_next_session() {
    let mut core = proposing();
    core.handle(0, Input::LogLost);
    assert_eq!(proposed(&core.handle(0, Input::LogConnected)), [1]);
}

#[test]
fn without_zookeeper_locks_are_released_and_reads_are_served() {
    let mut core = proposing();
    core.handle(0, Input::LogLost);
    let outputs: Vec<_> = (1..=5).flat_map(|second| core.handle(second * 1_000_000, Input::Tick)).collect();
    assert_eq!(steps(&outputs), "rollback");
    done(&mut core, Vec::new());
    let outputs: Vec<_> = (1..60).flat_map(|second| core.handle(second * 1_000_000, Input::Tick)).collect();
    assert_eq!((steps(&outputs), core.is_serving()), (String::new(), true));
}

#[test]
fn a_server_waits_for_the_sender_and_an_outvoted_one_never_decides() {
    for (outvoted, expected) in [(false, vec![1]), (true, Vec::new())] {
        let mut core = serving();
        core.handle(0, Input::Outvoted(outvoted));
        core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) });
        assert!(proposed(&done(&mut core, vec![executed("a")])).is_empty());
        assert!(proposed(&core.handle(1_000_000, Input::Tick)).is_empty());
        assert_eq!(proposed(&core.handle(2_000_000, Input::Tick)), expected);
    }
}

#[test]
#[should_panic = "a dead sender is awaited"]
fn the_deliberate_bug_in_timeouts_is_found() {
    switch_for_this_thread(Some(Mutant::DeadSendersAwaitedInTurn));
    dead_senders_share_one_timeout_and_a_later_sender_is_awaited();
}

#[test]
fn dead_senders_share_one_timeout_and_a_later_sender_is_awaited() {
    let mut core = serving();
    let found = |number, sender| Input::Found { number, data: batch(sender, 1, vec![write("a")]) };
    // Senders 8 and 9 share a transaction, and 10 is queued behind it.
    core.handle(0, found(2, 9));
    core.handle(0, found(1, 8));
    core.handle(0, found(3, 10));
    done(&mut core, vec![executed("a"), executed("a")]);
    core.handle(1_000_000, Input::Tick);
    assert_eq!(proposed(&core.handle(2_000_000, Input::Tick)), [1, 2]);

    let mut commit_and_execute_next = |positions: &[u64], next| {
        core.handle(0, Input::Proposed(positions.iter().map(|at| (*at, vec!["a".to_owned()])).collect()));
        done(&mut core, Vec::new());
        core.handle(0, next);
        proposed(&done(&mut core, vec![executed("a")]))
    };
    assert_eq!(commit_and_execute_next(&[1, 2], Input::Tick), [3], "a dead sender is awaited");
    let second_of_nine = Input::Found { number: 4, data: batch(9, 2, vec![write("a")]) };
    assert_eq!(commit_and_execute_next(&[3], second_of_nine), [4]);
    assert_eq!(commit_and_execute_next(&[4], found(5, 11)), [0; 0]);
}

#[test]
fn a_server_stops_exactly_at_the_write_that_diverges_and_continues_after_a_repair() {
    let mut core = serving();
    core.handle(0, Input::Found { number: 2, data: batch(8, 2, vec![write("b")]) });
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) });
    recorded(&mut core, 2, &["DELETE 1"]);
    let outputs = done(&mut core, vec![executed("a"), executed("DELETE 0")]);
    assert_eq!((steps(&outputs).as_str(), proposed(&outputs)), ("rollback", Vec::new()));
    assert_eq!(steps(&done(&mut core, Vec::new())), "begin, a, finish 1-2 with 0 names");
    assert_eq!(steps(&committed(&mut core, 1, &["a"])), "begin, b, finish 2-3 with 0 names");
    assert_eq!(steps(&done(&mut core, vec![executed("DELETE 0")])), "rollback");
    assert_eq!((core.position(), core.diverged(), core.is_serving()), (2, Some(2), false));
    done(&mut core, Vec::new());
    core.handle(1_000_000, Input::Tick);
    committed(&mut core, 2, &["DELETE 1"]);
    assert_eq!((core.position(), core.diverged(), core.trouble()), (3, None, None));
}

#[test]
fn earlier_batches_are_recorded_before_a_ballot_since_the_voters_wait_for_them() {
    let consults = |outputs: &[Output]| outputs.iter().any(|output| matches!(output, Output::Consult(_)));
    let mut core = serving();
    core.handle(0, Input::Found { number: 2, data: batch(8, 2, vec![write("typo")]) });
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) });
    let outcome = Outcome { steps: 2, results: vec![executed("a")], failure: Some(error("42P01")) };
    let outputs = core.handle(0, Input::Ran(outcome));
    assert_eq!((steps(&outputs).as_str(), consults(&outputs)), ("rollback", false));
    assert_eq!(steps(&done(&mut core, Vec::new())), "begin, a, finish 1-2 with 0 names");
    assert_eq!(steps(&committed(&mut core, 1, &["a"])), "begin, typo, finish 2-3 with 0 names");
    assert!(consults(&fails(&mut core, 1, error("42P01"))));
}

#[test]
fn a_record_that_is_refused_or_does_not_come_is_reported_and_proposed_again() {
    for expected in ["quota exceeded", "not recorded in ZooKeeper within 5 s"] {
        let mut core = proposing();
        let outputs = if expected.starts_with("quota") {
            core.handle(0, Input::ProposalRefused(expected.to_owned()))
        } else {
            let outputs = (1..=5).flat_map(|second| core.handle(second * 1_000_000, Input::Tick)).collect();
            core.handle(0, Input::Proposed(Vec::new()));
            outputs
        };
        assert_eq!(steps(&outputs), "rollback");
        assert!(core.trouble().is_some_and(|text| text.ends_with(expected)), "{:?}", core.trouble());
        done(&mut core, Vec::new());
        core.handle(1_000_000, Input::Tick);
        assert_eq!(proposed(&done(&mut core, vec![executed("UPDATE 1")])), [1]);
        assert_eq!(steps(&core.handle(0, record("UPDATE 1"))), "commit");
        done(&mut core, Vec::new());
        assert_eq!(core.trouble(), None);
    }
}

#[test]
fn the_read_of_a_record_that_never_comes_is_cancelled() {
    let mut core = serving();
    for number in [2, 1] {
        core.handle(0, Input::Found { number, data: batch(8, 1, vec![write("a")]) });
    }
    let outputs = committed(&mut core, 1, &["a"]);
    assert!(outputs.iter().any(|output| matches!(output, Output::CancelRecordReads(3))), "{outputs:?}");
}
