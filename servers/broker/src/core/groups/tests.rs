//! Members that join, leave and time out.

mod expiry;

use bytes::Bytes;

use crate::core::tests::Fixture;
use crate::core::{Answer, RequestId};
use crate::wire::admin::{OffsetDeleteRequest, OffsetDeleteRequestTopic};
use crate::wire::groups::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, LeaveGroupRequest,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, SyncGroupRequest,
    SyncGroupRequestAssignment,
};
use crate::wire::{ErrorCode, Request, Response};

/// Versions of the requests.
const JOIN: i16 = 5;
const OTHERS: i16 = 3;

/// A consumer's subscription to one topic, with `user_data` bytes of user data.
fn subscription(topic: &str, user_data: usize) -> Bytes {
    let length = u8::try_from(topic.len()).expect("it is short");
    [&[0, 0, 0, 0, 0, 1, 0, length], topic.as_bytes(), &vec![0; user_data]].concat().into()
}

impl Fixture {
    fn join(&mut self, member: &str, instance: Option<&str>) -> RequestId {
        self.join_with(JOIN, member, instance, subscription("t", 0))
    }

    fn join_with(
        &mut self,
        version: i16,
        member: &str,
        instance: Option<&str>,
        metadata: Bytes,
    ) -> RequestId {
        let protocol = JoinGroupRequestProtocol { name: "range".to_owned(), metadata };
        let request = JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 20_000,
            member_id: member.to_owned(),
            group_instance_id: instance.map(ToOwned::to_owned),
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            ..Default::default()
        };
        self.send_version(version, Request::JoinGroup(request))
    }

    fn joined(&mut self, id: RequestId) -> JoinGroupResponse {
        self.commit_all();
        match self.response(id) {
            Response::JoinGroup(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Joins as a new client, which first obtains a member id.
    fn join_new(&mut self) -> (String, RequestId) {
        let sent = self.join("", None);
        let told = self.joined(sent);
        assert_eq!(told.error_code, ErrorCode::MemberIdRequired.number());
        (told.member_id.clone(), self.join(&told.member_id, None))
    }

    fn sync(&mut self, member: &str, generation: i32, parts: &[(&str, &str)]) -> RequestId {
        let assignment = |(member, assignment): &(&str, &str)| SyncGroupRequestAssignment {
            member_id: (*member).to_owned(),
            assignment: Bytes::copy_from_slice(assignment.as_bytes()),
        };
        let request = SyncGroupRequest {
            group_id: "g".to_owned(),
            generation_id: generation,
            member_id: member.to_owned(),
            assignments: parts.iter().map(assignment).collect(),
            ..Default::default()
        };
        self.send_version(OTHERS, Request::SyncGroup(request))
    }

    fn assignment(&mut self, id: RequestId) -> (i16, Bytes) {
        self.commit_all();
        match self.response(id) {
            Response::SyncGroup(response) => (response.error_code, response.assignment),
            other => panic!("{other:?}"),
        }
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> i16 {
        let (group_id, member_id) = ("g".to_owned(), member.to_owned());
        let request =
            HeartbeatRequest { group_id, generation_id: generation, member_id, ..Default::default() };
        let id = self.send_version(OTHERS, Request::Heartbeat(request));
        match self.response(id) {
            Response::Heartbeat(response) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    fn send_commit(&mut self, member: &str, generation: i32, retention_time_ms: i64) -> RequestId {
        let partition = OffsetCommitRequestPartition { committed_offset: 5, ..Default::default() };
        let topic = OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id_or_member_epoch: generation,
            member_id: member.to_owned(),
            retention_time_ms,
            topics: vec![topic],
            ..Default::default()
        };
        self.send_version(4, Request::OffsetCommit(request))
    }

    fn commit_offset(&mut self, member: &str, generation: i32) -> i16 {
        let id = self.send_commit(member, generation, -1);
        let answer = match self.answer(id) {
            Some(answer) => answer,
            None => {
                self.commit();
                self.answer(id).expect("it is committed")
            }
        };
        match answer {
            Answer::Message(Response::OffsetCommit(response)) => response.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    /// The static members `a`, which leads, and `b`, in generation 2.
    fn stable_static(&mut self) -> [String; 2] {
        let joining = self.join("", Some("a"));
        let first = self.joined(joining).member_id;
        let joining = self.join("", Some("b"));
        self.join(&first, Some("a"));
        let second = self.joined(joining).member_id;
        let synced = self.sync(&first, 2, &[(&first, "a"), (&second, "b")]);
        assert_eq!(self.assignment(synced).0, 0);
        [first, second]
    }

    /// Two members with assignments.
    fn stable(&mut self) -> (String, String) {
        let (first, joining) = self.join_new();
        let alone = self.joined(joining);
        assert_eq!((alone.generation_id, &alone.leader), (1, &first));
        let own = self.sync(&first, 1, &[(&first, "all")]);
        assert_eq!(self.assignment(own), (0, Bytes::from("all")));
        let (second, joining) = self.join_new();
        assert_eq!(self.heartbeat(&first, 1), ErrorCode::RebalanceInProgress.number());
        let again = self.join(&first, None);
        let (first_joined, second_joined) = (self.joined(again), self.joined(joining));
        assert_eq!([first_joined.generation_id, second_joined.generation_id], [2, 2]);
        assert_eq!(
            (first_joined.members.len(), second_joined.members.len()),
            (2, 0),
            "the leader receives all members"
        );
        let waits = self.sync(&second, 2, &[]);
        assert_eq!(self.answer(waits), None);
        let leads = self.sync(&first, 2, &[(&first, "a"), (&second, "b")]);
        assert_eq!(
            (self.assignment(leads), self.assignment(waits)),
            ((0, Bytes::from("a")), (0, Bytes::from("b")))
        );
        (first, second)
    }
}

#[test]
fn a_join_and_a_leave_each_cause_a_rebalance() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    assert_eq!((fixture.heartbeat(&first, 2), fixture.heartbeat(&second, 2)), (0, 0));
    let request =
        LeaveGroupRequest { group_id: "g".to_owned(), member_id: second.clone(), ..Default::default() };
    let left = fixture.send_version(2, Request::LeaveGroup(request));
    assert!(matches!(fixture.response(left), Response::LeaveGroup(response) if response.error_code == 0));
    assert_eq!(fixture.heartbeat(&second, 2), ErrorCode::UnknownMemberId.number());
    assert_eq!(fixture.heartbeat(&first, 2), ErrorCode::RebalanceInProgress.number());
    let again = fixture.join(&first, None);
    assert_eq!(fixture.joined(again).generation_id, 3);
}

#[test]
fn a_member_whose_heartbeat_waits_behind_backpressure_stays() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    fixture.pass_under_backpressure(60_000);
    assert_eq!([fixture.heartbeat(&first, 2), fixture.heartbeat(&second, 2)], [0, 0]);
}

#[test]
fn a_silent_member_expires_and_its_commits_are_refused() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    assert_eq!((fixture.commit_offset(&second, 2), fixture.commit_offset(&second, 1)), (0, 22));
    for _ in 0..3 {
        fixture.pass(5_000);
        fixture.heartbeat(&first, 2);
    }
    assert_eq!(fixture.heartbeat(&second, 2), ErrorCode::UnknownMemberId.number());
    assert_eq!(fixture.commit_offset(&second, 2), ErrorCode::UnknownMemberId.number());
    let again = fixture.join(&first, None);
    assert_eq!(fixture.joined(again).members.len(), 1);
    // Commits are refused between joining and receiving the assignment.
    assert_eq!(fixture.commit_offset(&first, 3), ErrorCode::RebalanceInProgress.number());
}

#[test]
fn a_member_that_does_not_rejoin_is_removed_at_the_rebalance_timeout() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    let (third, joining) = fixture.join_new();
    let again = fixture.join(&first, None);
    for _ in 0..4 {
        fixture.pass(4_900);
        fixture.heartbeat(&second, 2);
        assert_eq!(fixture.answer(again), None, "the second one may come");
    }
    fixture.pass(500);
    assert_eq!(fixture.joined(again).members.len(), 2);
    assert_eq!((fixture.joined(joining).generation_id, third.is_empty()), (3, false));
}

#[test]
fn a_restarted_static_member_fences_its_predecessor() {
    let mut fixture = Fixture::new();
    let joining = fixture.join("", Some("reporting"));
    let first = fixture.joined(joining);
    assert_eq!((first.error_code, first.generation_id), (0, 1));
    let synced = fixture.sync(&first.member_id, 1, &[(&first.member_id, "all")]);
    assert_eq!(fixture.assignment(synced).0, 0);
    // The restarted process is the same member, and the old process is fenced.
    let joining = fixture.join("", Some("reporting"));
    let again = fixture.joined(joining);
    assert!(again.error_code == 0 && again.member_id != first.member_id);
    let old = fixture.join(&first.member_id, Some("reporting"));
    assert_eq!(fixture.joined(old).error_code, ErrorCode::FencedInstanceId.number());
    let other = fixture.join("somebody else", Some("reporting"));
    assert_eq!(fixture.joined(other).error_code, ErrorCode::FencedInstanceId.number());
}

#[test]
fn a_group_outlives_its_coordinator() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    fixture.pass(9_000);
    fixture.fail_over();
    fixture.pass(9_000);
    assert_eq!((fixture.heartbeat(&first, 2), fixture.commit_offset(&first, 2)), (0, 0));
    assert_eq!(fixture.commit_offset(&first, 1), ErrorCode::IllegalGeneration.number());
    let synced = fixture.sync(&first, 2, &[]);
    assert_eq!(fixture.assignment(synced), (0, Bytes::from("a")));
    // A member that does not find the new coordinator expires, and an empty group stays empty.
    fixture.pass(2_000);
    assert_eq!(fixture.heartbeat(&second, 2), ErrorCode::UnknownMemberId.number());
    fixture.pass(11_000);
    fixture.commit_all();
    fixture.fail_over();
    assert_eq!(fixture.heartbeat(&first, 2), ErrorCode::UnknownMemberId.number());
}

#[test]
fn an_assignment_is_handed_out_when_it_is_committed() {
    let mut fixture = Fixture::new();
    let (member, joining) = fixture.join_new();
    fixture.joined(joining);
    let synced = [fixture.sync(&member, 1, &[(&member, "all")]), fixture.sync(&member, 1, &[])];
    assert_eq!(synced.map(|id| fixture.answer(id)), [None, None]);
    assert_eq!(synced.map(|id| fixture.assignment(id).1), ["all", "all"]);
}

#[test]
fn restarts_of_static_members_cause_no_rebalance() {
    for version in [5, 9] {
        let mut fixture = Fixture::new();
        let mut members = fixture.stable_static();
        for (at, name) in ["a", "b"].into_iter().enumerate() {
            // Sticky assignors send other user data after a restart.
            let joining = fixture.join_with(version, "", Some(name), subscription("t", 9));
            let joined = fixture.joined(joining);
            let leads = name == "a" && version == 9;
            assert_eq!((joined.leader == joined.member_id, joined.skip_assignment), (leads, leads));
            members[at] = joined.member_id;
            fixture.fail_over();
            let synced = fixture.sync(&members[at], 2, &[]);
            assert_eq!(fixture.assignment(synced), (0, Bytes::from(name)));
            assert_eq!(fixture.heartbeat(&members[1 - at], 2), 0);
        }
    }
}

#[test]
fn a_static_member_that_returns_with_other_topics_causes_a_rebalance() {
    let mut fixture = Fixture::new();
    let [first, _] = fixture.stable_static();
    fixture.join_with(JOIN, "", Some("b"), subscription("other", 0));
    assert_eq!(fixture.heartbeat(&first, 2), ErrorCode::RebalanceInProgress.number());
}

#[test]
fn a_large_subscription_is_accepted() {
    let mut fixture = Fixture::new();
    let joining = fixture.join_with(2, "", None, subscription("t", 5 << 20));
    let joined = fixture.joined(joining);
    let synced = fixture.sync(&joined.member_id, 1, &[(&joined.member_id, "all")]);
    assert_eq!((joined.error_code, fixture.assignment(synced)), (0, (0, Bytes::from("all"))));
}

#[test]
fn offsets_are_deleted_unless_a_member_consumes_their_topic() {
    let mut fixture = Fixture::new();
    let (first, _) = fixture.stable();
    assert_eq!(fixture.commit_offset(&first, 2), 0);
    let delete = |fixture: &mut Fixture| {
        let topics = vec![OffsetDeleteRequestTopic { name: "t".to_owned(), partitions: vec![0] }];
        let request = Request::OffsetDelete(OffsetDeleteRequest { group_id: "g".to_owned(), topics });
        let Response::OffsetDelete(response) = fixture.call(0, request) else { panic!("it is answered") };
        (response.topics[0].partitions[0].error_code, fixture.core.state().groups["g"].committed().count())
    };
    assert_eq!(delete(&mut fixture), (ErrorCode::GroupSubscribedToTopic.number(), 1));
    fixture.pass(11_000);
    assert_eq!(delete(&mut fixture), (0, 0));
}

#[test]
fn a_rebalance_waits_for_static_members_until_their_sessions_end() {
    let mut fixture = Fixture::new();
    let [first, second] = fixture.stable_static();
    let request = LeaveGroupRequest { group_id: "g".to_owned(), member_id: first, ..Default::default() };
    fixture.call(2, Request::LeaveGroup(request));
    for _ in 0..6 {
        fixture.pass(5_000);
        assert_eq!(fixture.heartbeat(&second, 2), ErrorCode::RebalanceInProgress.number());
    }
    // It remains static, even if it does not repeat its instance id.
    let joining = fixture.join(&second, None);
    let joined = fixture.joined(joining);
    assert_eq!((joined.generation_id, joined.members[0].group_instance_id.as_deref()), (3, Some("b")));
}

#[test]
fn a_static_leader_that_never_assigns_is_removed() {
    let mut fixture = Fixture::new();
    let joining = fixture.join("", Some("a"));
    let member = fixture.joined(joining).member_id;
    let errors = [(); 4].map(|()| {
        fixture.pass(5_000);
        fixture.heartbeat(&member, 1)
    });
    assert_eq!(errors, [0, 0, 0, ErrorCode::UnknownMemberId.number()]);
}

#[test]
fn unknown_members_get_the_error_codes_of_kafka() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.commit_offset("m", 1), ErrorCode::IllegalGeneration.number());
    assert_eq!((fixture.commit_offset("", -1), fixture.commit_offset("m", 1)), (0, 25));
    let (first, _) = fixture.stable();
    assert_eq!(fixture.commit_offset("", -1), ErrorCode::UnknownMemberId.number());
    let joining = fixture.join(&first, Some("unknown"));
    assert_eq!(fixture.joined(joining).error_code, ErrorCode::UnknownMemberId.number());
    let response = fixture.call(OTHERS, Request::Heartbeat(HeartbeatRequest::default()));
    assert!(matches!(response, Response::Heartbeat(it) if it.error_code == 24));
    let response = fixture.call(OTHERS, Request::SyncGroup(SyncGroupRequest::default()));
    assert!(matches!(response, Response::SyncGroup(it) if it.error_code == 24));
    let response = fixture.call(OTHERS, Request::LeaveGroup(LeaveGroupRequest::default()));
    assert!(matches!(response, Response::LeaveGroup(it) if it.error_code == 24));
}

#[test]
fn an_assignment_beyond_the_memory_of_groups_is_refused() {
    let mut fixture = Fixture::new();
    let (member_id, joining) = fixture.join_new();
    fixture.joined(joining);
    let assignment =
        SyncGroupRequestAssignment { member_id: member_id.clone(), assignment: vec![0; 1 << 20].into() };
    let (group_id, assignments) = ("g".to_owned(), vec![assignment; 256]);
    let request =
        SyncGroupRequest { group_id, generation_id: 1, member_id, assignments, ..Default::default() };
    let synced = fixture.send_version(OTHERS, Request::SyncGroup(request));
    assert_eq!(fixture.assignment(synced).0, ErrorCode::UnknownServerError.number());
}

#[test]
fn the_shortest_session_timeout_is_a_setting() {
    let mut fixture = Fixture::new();
    for (min_session_ms, error) in
        [(10_001, ErrorCode::InvalidSessionTimeout), (10_000, ErrorCode::MemberIdRequired)]
    {
        fixture.core.settings.min_session_ms = min_session_ms;
        let joining = fixture.join("", None);
        assert_eq!(fixture.joined(joining).error_code, error.number());
    }
}
