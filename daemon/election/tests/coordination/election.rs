//! The leader is the owner of the lowest znode, and another one when that goes.

use kvd_election::{ElectionEvent, SessionState};
use zookeeper_client::{Acls, CreateMode};

use crate::node::{LONG_SESSION, Node, Observer, WAIT_TIMEOUT};
use crate::shared_zookeeper;

/// Three nodes that have enrolled in the order of their ports, the first elected.
async fn three(observer: &Observer) -> [Node; 3] {
    let mut a = Node::start(&observer.place, 5000).await;
    a.until(&ElectionEvent::Elected).await;
    let b = Node::start(&observer.place, 5001).await;
    observer.until_candidates(&[&a, &b]).await;
    let c = Node::start(&observer.place, 5002).await;
    observer.until_candidates(&[&a, &b, &c]).await;
    [a, b, c]
}

fn leader(node: &Node) -> ElectionEvent {
    ElectionEvent::Leader(Some(node.address.to_string()))
}

#[tokio::test]
async fn lowest_leads_and_each_departure_elects_the_next() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "departures").await;
    let [mut a, mut b, mut c] = three(&observer).await;
    a.until(&leader(&a)).await;
    assert!(!b.until(&leader(&a)).await.contains(&ElectionEvent::Elected));
    assert!(!c.until(&leader(&a)).await.contains(&ElectionEvent::Elected));

    // A withdrawn node's znode is gone when the call returns, so no session has to expire.
    a.withdraw().await;
    observer.until_candidates(&[&b, &c]).await;
    b.until(&ElectionEvent::Elected).await;

    b.coordinator.resign(WAIT_TIMEOUT).await.expect("resign");
    c.until(&ElectionEvent::Elected).await;
    observer.until_candidates(&[&c, &b]).await;
    b.until(&ElectionEvent::Unseated).await;
    b.until(&leader(&c)).await;

    c.withdraw().await;
    assert!(
        !b.until(&ElectionEvent::Elected).await.contains(&ElectionEvent::Unseated),
        "each Unseated ends one Elected"
    );
    b.withdraw().await;
    assert_eq!(observer.candidates().await, Vec::<String>::new());
}

#[tokio::test]
async fn a_node_alone_that_resigns_leads_again() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "alone").await;
    let mut a = Node::start(&observer.place, 5000).await;
    a.until(&ElectionEvent::Elected).await;
    let first = observer.lowest().await;
    a.coordinator.resign(WAIT_TIMEOUT).await.expect("resign");
    a.until(&ElectionEvent::Unseated).await;
    a.until(&ElectionEvent::Elected).await;
    assert_ne!(observer.lowest().await, first);
    a.withdraw().await;
}

#[tokio::test]
async fn a_node_that_restarts_gets_another_session_and_enrols_at_the_tail() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "anew").await;
    let mut a = Node::start(&observer.place, 5000).await;
    let session = a.until_connected().await;
    a.until(&ElectionEvent::Elected).await;
    let mut b = Node::start(&observer.place, 5001).await;
    observer.until_candidates(&[&a, &b]).await;
    a.coordinator.renew_session();
    a.until(&ElectionEvent::Session(SessionState::Lost)).await;
    assert_ne!(a.until_connected().await, session);
    b.until(&ElectionEvent::Elected).await;
    observer.until_candidates(&[&b, &a]).await;
    for node in [a, b] {
        node.withdraw().await;
    }
}

#[tokio::test]
async fn a_znode_deleted_by_someone_else_unseats_and_its_node_enrols_at_the_tail() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "deleted").await;
    let [mut a, mut b, c] = three(&observer).await;
    observer.client.delete(&observer.lowest().await, None).await.expect("delete the leader's znode");
    a.until(&ElectionEvent::Unseated).await;
    b.until(&ElectionEvent::Elected).await;
    observer.until_candidates(&[&b, &c, &a]).await;
    for node in [a, b, c] {
        node.withdraw().await;
    }
}

#[tokio::test]
async fn a_departing_follower_causes_no_election_and_its_successor_keeps_watching() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "middle").await;
    let [a, b, mut c] = three(&observer).await;
    b.withdraw().await;
    observer.until_candidates(&[&a, &c]).await;
    a.withdraw().await;
    c.until(&ElectionEvent::Elected).await;
    c.withdraw().await;
}

#[tokio::test]
async fn a_restarted_node_removes_the_znode_of_its_former_session() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "restarted").await;
    observer.place.session_timeout = LONG_SESSION;
    let mut former = Node::start(&observer.place, 5000).await;
    former.until(&ElectionEvent::Elected).await;
    let left_behind = observer.lowest().await;
    former.proxy.cut();

    let mut restarted = Node::start(&observer.place, 5000).await;
    restarted.until(&ElectionEvent::Elected).await;
    observer.until_candidates(&[&restarted]).await;
    assert_ne!(observer.lowest().await, left_behind);
    restarted.withdraw().await;
}

#[tokio::test]
async fn znodes_that_are_not_candidates_are_ignored() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "foreign").await;
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    for name in ["lock", "kv_0000000000", "kv:5000_1"] {
        let path = format!("{}/election", observer.place.root);
        observer.client.mkdir(&path, &options).await.expect("make the folder");
        observer.client.create(&format!("{path}/{name}"), &[], &options).await.expect("create");
    }
    let mut a = Node::start(&observer.place, 5000).await;
    a.until(&ElectionEvent::Elected).await;
    a.withdraw().await;
}
