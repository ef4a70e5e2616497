//! Connections, sessions and servers that go and come back.

use std::time::Duration;

use kvd_election::{
    AllocateEpochError, ElectionEvent, EnrolPolicy, RegistryError, ResignError, SessionState,
};

use crate::node::{LONG_SESSION, Node, Observer, Subtree, WAIT_TIMEOUT};
use crate::shared_zookeeper;

const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

#[tokio::test]
async fn a_node_whose_server_has_missed_an_epoch_does_not_block_the_election() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "missed").await;
    observer.place.session_timeout = LONG_SESSION;
    let mut a = Node::start(&observer.place, 5000).await;
    a.until(&ElectionEvent::Elected).await;
    assert_eq!(a.coordinator.allocate_epoch(0, WAIT_TIMEOUT).await, Ok(1));
    let mut b = Node::start(&observer.place, 5001).await;
    b.until(&ElectionEvent::Leader(Some(a.address.to_string()))).await;
    observer.until_candidates(&[&a, &b]).await;

    // The write of "2" at version 0 conflicts, although b keeps reading that version.
    b.proxy.rewrite(b"/epoch\0\0\0\x012\0\0\0\0", b"/epoch\0\0\0\x012\0\0\0\x09");
    assert_eq!(b.coordinator.depose(a.address.to_string(), WAIT_TIMEOUT).await, Ok(true));
    b.until(&ElectionEvent::Elected).await;
    let outdated = AllocateEpochError::Outdated(format!("{}/epoch", observer.place.root));
    assert_eq!(b.coordinator.allocate_epoch(1, WAIT_TIMEOUT).await, Err(outdated));
    observer.until_candidates(&[&b, &a]).await;

    b.coordinator.renew_session();
    a.until(&ElectionEvent::Elected).await;
    assert_eq!(a.coordinator.allocate_epoch(1, WAIT_TIMEOUT).await, Ok(2));
    a.withdraw().await;
    b.withdraw().await;
}

#[tokio::test]
async fn a_connection_that_breaks_keeps_its_session_and_its_place() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "blip").await;
    observer.place.session_timeout = LONG_SESSION;
    let mut a = Node::start(&observer.place, 5000).await;
    let session = a.until_connected().await;
    a.until(&ElectionEvent::Elected).await;
    let znode = observer.lowest().await;
    for _ in 0..5 {
        a.proxy.cut();
        a.until(&ElectionEvent::Session(SessionState::Disconnected)).await;
        a.proxy.restore();
        assert_eq!(a.until_connected().await, session);
        // A response shows that the connection serves again, and is not just accepted.
        a.coordinator.members(WAIT_TIMEOUT).await.expect("list members");
    }
    assert_eq!(observer.lowest().await, znode);
    a.coordinator.resign(WAIT_TIMEOUT).await.expect("resign");
    let lost = ElectionEvent::Session(SessionState::Lost);
    assert!(!a.until(&ElectionEvent::Unseated).await.contains(&lost), "the resignation alone unseats");
    a.withdraw().await;
}

#[tokio::test]
async fn resignations_amid_broken_connections_leave_one_znode() {
    let zookeeper = shared_zookeeper();
    let mut observer = Observer::connect(&zookeeper.connect_string(), "amid").await;
    observer.place.session_timeout = LONG_SESSION;
    // A create on the old connection can take effect after all requests on the new one.
    observer.place.audit_interval = SHORT_TIMEOUT;
    let mut a = Node::start(&observer.place, 5000).await;
    let session = a.until_connected().await;
    for cut_after in 0..20 {
        // Delete, sync, list and create follow each other within milliseconds; the cut falls among them.
        let resign = a.coordinator.resign(SHORT_TIMEOUT);
        let cut = async {
            tokio::time::sleep(Duration::from_millis(cut_after)).await;
            a.proxy.cut();
        };
        let _whatever_came_of_it = tokio::join!(resign, cut);
        a.proxy.restore();
        a.coordinator.members(WAIT_TIMEOUT).await.expect("list members");
        observer.until_candidates(&[&a]).await;
        for event in a.events_so_far() {
            if let ElectionEvent::Session(SessionState::Connected { session: again }) = event {
                assert_eq!(again, session);
            }
        }
    }
    a.withdraw().await;
}

#[tokio::test]
async fn a_node_cut_off_loses_its_place_when_its_session_expires() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "expired").await;
    let mut a = Node::start(&observer.place, 5000).await;
    let session = a.until_connected().await;
    a.until(&ElectionEvent::Elected).await;
    let mut b = Node::start(&observer.place, 5001).await;
    observer.until_candidates(&[&a, &b]).await;

    a.proxy.cut();
    b.until(&ElectionEvent::Elected).await;
    a.until(&ElectionEvent::Session(SessionState::Disconnected)).await;
    a.until(&ElectionEvent::Session(SessionState::Lost)).await;
    assert_eq!(a.event().await, ElectionEvent::Unseated);

    assert!(matches!(a.coordinator.resign(SHORT_TIMEOUT).await, Err(ResignError::Deadline(_))));
    let refused = a.coordinator.members(SHORT_TIMEOUT).await;
    assert!(matches!(refused, Err(RegistryError::Deadline { .. })), "{refused:?}");

    a.proxy.restore();
    assert_ne!(a.until_connected().await, session);
    observer.until_candidates(&[&b, &a]).await;
    a.withdraw().await;
    b.withdraw().await;
}

#[tokio::test]
async fn when_every_session_is_lost_waiting_nodes_let_the_incumbent_enrol_first() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "incumbent").await;
    let mut incumbent = Node::start(&observer.place, 5000).await;
    incumbent.until(&ElectionEvent::Elected).await;
    let mut others = Vec::new();
    for port in [5001, 5002] {
        let node = Node::start(&observer.place, port).await;
        node.coordinator.set_enrolment(EnrolPolicy::Wait {
            incumbent: incumbent.address.to_string(),
            at_most: WAIT_TIMEOUT,
        });
        others.push(node);
    }
    // Neither waits, because the incumbent is in front.
    while observer.candidates().await.len() < 3 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    incumbent.proxy.cut();
    for node in &mut others {
        node.proxy.cut();
    }
    incumbent.until(&ElectionEvent::Session(SessionState::Lost)).await;
    for node in &mut others {
        node.until(&ElectionEvent::Session(SessionState::Lost)).await;
    }
    observer.until_candidates(&[]).await;

    for node in &mut others {
        node.proxy.restore();
        node.until_connected().await;
        // They are connected, and see that there is no leader, and yet they wait.
        node.until(&ElectionEvent::Leader(None)).await;
    }
    assert_eq!(observer.candidates().await, Vec::<String>::new());
    incumbent.proxy.restore();
    incumbent.until(&ElectionEvent::Elected).await;
    while observer.candidates().await.len() < 3 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for mut node in others {
        assert!(!node.events_so_far().contains(&ElectionEvent::Elected));
        node.withdraw().await;
    }
    incumbent.withdraw().await;
}

#[tokio::test]
async fn a_waiting_node_enrols_when_told_and_when_its_time_is_up() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "waiting").await;
    let wait = |at_most| EnrolPolicy::Wait { incumbent: "127.0.0.1:5009".to_owned(), at_most };

    let mut told = Node::start_cut_off(&observer.place, 5000).await;
    told.coordinator.set_enrolment(wait(WAIT_TIMEOUT * 100));
    told.proxy.restore();
    told.until(&ElectionEvent::Leader(None)).await;
    assert_eq!(observer.candidates().await, Vec::<String>::new());
    told.coordinator.set_enrolment(EnrolPolicy::Enrol);
    told.until(&ElectionEvent::Elected).await;
    told.withdraw().await;

    let mut late = Node::start_cut_off(&observer.place, 5001).await;
    late.coordinator.set_enrolment(wait(SHORT_TIMEOUT));
    late.proxy.restore();
    late.until(&ElectionEvent::Leader(None)).await;
    late.until(&ElectionEvent::Elected).await;
    late.withdraw().await;
}

#[tokio::test]
async fn without_a_zookeeper_a_node_keeps_trying_and_still_leaves_at_once() {
    let zookeeper = shared_zookeeper();
    let place = Subtree::new(&zookeeper.connect_string(), "nobody");
    let mut patient = Node::start_cut_off(&place, 5000).await;
    assert_eq!(patient.event().await, ElectionEvent::Session(SessionState::Connecting));
    let refused = patient.coordinator.allocate_epoch(0, SHORT_TIMEOUT).await;
    assert!(refused.is_err(), "{refused:?}");
    patient.proxy.restore();
    patient.until(&ElectionEvent::Elected).await;
    patient.withdraw().await;

    let leaving = Node::start_cut_off(&place, 5001).await;
    leaving.withdraw().await;
}

#[tokio::test]
async fn leaving_while_cut_off_says_that_the_session_is_left_to_expire() {
    let zookeeper = shared_zookeeper();
    let observer = Observer::connect(&zookeeper.connect_string(), "cut-off").await;
    let mut a = Node::start(&observer.place, 5000).await;
    a.until(&ElectionEvent::Elected).await;
    a.proxy.cut();
    a.until(&ElectionEvent::Session(SessionState::Disconnected)).await;
    assert!(a.coordinator.withdraw(WAIT_TIMEOUT).await.is_err());
    let refused = a.coordinator.members(WAIT_TIMEOUT).await;
    assert!(matches!(refused, Err(RegistryError::Withdrawn { .. })), "{refused:?}");
    observer.until_candidates(&[]).await;
}
