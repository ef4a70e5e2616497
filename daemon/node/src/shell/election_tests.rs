use quorumkv_protocol::{EntryId, Epoch, Version};
use quorumkv_replica::Membership;
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;
use crate::shared::for_tests;

/// An election in which this node's znode is the lowest, and ZooKeeper does not answer.
struct Seat {
    election: Election,
    done: UnboundedReceiver<Done>,
    _directory: TempDir,
}

fn seat() -> Seat {
    let directory = TempDir::new().expect("a directory");
    let (config, node) = (for_tests::config(directory.path()), for_tests::node(directory.path()));
    let of_coordination = kvd_election::Config::new(config.zookeeper, config.advertise);
    let (coordinator, _) = Coordinator::start(of_coordination, &node.tasks);
    #[allow(clippy::disallowed_methods, reason = "a test sends a handful")]
    let (done_in, done) = unbounded_channel();
    let mut election = Election::new(node, coordinator, done_in, Duration::from_secs(1));
    election.is_lowest = true;
    Seat { election, done, _directory: directory }
}

fn status(role: NodeRole) -> Status {
    Status {
        role,
        promise: Epoch::ZERO,
        highest_seen: Epoch::ZERO,
        leader: None,
        leader_heard: Timestamp::ZERO,
        last: EntryId::ZERO,
        committed: Version::ZERO,
        applied: Version::ZERO,
        lag: 0,
        fresh: None,
        restoring: false,
        damaged: false,
        stall: None,
        reachable: 1,
        membership: Membership::Voter,
    }
}

#[tokio::test]
async fn a_resignation_that_failed_is_repeated() {
    let mut seat = seat();
    seat.election.resign();
    let event = seat.done.recv().await.expect("an outcome");
    assert!(matches!(event, Done::Resigned(false)), "{event:?}");
    seat.election.on_resigned(false, &status(NodeRole::Follower));
    assert!(seat.election.resigning, "it was the last attempt");
    seat.election.on_resigned(true, &status(NodeRole::Follower));
    assert!(!seat.election.resigning, "it succeeded");
}

#[tokio::test]
async fn a_node_that_lost_its_place_or_leads_again_does_not_repeat_its_resignation() {
    let mut seat = seat();
    seat.election.resign();
    seat.election.on_resigned(false, &status(NodeRole::Leader));
    assert!(!seat.election.resigning, "it leads with this place");
    seat.election.is_lowest = false;
    seat.election.on_resigned(false, &status(NodeRole::Follower));
    assert!(!seat.election.resigning, "there is no place to give up");
    seat.election.is_lowest = true;
    seat.election.node.stopping.cancel();
    seat.election.on_resigned(false, &status(NodeRole::Follower));
    assert!(!seat.election.resigning, "it withdraws instead");
}

#[tokio::test]
async fn a_node_that_waits_in_vain_for_a_leader_begins_a_new_session() {
    let mut seat = seat();
    let (follower, leader) = (status(NodeRole::Follower), status(NodeRole::Leader));
    let election = &mut seat.election;
    election.is_lowest = false;
    let after = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
    assert!(!election.is_stuck(&follower, false, after(100)), "without a session there is nothing to doubt");
    election.node.health.set_zookeeper(CONNECTED);
    assert!(!election.is_stuck(&follower, false, after(103)));
    assert!(
        election.is_stuck(&follower, false, after(104)),
        "two graces of two session timeouts of a second"
    );
    assert!(!election.is_stuck(&follower, false, after(107)), "it has begun anew just now");
    assert!(!election.is_stuck(&follower, true, after(107)), "it hears a leader");
    assert!(!election.is_stuck(&follower, false, after(110)));
    assert!(!election.is_stuck(&leader, false, after(200)), "it leads");
    election.is_lowest = true;
    assert!(!election.is_stuck(&status(NodeRole::Contender), false, after(300)), "it has an epoch");
    assert!(election.is_stuck(&follower, false, after(304)), "it is first itself, and gets no epoch");
}

#[tokio::test]
async fn neither_a_slow_start_nor_the_wait_before_its_election_costs_a_node_its_session() {
    let (mut seat, follower) = (seat(), status(NodeRole::Follower));
    let after = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
    seat.election.node.health.set_zookeeper(CONNECTED);
    assert!(!seat.election.is_stuck(&follower, false, after(30)));
    seat.election.on_event(Event::Elected, &follower);
    assert!(!seat.election.is_stuck(&follower, false, after(34)));
    assert!(seat.election.is_stuck(&follower, false, after(38)));
}

#[tokio::test]
async fn a_leader_that_hands_over_keeps_resigning_until_that_is_called_off() {
    let mut seat = seat();
    for is_wanted in [true, false] {
        seat.election.hand_over(is_wanted);
        seat.election.on_resigned(false, &status(NodeRole::Leader));
        assert_eq!(seat.election.resigning, is_wanted);
    }
}

#[tokio::test]
async fn a_stalled_node_declines_its_election() {
    let mut seat = seat();
    let stalled = Status { stall: Some(quorumkv_replica::Stall::Log), ..status(NodeRole::Follower) };
    seat.election.on_event(Event::Elected, &stalled);
    assert!(seat.election.resigning && !seat.election.allocating);
}

#[tokio::test]
async fn a_candidate_that_does_not_catch_up_yields_and_gets_more_time_at_its_next_turn() {
    let mut seat = seat();
    let election = &mut seat.election;
    let syncing = status(NodeRole::Contender);
    let fetching = Status { restoring: true, ..status(NodeRole::Contender) };
    let yields = |election: &mut Election, status: &Status, seconds| {
        election.tick(status, Timestamp::ZERO + Duration::from_secs(seconds))
            == Some(ElectionAction::StepDown)
    };
    assert!(!yields(election, &fetching, 0) && !yields(election, &fetching, 9), "no other could be elected");
    election.node.health.set_zookeeper(CONNECTED);
    assert!(!yields(election, &fetching, 10) && !yields(election, &fetching, 12));
    assert!(yields(election, &fetching, 13) && election.resigning);

    assert!(!yields(election, &fetching, 20) && !yields(election, &fetching, 25));
    assert!(!yields(election, &syncing, 26), "it has all entries");
    assert!(yields(election, &fetching, 27), "another source does not restart the clock");

    election.on_notice(&Notice::Following { epoch: Epoch::ZERO }, &status(NodeRole::Follower));
    assert!(!yields(election, &fetching, 30) && yields(election, &fetching, 33));
}
