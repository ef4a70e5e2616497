use std::sync::LazyLock;
use std::time::Duration;

use quorumkv_protocol::client::{NodeRole, NodeStatus};
use quorumkv_protocol::{Epoch, NodeId, Version};
use tokio::time::Instant;

use super::super::watch::{Observation, ProbeResult};
use super::{EventReporter, ExitCause, Reminder, RestartPlan, STOPPING};

/// When processes end in these tests. Unless a test says otherwise, observations come later.
static END: LazyLock<Instant> = LazyLock::new(Instant::now);

fn seen(node: usize, seen: ProbeResult) -> Observation {
    Observation { node, asked: *END + Duration::from_millis(1), seen }
}

fn reporter() -> EventReporter {
    EventReporter::new((0..3).map(|i| format!("127.0.0.1:500{i}")))
}

fn status(node: usize, role: NodeRole, epoch: u64, leader: u64) -> Observation {
    let status = NodeStatus {
        node: NodeId::new(node as u64),
        address: String::new(),
        cluster: None,
        role,
        epoch: Epoch::new(epoch, NodeId::new(leader)),
        leader: None,
        leader_address: None,
        last: Version::ZERO,
        committed: Version::ZERO,
        applied: Version::ZERO,
        lag: 0,
        sync_p99_us: 0,
        zookeeper: String::new(),
        ready: role != NodeRole::Forming,
        remarks: if role == NodeRole::Forming { "1 of 3 nodes".to_owned() } else { String::new() },
        software: String::new(),
        uptime_s: 0,
        members: Vec::new(),
        takeover: None,
        gave_up: None,
        damage: None,
    };
    seen(node, ProbeResult::Status(Box::new(status)))
}

fn gone(node: usize) -> Observation {
    seen(node, ProbeResult::Gone)
}

/// Three nodes that serve. The first one leads epoch 1.
fn started() -> EventReporter {
    let mut reporter = reporter();
    assert_eq!(reporter.seen(&status(0, NodeRole::Leader, 1, 0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(1, NodeRole::Follower, 1, 0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(2, NodeRole::Follower, 1, 0)), ["127.0.0.1:5000 leads (epoch 1)"]);
    assert!(reporter.has_started());
    reporter
}

fn by_hand() -> RestartPlan {
    RestartPlan::Manual("kvd --port 5000".to_owned())
}

#[test]
fn only_waits_are_reported_before_all_nodes_serve() {
    let mut reporter = reporter();
    assert_eq!(reporter.seen(&gone(0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(1, NodeRole::Forming, 0, 0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(2, NodeRole::Follower, 1, 0)), Vec::<String>::new());
    assert_eq!(reporter.waits(), ["node 1 is not ready: 1 of 3 nodes", "node 0 is not ready: no answer yet"]);
    assert_eq!(reporter.seen(&status(0, NodeRole::Forming, 0, 0)), Vec::<String>::new());
    assert_eq!(reporter.waits(), ["nodes 0, 1 are not ready: 1 of 3 nodes"]);
    assert!(!reporter.has_started());
}

#[test]
fn a_wait_is_reported_when_it_changes_and_otherwise_with_backoff() {
    let mut reminder = Reminder::new();
    let view = |reminder: &mut Reminder, why: &str| !reminder.turn(vec![why.to_owned()]).is_empty();
    let turns: Vec<usize> = (1..=60).filter(|_| view(&mut reminder, "no ZooKeeper")).collect();
    assert_eq!(turns, [1, 3, 7, 15, 27, 39, 51]);
    assert!(view(&mut reminder, "1 of 3 nodes"), "news");
    assert!(!view(&mut reminder, "1 of 3 nodes"));
}

#[test]
fn a_killed_leader_its_successor_and_its_return_are_reported() {
    let mut reporter = started();
    let restart = RestartPlan::Restart(Duration::from_secs(1));
    assert_eq!(
        reporter.ended(0, *END, &ExitCause::Killed(9), &restart),
        ["node 0 (127.0.0.1:5000), the leader, was killed (SIGKILL)", "  restarting it in 1s"]
    );
    let late = Observation { asked: *END, ..status(0, NodeRole::Leader, 1, 0) };
    assert_eq!(reporter.seen(&late), Vec::<String>::new(), "it said so before its end");
    assert_eq!(reporter.seen(&gone(0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(1, NodeRole::Leader, 2, 1)), ["127.0.0.1:5001 leads (epoch 2)"]);
    assert_eq!(reporter.seen(&status(1, NodeRole::Leader, 2, 1)), Vec::<String>::new());
    assert_eq!(reporter.started(0, *END), None);
    assert_eq!(reporter.seen(&gone(0)), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(0, NodeRole::Follower, 2, 1)), ["node 0 (127.0.0.1:5000) serves again"]);
}

#[test]
fn a_leader_is_named_at_its_exit_unless_it_has_outlived_its_role() {
    let mut stopping = status(0, NodeRole::Follower, 2, 1);
    let ProbeResult::Status(reported) = &mut stopping.seen else { unreachable!() };
    (reported.ready, reported.remarks) = (false, STOPPING.to_owned());
    for (last_seen, role) in [
        (gone(0), ", the leader,"),
        (stopping, ", the leader,"),
        (status(0, NodeRole::Follower, 2, 1), ""),
        (seen(0, ProbeResult::Silent), ""),
    ] {
        let mut reporter = started();
        assert_eq!(reporter.seen(&status(1, NodeRole::Leader, 2, 1)), ["127.0.0.1:5001 leads (epoch 2)"]);
        reporter.seen(&last_seen);
        let lines = reporter.ended(0, *END, &ExitCause::KilledByKvctl, &by_hand());
        assert_eq!(lines[0], format!("node 0 (127.0.0.1:5000){role} was killed by kvctl"), "{last_seen:?}");
    }
}

#[test]
fn a_node_that_is_started_by_hand_comes_and_goes() {
    let mut reporter = started();
    assert_eq!(
        reporter.ended(1, *END, &ExitCause::Graceful, &by_hand()),
        ["node 1 (127.0.0.1:5001) shut down gracefully", "  start it again with: kvd --port 5000"]
    );
    assert_eq!(reporter.seen(&gone(1)), Vec::<String>::new());
    assert_eq!(
        reporter.seen(&status(1, NodeRole::Follower, 1, 0)),
        ["node 1 (127.0.0.1:5001) serves again, started manually"]
    );
    assert_eq!(reporter.seen(&gone(1)), ["node 1 (127.0.0.1:5001) exited (it was started manually)"]);
}

#[test]
fn a_node_is_started_by_hand_before_its_end_was_seen() {
    let mut reporter = started();
    reporter.ended(1, *END, &ExitCause::Killed(9), &RestartPlan::Restart(Duration::from_secs(2)));
    assert_eq!(
        reporter.seen(&status(1, NodeRole::Follower, 1, 0)),
        ["node 1 (127.0.0.1:5001) serves again, started manually"]
    );
}

#[test]
fn a_manually_started_node_restarts_before_its_exit_was_seen() {
    let mut reporter = started();
    reporter.ended(1, *END, &ExitCause::Killed(9), &RestartPlan::Restart(Duration::from_secs(1)));
    reporter.seen(&status(1, NodeRole::Follower, 1, 0));
    let now = *END + Duration::from_secs(2);
    let line = reporter.started(1, now);
    assert_eq!(line.as_deref(), Some("node 1 (127.0.0.1:5001) exited (it was started manually)"));
    assert_eq!(
        reporter.seen(&status(1, NodeRole::Follower, 1, 0)),
        Vec::<String>::new(),
        "it said so before its end"
    );
    let later = Observation { asked: now + Duration::from_secs(1), ..status(1, NodeRole::Follower, 1, 0) };
    assert_eq!(reporter.seen(&later), ["node 1 (127.0.0.1:5001) serves again"]);
}

#[test]
fn a_lost_quorum_is_reported() {
    let mut reporter = started();
    assert_eq!(
        reporter
            .ended(
                2,
                *END,
                &ExitCause::Failed { reason: "no disk".to_owned(), log: "2.log".into() },
                &by_hand()
            )
            .len(),
        2
    );
    let lines = reporter.ended(1, *END, &ExitCause::Killed(15), &by_hand());
    assert_eq!(
        lines,
        [
            "node 1 (127.0.0.1:5001) was terminated by signal 15",
            "  start it again with: kvd --port 5000",
            "1 of 3 nodes run, and a majority is 2: writes and quorum reads wait for more of them"
        ]
    );
}

#[test]
fn a_frozen_leader_is_reported_and_a_resumed_one_does_not_lead() {
    let mut reporter = started();
    let silent = seen(0, ProbeResult::Silent);
    assert_eq!(reporter.seen(&silent), ["node 0 (127.0.0.1:5000) is running but unresponsive"]);
    assert_eq!(reporter.seen(&silent), Vec::<String>::new());
    assert_eq!(reporter.seen(&status(2, NodeRole::Leader, 2, 2)), ["127.0.0.1:5002 leads (epoch 2)"]);
    assert_eq!(
        reporter.seen(&status(0, NodeRole::Leader, 1, 0)),
        ["node 0 (127.0.0.1:5000) is responsive again"]
    );
    assert_eq!(reporter.seen(&status(0, NodeRole::Follower, 2, 2)), Vec::<String>::new());
}

#[test]
fn a_removed_node_is_not_waited_for_and_does_not_count() {
    let mut reporter = reporter();
    reporter.seen(&status(0, NodeRole::Leader, 1, 0));
    reporter.seen(&status(1, NodeRole::Follower, 1, 0));
    assert!(!reporter.has_started());
    let lines = reporter.ended(2, *END, &ExitCause::Removed, &RestartPlan::Never);
    assert!(reporter.has_started());
    assert_eq!(
        lines,
        [
            "node 2 (127.0.0.1:5002) was removed from the cluster, and is left out",
            "  its directory is kept, so that the next start knows of the removal"
        ]
    );
    let lines = reporter.ended(1, *END, &ExitCause::Killed(9), &by_hand());
    assert!(lines[2].starts_with("1 of 2 nodes run"), "{lines:?}");
}

#[test]
fn a_cluster_begins_without_a_node_that_was_killed_first() {
    let mut reporter = reporter();
    reporter.seen(&status(1, NodeRole::Follower, 1, 0));
    reporter.ended(0, *END, &ExitCause::KilledByKvctl, &RestartPlan::Manual(String::new()));
    assert!(!reporter.has_started(), "node 2 does not serve yet");
    assert_eq!(reporter.seen(&status(2, NodeRole::Leader, 2, 2)), ["127.0.0.1:5002 leads (epoch 2)"]);
    assert!(reporter.has_started() && !reporter.has_all_members());
}

#[test]
fn a_crash_is_a_failure_to_start_and_a_kill_is_none() {
    let is_deliberate = |signal: rustix::process::Signal| ExitCause::Killed(signal.as_raw()).is_deliberate();
    assert!(is_deliberate(rustix::process::Signal::KILL));
    assert!(!is_deliberate(rustix::process::Signal::ABORT));
}
