//! A ZooKeeper that is far away, and servers that stay silent.

use std::time::{Duration, Instant};

use kvd_election::{ElectionEvent, SessionState};
use tokio::net::TcpListener;

use crate::node::{LONG_SESSION, Node, Observer, Subtree, WAIT_TIMEOUT};
use crate::shared_zookeeper;

/// Takes this long for a response, which is more than everything else here together.
const ROUND_TRIP: Duration = Duration::from_secs(1);

#[tokio::test]
async fn responses_that_take_longer_than_any_limit_are_waited_for_all_the_same() {
    let zookeeper = shared_zookeeper();
    // With such a session, 0.8 s is long.
    let place = Subtree::new(&zookeeper.connect_string(), "slower");
    let mut a = Node::start_cut_off(&place, 5000).await;
    a.proxy.slow_down(ROUND_TRIP * 3 / 2);
    a.proxy.restore();
    a.until(&ElectionEvent::Elected).await;
    let short = Duration::from_millis(100);
    assert_eq!(a.coordinator.allocate_epoch(0, short).await, Ok(1));
    // Its session outlives many times its timeout with a ZooKeeper that is near.
    a.events_so_far();
    tokio::time::sleep(place.session_timeout * 4).await;
    assert_eq!(a.events_so_far(), []);
    a.withdraw().await;
}

#[tokio::test]
async fn a_connection_on_which_no_answer_comes_is_replaced() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "silence").await;
    observer.place.session_timeout = Duration::from_secs(10);
    let mut a = Node::start(&observer.place, 5000).await;
    let session = a.until_connected().await;
    a.until(&ElectionEvent::Elected).await;
    a.proxy.slow_down(WAIT_TIMEOUT * 100);
    a.until(&ElectionEvent::Session(SessionState::Disconnected)).await;
    a.proxy.slow_down(Duration::ZERO);
    assert_eq!(a.until_connected().await, session);
    a.withdraw().await;
}

#[tokio::test]
async fn a_node_that_keeps_trying_to_depose_the_leader_learns_that_it_is_first() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "deposing").await;
    observer.place.session_timeout = LONG_SESSION;
    let a = Node::start(&observer.place, 5000).await;
    observer.until_candidates(&[&a]).await;
    let b = Node::start(&observer.place, 5001).await;
    observer.until_candidates(&[&a, &b]).await;
    let mut c = Node::start(&observer.place, 5002).await;
    c.until(&ElectionEvent::Leader(Some(a.address.to_string()))).await;
    // Each request then interrupts the check that follows the one before.
    c.proxy.slow_down(ROUND_TRIP / 5);
    let (coordinator, leader) = (c.coordinator.clone(), a.address.to_string());
    let depose = async || coordinator.depose(leader.clone(), WAIT_TIMEOUT).await;
    assert_eq!(depose().await, Ok(false), "it is not the next");
    let elected = async {
        a.withdraw().await;
        b.withdraw().await;
        c.until(&ElectionEvent::Elected).await;
    };
    tokio::select! {
        () = elected => {}
        error = async { loop { if let Err(error) = depose().await { break error } } } => panic!("{error}"),
    }
    c.withdraw().await;
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn a_far_away_zookeeper_has_a_new_leader_after_one_round_trip() {
        let zookeeper = shared_zookeeper();
        let mut observer = Observer::connect(&zookeeper.connect_string(), "far").await;
        observer.place.session_timeout = LONG_SESSION;
        let mut a = Node::start(&observer.place, 5000).await;
        a.until(&ElectionEvent::Elected).await;
        let mut b = Node::start(&observer.place, 5001).await;
        b.until(&ElectionEvent::Leader(Some(a.address.to_string()))).await;
        observer.until_candidates(&[&a, &b]).await;
        // There has been an epoch before, which b has looked at.
        b.coordinator.allocate_epoch(0, WAIT_TIMEOUT).await.expect("allocate an epoch");

        b.proxy.slow_down(ROUND_TRIP);
        let started = Instant::now();
        // Without knowledge of the round trip, this would time out before the first response.
        let patience = ROUND_TRIP * 3 / 2;
        assert_eq!(b.coordinator.depose(a.address.to_string(), patience).await, Ok(true));
        b.until(&ElectionEvent::Elected).await;
        b.coordinator.allocate_epoch(1, patience).await.expect("allocate an epoch");
        let took = started.elapsed();
        assert!(took < ROUND_TRIP * 2, "{took:?}");
        b.proxy.slow_down(Duration::ZERO);
        a.withdraw().await;
        b.withdraw().await;
    }

    #[tokio::test]
    async fn a_server_that_takes_connections_and_stays_silent_costs_a_moment() {
        let zookeeper = shared_zookeeper();
        let (mut mute, mut addresses) = (Vec::new(), String::new());
        for _ in 0..3 {
            let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
            addresses += &format!("{},", listener.local_addr().expect("its address"));
            mute.push(listener);
        }
        let mut place = Subtree::new(&zookeeper.connect_string(), "mute");
        place.before = addresses;
        let started = Instant::now();
        let mut a = Node::start(&place, 5000).await;
        a.until_connected().await;
        let took = started.elapsed();
        assert!(took < Duration::from_secs(8), "{took:?}");
        a.until(&ElectionEvent::Elected).await;
        a.withdraw().await;
    }
}
