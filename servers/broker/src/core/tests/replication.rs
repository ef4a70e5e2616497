//! In-sync brokers and `min.insync.replicas`.

use quorumkv_replica::{PeerProgress, Timestamp};

use super::*;

impl Fixture {
    /// The leader of three brokers, with a topic that has this `min.insync.replicas`.
    fn of_three(min_in_sync: &str) -> Self {
        let mut fixture = Self::new();
        let member = |id: u64| Member { node: NodeId::new(id << 56), address: String::new() };
        fixture.core.state.members = Configuration::first((1..=3).map(member).collect());
        let broker = |id| Broker { id, host: "h".to_owned(), port: 1, rack: Some(format!("rack {id}")) };
        fixture.core.handle(fixture.now, Input::Brokers((1..=3).map(broker).collect(), None));
        fixture.flush();
        fixture.commit_all();
        let settings = vec![("min.insync.replicas".to_owned(), min_in_sync.to_owned())];
        fixture.change(Change::Configure { id: TOPIC.topic, settings });
        fixture
    }

    /// Broker 2 has every entry, and broker 3 lacks the last `behind`.
    fn progress(&mut self, behind: u64, live: bool) {
        let follower = |id: u64, behind, live| PeerProgress {
            node: NodeId::new(id << 56),
            matched: LogIndex::new(self.committed - behind),
            behind,
            restoring: false,
            heard: Timestamp::from_micros(0),
            live,
            caught_up: true,
        };
        self.core.handle(self.now, Input::Progress(vec![follower(2, 0, true), follower(3, behind, live)]));
        self.flush();
    }
}

#[test]
fn a_record_is_acknowledged_when_the_required_brokers_have_it() {
    // The requirement is capped at the number of brokers.
    let mut fixture = Fixture::of_three("5");
    let id = fixture.produce(0, record());
    fixture.commit();
    fixture.pass(5_000);
    fixture.progress(1, true);
    assert_eq!(fixture.produced(id).0, ErrorCode::RequestTimedOut.number());
    let id = fixture.produce(0, record());
    fixture.commit();
    fixture.progress(1, true);
    assert_eq!(fixture.answer(id), None);
    fixture.progress(0, true);
    assert_eq!(fixture.produced(id), (0, 1));

    let appended = fixture.produce(0, record());
    fixture.commit();
    fixture.progress(1, false);
    let refused = fixture.produce(0, record());
    fixture.commit_all();
    assert_eq!([appended, refused].map(|id| fixture.produced(id).0), [20, 19]);
}

#[test]
fn a_follower_that_answers_and_does_not_catch_up_is_out_of_sync_also_for_the_next_leader() {
    let mut fixture = Fixture::of_three("2");
    fixture.progress(1, true);
    fixture.pass(9_999);
    fixture.progress(1, true);
    assert_eq!(fixture.core.in_sync(), [1, 2, 3]);
    fixture.pass(1);
    fixture.progress(1, true);
    let (produced, fetched) = (fixture.produce(0, record()), fixture.fetch(0, 0, "rack 3"));
    fixture.commit_all();
    assert_eq!(
        (fixture.core.in_sync(), fixture.produced(produced).0, fixture.found(fetched).2),
        (vec![1, 2], 0, -1)
    );
    fixture.fail_over();
    assert_eq!(fixture.core.in_sync(), [1, 2]);
    fixture.progress(0, true);
    assert_eq!(fixture.core.in_sync(), [1, 2, 3]);
}

#[test]
fn a_follower_counts_as_a_replica_without_being_registered() {
    let mut fixture = Fixture::of_three("3");
    let registered = fixture.core.registered[..2].to_vec();
    fixture.core.handle(fixture.now, Input::Brokers(registered, None));
    fixture.progress(0, true);
    let id = fixture.produce(0, record());
    fixture.commit_all();
    fixture.progress(0, true);
    assert_eq!(fixture.produced(id), (0, 0));
}
