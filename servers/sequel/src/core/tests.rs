mod outages;
mod outcomes;
mod replay;

use std::sync::Arc;

use quorumkv_mutants::{Mutant, switch_for_this_thread};

use super::*;
use crate::core::request::{Batch, Work};
use crate::sql::Statement;

/// The sender id of the server under test.
const ME: u64 = 7;

/// A server whose log and database begin at this position. Its barrier is in flight.
fn server(position: u64) -> Core {
    let mut core = Core::new(ME);
    assert!(matches!(core.handle(0, Input::LogConnected)[..], [Output::Open]));
    let outputs = core.handle(0, Input::Opened(Progress { position, ..Progress::default() }));
    assert_eq!(created(&outputs), [1], "its own request ends the replay");
    if position > 0 {
        // It is unknown how much of the database is durable.
        assert_eq!(steps(&outputs), format!("begin, finish {position}-{position} with 0 names, commit"));
        done(&mut core, Vec::new());
        assert_eq!(core.durable(), position);
    }
    core
}

/// A server that serves clients. The next znode has the number 1.
fn serving() -> Core {
    let mut core = server(0);
    assert!(has_served(&core.handle(0, Input::Appended { batch: 1, number: 0 })));
    done(&mut core, Vec::new());
    core
}

fn has_served(outputs: &[Output]) -> bool {
    outputs.iter().any(|output| matches!(output, Output::Serve(true)))
}

fn write(sql: &str) -> Request {
    let statement = Statement { sql: sql.to_owned(), ..Statement::default() };
    Request { work: Work::Statements(vec![statement]), ..Request::default() }
}

fn batch(sender: u64, number: u64, requests: Vec<Request>) -> Vec<u8> {
    Batch { sender, number, time: 5, seed: 0, requests: requests.into_iter().map(Arc::new).collect() }
        .encode()
}

fn reply(text: &'static str) -> Reply {
    completed(&[text])
}

/// The reply to statements with these command tags.
pub(super) fn completed(tags: &[&str]) -> Reply {
    let frame = |tag: &&str| {
        let mut out = bytes::BytesMut::new();
        crate::wire::command_complete(&mut out, tag);
        out.freeze()
    };
    Reply { failed: false, frames: tags.iter().map(frame).collect() }
}

/// The database has done all steps.
fn done(core: &mut Core, results: Vec<Done>) -> Vec<Output> {
    core.handle(0, Input::Ran(Outcome { steps: 0, results, failure: None }))
}

fn executed(text: &'static str) -> Done {
    Done::Executed(reply(text))
}

fn recorded(core: &mut Core, position: u64, outcomes: &[&str]) -> Vec<Output> {
    core.handle(0, Input::Recorded(position, outcomes.iter().map(ToString::to_string).collect()))
}

/// The database executes writes with these tags, which are the recorded ones, and commits.
fn committed(core: &mut Core, position: u64, tags: &[&'static str]) -> Vec<Output> {
    recorded(core, position, tags);
    assert_eq!(steps(&done(core, tags.iter().copied().map(executed).collect())), "commit");
    done(core, Vec::new())
}

fn fails(core: &mut Core, steps: usize, failure: Failure) -> Vec<Output> {
    core.handle(0, Input::Ran(Outcome { steps, results: Vec::new(), failure: Some(failure) }))
}

fn error(code: &str) -> Failure {
    Failure::Error { code: code.to_owned(), message: "no".to_owned(), reply: reply("no") }
}

/// The names of the submitted steps.
fn steps(outputs: &[Output]) -> String {
    let steps = outputs.iter().find_map(|output| match output {
        Output::Run(steps) => Some(steps),
        _ => None,
    });
    let name = |step: &Step| match step {
        Step::Begin { savepoints, .. } => if *savepoints { "begin with care" } else { "begin" }.to_owned(),
        Step::Recall { name, .. } => format!("recall {name}"),
        Step::Execute { request, .. } => match &request.work {
            Work::Statements(statements) => statements[0].sql.clone(),
            work => format!("{work:?}"),
        },
        Step::KeepDraws => "keep draws".to_owned(),
        Step::Collect { .. } => "collect".to_owned(),
        Step::Undo => "undo".to_owned(),
        Step::Finish { previous, progress, named } => {
            format!("finish {previous}-{} with {} names", progress.position, named.len())
        }
        Step::Commit => "commit".to_owned(),
        Step::Rollback => "rollback".to_owned(),
    };
    steps.map(|steps| steps.iter().map(name).collect::<Vec<_>>().join(", ")).unwrap_or_default()
}

/// The batches that are created.
fn created(outputs: &[Output]) -> Vec<u64> {
    let batch = |output: &Output| match output {
        Output::Append { batch, .. } => Some(*batch),
        _ => None,
    };
    outputs.iter().filter_map(batch).collect()
}

fn answers(outputs: Vec<Output>) -> Vec<(Ticket, Answer)> {
    let answer = |output| match output {
        Output::Answer(ticket, answer) => Some((ticket, answer)),
        _ => None,
    };
    outputs.into_iter().filter_map(answer).collect()
}

#[test]
fn a_turn_that_is_withdrawn_during_its_append_is_aborted_before_it_is_reached() {
    let turn = || Request { work: Work::Turn("ann".to_owned()), ..Request::default() };
    let mut core = serving();
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![turn()]) });
    assert_eq!(created(&core.handle(0, Input::Order(1, turn()))), [2]);
    core.handle(0, Input::Withdraw(1));
    let outputs = core.handle(0, Input::Appended { batch: 2, number: 2 });
    let aborts = |output: &Output| {
        matches!(output, Output::Decide { position: 2, decision: turn::Decision::Abort, .. })
    };
    assert!(outputs.iter().any(aborts), "{outputs:?}");
}

#[test]
fn a_request_is_appended_and_answered_after_the_commit() {
    let mut core = serving();
    assert_eq!(created(&core.handle(0, Input::Order(1, write("a")))), [2]);
    let outputs = core.handle(0, Input::Appended { batch: 2, number: 1 });
    assert_eq!(steps(&outputs), "begin, a, finish 1-2 with 0 names");
    let outputs = committed(&mut core, 1, &["1 row"]);
    assert_eq!(answers(outputs), [(1, Answer::Reply(reply("1 row")))]);
    assert_eq!(core.position(), 2);
}

#[test]
fn clients_wait_until_what_was_ordered_before_is_executed() {
    let mut core = server(0);
    assert!(!has_served(&core.handle(0, Input::Appended { batch: 1, number: 1 })));
    let data = batch(8, 1, vec![write("a")]);
    assert!(!has_served(&core.handle(0, Input::Found { number: 0, data })));
    assert!(!core.is_serving());
    assert!(has_served(&committed(&mut core, 0, &[""])));
    assert!(core.is_serving());
}

#[test]
fn positions_continue_when_znode_numbers_wrap() {
    let mut core = server((1 << 31) - 1);
    assert!(has_served(&core.handle(0, Input::Appended { batch: 1, number: i32::MAX })));
    core.handle(0, Input::Found { number: i32::MIN, data: batch(8, 1, vec![Request::barrier()]) });
    assert_eq!(core.position(), (1 << 31) + 1);
}

#[test]
fn a_request_error_is_a_result_and_a_server_fault_is_not() {
    let mut core = serving();
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![write("a"), write("b")]) });
    // Without savepoints, the whole transaction is re-executed.
    assert_eq!(steps(&fails(&mut core, 1, error("23505"))), "rollback");
    let again = "a, b, finish 1-2 with 0 names";
    assert_eq!(steps(&done(&mut core, Vec::new())), format!("begin with care, {again}"));
    assert_eq!(steps(&fails(&mut core, 1, error("23505"))), "undo, b, finish 1-2 with 0 names");
    assert_eq!(steps(&fails(&mut core, 1, error("53100"))), "rollback");
    assert_eq!(core.trouble().as_deref(), Some("stuck at position 1: no (53100)"));
    assert_eq!(steps(&done(&mut core, Vec::new())), "", "there is a pause first");
    let outputs = core.handle(900_000, Input::Tick);
    assert_eq!(steps(&outputs), format!("begin with care, {again}"));
    committed(&mut core, 1, &["", ""]);
    assert_eq!(core.trouble(), None);
}

#[test]
fn names_are_looked_up_together_and_stored_with_their_results() {
    let named = |name: &str, sql| Request { name: Some(name.to_owned()), ..write(sql) };
    let mut core = serving();
    let requests = vec![named("x", "a"), write("b"), named("y", "c"), named("y", "c again")];
    let outputs = core.handle(0, Input::Found { number: 1, data: batch(8, 1, requests) });
    assert_eq!(steps(&outputs), "begin, recall x, recall y, recall y");
    let known = [Some(reply("known")), None, None].map(Done::Recalled);
    assert_eq!(steps(&done(&mut core, known.into())), "b, c");
    let outputs = done(&mut core, vec![executed(""), executed("")]);
    assert_eq!(steps(&outputs), "finish 1-2 with 1 names");
}

#[test]
fn requests_that_arrive_during_an_append_share_the_next_batch() {
    let mut core = serving();
    assert_eq!(created(&core.handle(0, Input::Order(1, write("a")))), [2]);
    for ticket in 2..5 {
        assert!(created(&core.handle(0, Input::Order(ticket, write("b")))).is_empty());
    }
    core.handle(0, Input::LogLost);
    assert_eq!(created(&core.handle(0, Input::LogConnected)), [2], "its answer was lost");
    assert_eq!(created(&core.handle(0, Input::Appended { batch: 2, number: 1 })), [3]);
    committed(&mut core, 1, &["a"]);
    // The first attempt was not lost.
    core.handle(0, Input::Found { number: 2, data: batch(ME, 2, vec![write("a")]) });
    let outputs = core.handle(0, Input::Appended { batch: 3, number: 3 });
    assert_eq!(steps(&outputs), "begin, b, b, b, finish 2-4 with 0 names");
}

#[test]
fn a_refused_batch_is_followed_by_an_empty_one_with_its_number() {
    let mut core = serving();
    core.handle(0, Input::Order(1, write("a")));
    core.handle(0, Input::Order(2, write("b")));
    let outputs = core.handle(0, Input::AppendRefused { batch: 2, reason: "no".to_owned() });
    let reason = "ZooKeeper rejected it: no".to_owned();
    assert_eq!(answers(outputs), [(1, Answer::NotOrdered(reason))]);
    assert_eq!(created(&core.handle(0, Input::Tick)), [2]);
    assert_eq!(created(&core.handle(0, Input::Appended { batch: 2, number: 1 })), [3]);
}

#[test]
fn a_database_that_lost_commits_catches_up_before_clients_are_served() {
    let mut core = serving();
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) });
    committed(&mut core, 1, &[""]);
    let outputs = fails(&mut core, 0, Failure::Lost("it is gone".to_owned()));
    assert!(matches!(outputs[..], [Output::Open, Output::Serve(false)]), "{outputs:?}");
    let outputs = core.handle(0, Input::Opened(Progress::default()));
    assert!(outputs.iter().any(|output| matches!(output, Output::Read(0))), "{outputs:?}");
    assert_eq!(core.position(), 0);
    assert!(!core.is_serving());
}

#[test]
fn sequences_are_restored_until_sessions_from_before_the_opening_are_fenced_off() {
    let restores = |outputs: &[Output]| {
        outputs.iter().find_map(|output| match output {
            Output::Run(steps) => Some(matches!(steps.first(), Some(Step::Begin { restore: true, .. }))),
            _ => None,
        })
    };
    let mut core = Core::new(ME);
    core.handle(0, Input::LogConnected);
    core.handle(0, Input::Opened(Progress { position: 1, time: 3, ..Progress::default() }));
    done(&mut core, Vec::new());
    // An earlier process may have granted a turn that follows this barrier.
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![Request::barrier()]) });
    let outputs = core.handle(1_000_000, Input::Tick);
    assert_eq!(steps(&outputs), "begin, finish 1-2 with 0 names, commit");
    assert_eq!(restores(&outputs), Some(true));
    done(&mut core, Vec::new());
    let outputs = core.handle(0, Input::Found { number: 2, data: batch(8, 2, vec![write("a")]) });
    assert_eq!(restores(&outputs), Some(true));
    committed(&mut core, 2, &["a"]);
    let outputs = core.handle(0, Input::Found { number: 3, data: batch(8, 3, vec![write("b")]) });
    assert_eq!(restores(&outputs), Some(false), "the time has advanced");
}

#[test]
fn an_in_doubt_commit_is_resolved_on_reconnect() {
    let cases = [(2, Some(Answer::Reply(reply("a")))), (3, Some(Answer::ResultLost)), (1, None)];
    for (position, expected) in cases {
        let mut core = serving();
        core.handle(0, Input::Order(1, write("a")));
        core.handle(0, Input::Appended { batch: 2, number: 1 });
        recorded(&mut core, 1, &["a"]);
        assert_eq!(steps(&done(&mut core, vec![executed("a")])), "commit");
        fails(&mut core, 0, Failure::Lost("it is gone".to_owned()));
        // Each position so far is a batch of this server.
        let senders = BTreeMap::from([(ME, position)]);
        let outputs = core.handle(0, Input::Opened(Progress { position, time: 5, senders }));
        assert_eq!(answers(outputs), expected.map(|answer| (1, answer)).into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn a_log_that_is_older_than_the_database_stops_the_server() {
    let mut core = server(50);
    let outputs = core.handle(0, Input::Appended { batch: 1, number: 3 });
    assert!(matches!(&outputs[..], [Output::Stop(reason)] if reason.contains("older")), "{outputs:?}");
}

#[test]
fn a_foreign_znode_is_skipped_and_a_deleted_request_is_not() {
    for foreign in [true, false] {
        let mut core = serving();
        core.handle(0, Input::Found { number: 2, data: batch(8, 1, vec![Request::barrier()]) });
        let outputs = core.handle(1_000_000, Input::Tick);
        assert!(outputs.iter().any(|output| matches!(output, Output::Explain(1))), "{outputs:?}");
        core.handle(1_000_000, Input::Explained { number: 1, foreign });
        assert_eq!((core.position(), core.is_serving()), if foreign { (3, true) } else { (1, false) });
        assert_eq!(core.trouble().is_some(), !foreign);
    }
}

#[test]
fn a_removed_batch_is_refused_even_if_a_transaction_passes_it() {
    let earlier = || Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) };
    let hold = Hold { position: 2, id: 1 };
    let mut core = serving();
    core.handle(0, Input::Hold(Some(hold)));
    core.handle(0, earlier());
    committed(&mut core, 1, &["a"]);
    core.handle(0, Input::Order(1, write("endless")));
    core.handle(0, Input::Appended { batch: 2, number: 2 });
    assert_eq!(core.held(), Some(hold));
    core.handle(0, Input::Hold(None));
    // The database has lost its last commit.
    core.handle(0, Input::Opened(Progress { position: 1, time: 0, senders: BTreeMap::from([(ME, 1)]) }));
    done(&mut core, Vec::new());
    core.handle(0, Input::Found { number: 2, data: Vec::new() });
    let outputs = core.handle(0, earlier());
    assert_eq!(steps(&outputs), "begin, a, finish 1-3 with 0 names");
    let reason = "an operator removed it from the log".to_owned();
    assert_eq!(answers(outputs), [(1, Answer::NotOrdered(reason))]);
    committed(&mut core, 1, &["a"]);
    let outputs = core.handle(0, Input::Appended { batch: 3, number: 3 });
    assert!(has_served(&outputs), "later batches are answered");
}

#[test]
#[should_panic = "the removed batch is executed"]
fn the_deliberate_bug_in_holds_is_found() {
    switch_for_this_thread(Some(Mutant::ResponseOutlivesHold));
    a_response_from_before_a_skip_does_not_bring_the_batch_back();
}

#[test]
fn a_response_from_before_a_skip_does_not_bring_the_batch_back() {
    let removed = || Input::Found { number: 1, data: batch(ME, 2, vec![write("endless")]) };
    // Either the read or the create is answered in time, and the other only after the skip.
    for is_read_late in [true, false] {
        let (created, mut core) = (Input::Appended { batch: 2, number: 1 }, serving());
        let (early, late) = if is_read_late { (created, removed()) } else { (removed(), created) };
        let hold = Hold { position: 1, id: 1 };
        core.handle(0, Input::Hold(Some(hold)));
        core.handle(0, Input::Order(1, write("endless")));
        core.handle(0, early);
        assert_eq!(core.held(), Some(hold));
        core.handle(0, Input::Hold(None));
        core.handle(0, Input::Opened(Progress { position: 1, time: 0, senders: BTreeMap::from([(ME, 1)]) }));
        done(&mut core, Vec::new());
        assert_eq!(steps(&core.handle(0, late)), "", "the removed batch is executed");
        let outputs = core.handle(0, Input::Found { number: 1, data: Vec::new() });
        assert_eq!(
            answers(outputs),
            [(1, Answer::NotOrdered("an operator removed it from the log".to_owned()))]
        );
        assert_eq!(core.position(), 2);
    }
}

#[test]
fn a_batch_that_was_held_in_vain_is_reread_after_the_earlier_reads() {
    let kept = || Input::Found { number: 1, data: batch(8, 1, vec![write("a")]) };
    let mut core = serving();
    core.handle(0, Input::Hold(Some(Hold { position: 1, id: 1 })));
    core.handle(0, Input::Hold(None));
    core.handle(0, Input::Opened(Progress { position: 1, time: 0, senders: BTreeMap::from([(ME, 1)]) }));
    done(&mut core, Vec::new());
    let outputs = core.handle(0, kept());
    assert!(outputs.iter().any(|output| matches!(output, Output::Read(1))), "{outputs:?}");
    assert_eq!(steps(&core.handle(0, kept())), "begin, a, finish 1-2 with 0 names");
}

#[test]
fn a_server_that_was_never_idle_reads_ahead_and_so_sees_past_a_gap() {
    let mut core = serving();
    core.handle(0, Input::Found { number: 1, data: batch(8, 1, vec![Request::barrier()]) });
    let outputs = core.handle(0, Input::Found { number: 2, data: batch(8, 2, vec![Request::barrier()]) });
    assert!(matches!(outputs[..], [Output::Read(4), Output::Read(5), Output::Read(6)]), "{outputs:?}");
    core.handle(0, Input::Found { number: 6, data: batch(8, 3, vec![Request::barrier()]) });
    let outputs = core.handle(1_000_000, Input::Tick);
    assert!(outputs.iter().any(|output| matches!(output, Output::Explain(3))), "{outputs:?}");
}

#[test]
fn every_request_times_out() {
    let mut core = Core::new(ME);
    core.handle(0, Input::LogConnected);
    core.handle(0, Input::Order(1, write("a")));
    let mut told = Vec::new();
    for second in 1..8 {
        told.extend(answers(core.handle(second * 1_000_000, Input::Tick)));
    }
    assert_eq!(told, [(1, Answer::NotOrdered("this server is not making progress".to_owned()))]);
}

#[test]
fn an_overdue_transaction_is_split_to_name_the_batch_that_takes_long() {
    let mut core = serving();
    core.handle(0, Input::Found { number: 2, data: batch(9, 2, vec![write("endless")]) });
    let outputs = core.handle(0, Input::Found { number: 1, data: batch(9, 1, vec![write("a")]) });
    assert_eq!(steps(&outputs), "begin, a, endless, finish 1-3 with 0 names");
    let wait = |core: &mut Core, seconds: i64| -> Vec<Output> {
        (1..=seconds).flat_map(|second| core.handle(second * 1_000_000, Input::Tick)).collect()
    };
    let interrupts = |outputs: Vec<Output>| outputs.iter().any(|output| matches!(output, Output::Interrupt));
    assert!(interrupts(wait(&mut core, 10)));
    assert_eq!(steps(&fails(&mut core, 2, error("57014"))), "rollback");
    done(&mut core, Vec::new());
    assert_eq!(steps(&wait(&mut core, 1)), "begin with care, a, finish 1-2 with 0 names");
    committed(&mut core, 1, &["1 row"]);
    assert!(!interrupts(wait(&mut core, 600)), "a write may take as long as it likes");
    assert!(
        core.trouble().is_some_and(|text| text.starts_with("stuck at position 2: a write has been running"))
    );
    let hold = Hold { position: 2, id: 1 };
    assert!(interrupts(core.handle(0, Input::Hold(Some(hold)))));
    assert_eq!(core.held(), None, "it may still commit");
    fails(&mut core, 1, error("57014"));
    done(&mut core, Vec::new());
    assert_eq!((steps(&wait(&mut core, 9)), core.held()), (String::new(), Some(hold)));
}
