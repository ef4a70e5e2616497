use quorumkv_protocol::{EntryId, Epoch, LogIndex, Version};
use quorumkv_replica::Membership;
use tempfile::TempDir;

use super::*;
use crate::shared::for_tests;

const ALLOCATE: Errand = Errand::Allocate { above: 0 };

/// An election that this node has won as the leader, so that it has nothing to do yet.
fn elected() -> (Election, TempDir) {
    let directory = TempDir::new().expect("a directory");
    let (config, node) = (for_tests::config(directory.path()), for_tests::node(directory.path()));
    let of_coordination = kvd_election::Config::new(config.zookeeper, config.advertise);
    let (coordinator, _) = Coordinator::start(of_coordination, &node.tasks);
    let mut election = Election::new(node, coordinator, Duration::from_secs(1));
    election.on_event(ElectionEvent::Elected, &status(NodeRole::Leader));
    assert_eq!(election.take_errands(), []);
    (election, directory)
}

fn after(seconds: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(seconds)
}

fn errands_at(election: &mut Election, status: &Status, seconds: u64) -> Vec<Errand> {
    election.tick(status, after(seconds));
    election.take_errands()
}

/// Begins a resignation, and returns what follows its failure.
fn after_failed_resignation(
    election: &mut Election,
    meanwhile: impl FnOnce(&mut Election),
    role: NodeRole,
) -> Vec<Errand> {
    election.on_notice(&Notice::NotAVoter, &status(NodeRole::Follower));
    assert_eq!(election.take_errands(), [Errand::Resign]);
    meanwhile(election);
    election.on_resigned(false, &status(role));
    election.take_errands()
}

fn status(role: NodeRole) -> Status {
    Status {
        role,
        promise: Epoch::ZERO,
        highest_seen: Epoch::ZERO,
        leader: None,
        leader_heard: Timestamp::ZERO,
        last: EntryId::ZERO,
        committed: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        last_version: Version::FIRST,
        committed_version: Version::FIRST,
        applied_version: Version::FIRST,
        lag: 0,
        fresh: None,
        restoring: false,
        damaged: false,
        stall: None,
        leader_unreachable: false,
        turn: None,
        reachable: 1,
        membership: Membership::Voter,
    }
}

#[tokio::test]
async fn a_resignation_that_failed_is_repeated() {
    let (mut election, _directory) = elected();
    assert_eq!(after_failed_resignation(&mut election, |_| {}, NodeRole::Follower), [Errand::Resign]);
    election.on_resigned(true, &status(NodeRole::Follower));
    assert_eq!(election.take_errands(), []);
}

#[tokio::test]
async fn a_node_that_lost_its_place_or_leads_again_does_not_repeat_its_resignation() {
    let (mut election, _directory) = elected();
    assert_eq!(
        after_failed_resignation(&mut election, |_| {}, NodeRole::Leader),
        [],
        "it leads with this place"
    );
    let unseat =
        |election: &mut Election| _ = election.on_event(ElectionEvent::Unseated, &status(NodeRole::Follower));
    assert_eq!(after_failed_resignation(&mut election, unseat, NodeRole::Follower), [], "it has no place");
    election.on_event(ElectionEvent::Elected, &status(NodeRole::Leader));
    let stop = |election: &mut Election| election.node.stopping.cancel();
    assert_eq!(after_failed_resignation(&mut election, stop, NodeRole::Follower), [], "it withdraws instead");
}

#[tokio::test]
async fn a_node_that_waits_in_vain_for_a_leader_begins_a_new_session() {
    let (election, _directory) = &mut elected();
    let follower = status(NodeRole::Follower);
    election.on_event(ElectionEvent::Unseated, &follower);
    assert_eq!(errands_at(election, &follower, 100), [], "without a session there is nothing to doubt");
    election.node.health.set_zookeeper(CONNECTED);
    assert_eq!(errands_at(election, &follower, 103), []);
    assert_eq!(errands_at(election, &follower, 104), [Errand::RenewSession], "after four session timeouts");
    assert_eq!(errands_at(election, &follower, 107), [], "it has begun anew just now");
    let led = Status { leader: Some(NodeId::new(2)), leader_heard: after(107), ..status(NodeRole::Follower) };
    assert_eq!(errands_at(election, &led, 107), []);
    assert_eq!(errands_at(election, &follower, 110), [], "it has heard a leader");
    assert_eq!(errands_at(election, &status(NodeRole::Leader), 200), []);
    election.on_event(ElectionEvent::Elected, &follower);
    assert_eq!(errands_at(election, &status(NodeRole::Contender), 300), [ALLOCATE]);
    assert_eq!(
        errands_at(election, &follower, 304),
        [Errand::RenewSession],
        "it is first, and gets no epoch"
    );
}

#[tokio::test]
async fn neither_a_slow_start_nor_the_wait_before_its_election_costs_a_node_its_session() {
    let (election, _directory) = &mut elected();
    let follower = status(NodeRole::Follower);
    election.on_event(ElectionEvent::Unseated, &follower);
    election.node.health.set_zookeeper(CONNECTED);
    assert_eq!(errands_at(election, &follower, 30), []);
    election.on_event(ElectionEvent::Elected, &follower);
    assert_eq!(errands_at(election, &follower, 34), [ALLOCATE]);
    assert_eq!(errands_at(election, &follower, 38), [Errand::RenewSession]);
}

#[tokio::test]
async fn a_leader_that_hands_over_keeps_resigning_until_that_is_called_off() {
    let (mut election, _directory) = elected();
    for (is_wanted, errands) in [(true, &[Errand::Resign, Errand::Resign][..]), (false, &[])] {
        election.hand_over(is_wanted);
        election.on_resigned(false, &status(NodeRole::Leader));
        assert_eq!(election.take_errands(), errands);
    }
}

#[tokio::test]
async fn a_stalled_node_declines_its_election() {
    let (mut election, _directory) = elected();
    let stalled = Status { stall: Some(quorumkv_replica::Stall::Log), ..status(NodeRole::Follower) };
    election.on_event(ElectionEvent::Elected, &stalled);
    assert_eq!(election.take_errands(), [Errand::Resign]);
}

#[tokio::test]
async fn a_stalled_node_leaves_its_place_in_the_line_once() {
    let (election, _directory) = &mut elected();
    let stalled = Status { stall: Some(quorumkv_replica::Stall::State), ..status(NodeRole::Follower) };
    election.on_event(ElectionEvent::Unseated, &stalled);
    assert_eq!(errands_at(election, &stalled, 1), [Errand::Resign]);
    election.on_resigned(true, &stalled);
    assert_eq!(errands_at(election, &stalled, 2), []);
}

#[tokio::test]
async fn a_nominee_is_passed_over_and_the_next_one_gets_more_time() {
    let (election, _directory) = &mut elected();
    let waiting = Status { turn: Some(Duration::from_secs(1)), ..status(NodeRole::Follower) };
    election.on_event(ElectionEvent::Unseated, &waiting);
    let passes = |election: &mut Election, seconds: std::ops::Range<u64>| {
        seconds
            .filter(|&at| errands_at(election, &waiting, at).contains(&Errand::PassOver))
            .collect::<Vec<_>>()
    };
    assert_eq!(passes(election, 0..5), [0; 0], "without a session, the nominee could not act either");
    election.node.health.set_zookeeper(CONNECTED);
    assert_eq!(passes(election, 5..13), [6, 8, 12]);
    election.on_notice(&Notice::Following { epoch: Epoch::ZERO }, &status(NodeRole::Follower));
    assert_eq!(passes(election, 20..22), [21]);
}

#[tokio::test]
async fn a_candidate_that_does_not_catch_up_yields_and_gets_more_time_at_its_next_attempt() {
    let (election, _directory) = &mut elected();
    let syncing = status(NodeRole::Contender);
    let fetching = Status { restoring: true, ..status(NodeRole::Contender) };
    let yields = |election: &mut Election, status: &Status, seconds| {
        election.tick(status, after(seconds)) == Some(ElectionAction::StepDown)
    };
    assert!(!yields(election, &fetching, 0) && !yields(election, &fetching, 9), "no other could be elected");
    election.node.health.set_zookeeper(CONNECTED);
    assert!(!yields(election, &fetching, 10) && !yields(election, &fetching, 12));
    assert!(yields(election, &fetching, 13));
    assert_eq!(election.take_errands(), [Errand::Resign]);

    assert!(!yields(election, &fetching, 20) && !yields(election, &fetching, 25));
    assert!(!yields(election, &syncing, 26), "it has all entries");
    assert!(yields(election, &fetching, 27), "another source does not restart the clock");

    election.on_notice(&Notice::Following { epoch: Epoch::ZERO }, &status(NodeRole::Follower));
    assert!(!yields(election, &fetching, 30) && yields(election, &fetching, 33));
}

#[tokio::test]
async fn a_nominee_with_slow_links_resigns_and_reports_no_step_down() {
    let (mut election, _directory) = elected();
    let (slow, follower) =
        (Notice::Degraded(Degraded::SlowLinks(Duration::from_secs(1))), status(NodeRole::Follower));
    assert_eq!(election.on_notice(&slow, &follower), None, "no other node could be elected");
    election.node.health.set_zookeeper(CONNECTED);
    assert_eq!(election.on_notice(&slow, &follower), Some(ElectionAction::StepDown));
    assert_eq!(election.take_errands(), [Errand::Resign]);
    assert!(!election.node.health.stepped_down_within(RESIGN_COOLDOWN));
}

#[tokio::test]
async fn a_nominee_that_is_passed_over_does_not_begin_its_campaign() {
    let (mut election, _directory) = elected();
    let action = election.on_event(ElectionEvent::Unseated, &status(NodeRole::Follower));
    assert_eq!(action, Some(ElectionAction::StepDown));
}
