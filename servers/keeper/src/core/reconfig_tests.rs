//! Membership changes by the super user.

use quorumkv_mutants::{Mutant, switch_for_this_thread};
use quorumkv_protocol::entry::{Body, Reconfiguration};
use quorumkv_protocol::membership::{Change, Configuration, Member, Replacement};

use super::harness::{Harness, failed, ok};
use super::*;
use crate::core::acl::digest;
use crate::wire::path::CONFIG;
use crate::wire::{ErrorCode, op};

const LIST: &str = "server.1=h1:1:2:participant\nserver.2=h2:1:2:participant\nversion=0";

fn members(numbers: &[u64]) -> Configuration {
    let member = |&n: &u64| Member { node: NodeId::new(n << 56), address: format!("h{n}:1") };
    Configuration::first(numbers.iter().map(member).collect())
}

impl Harness {
    pub(super) fn of_two() -> (Self, ConnectionId) {
        let mut harness = Self::with(State::first(members(&[1, 2])));
        harness.keeper.settings.configuration = Some(LIST.into());
        harness.keeper.settings.super_digest = Some(digest("super:secret"));
        harness.keeper.settings.server = 1;
        harness.keeper.settings.node = NodeId::new(1 << 56);
        harness.input(Input::Lease(0));
        let (client, _) = harness.client(1);
        (harness, client)
    }

    fn reconfigure(&mut self, client: ConnectionId, xid: i32, joining: &str, leaving: &str, version: i64) {
        self.input(Input::Lease(0));
        self.frame(client, |encoder| {
            encoder.int(xid).int(op::RECONFIG).string(joining).string(leaving).int(-1).long(version);
        });
    }

    fn members_are(&mut self, numbers: &[u64]) {
        let configuration = members(numbers);
        let body = Body::Configure(Box::new(Reconfiguration { asked: None, configuration }));
        let entry = self.entry(body);
        self.input(Input::Committed(vec![entry]));
        self.input(Input::Lease(0));
        self.durable();
    }

    fn become_super(&mut self, client: ConnectionId) {
        self.frame(client, |encoder| {
            encoder.int(-4).int(op::AUTH).int(0).string("digest").buffer(Some(b"super:secret"));
        });
        assert_eq!(self.packets(client), [ok(-4)]);
    }
}

#[test]
fn a_reconfiguration_is_answered_when_its_target_is_reached() {
    let (mut harness, client) = Harness::of_two();
    harness.reconfigure(client, 1, "server.3=h3:1:2;3", "", -1);
    harness.keeper.settings.reconfig_enabled = true;
    harness.reconfigure(client, 2, "server.3=h3:1:2;3", "", -1);
    assert_eq!(
        harness.packets(client),
        [failed(1, ErrorCode::ReconfigDisabled), failed(2, ErrorCode::NoAuth)]
    );
    harness.become_super(client);
    harness.reconfigure(client, 3, "server.3=h3:1:2;3", "", 7);
    harness.reconfigure(client, 4, "nonsense", "", 0);
    assert_eq!(
        harness.packets(client),
        [failed(3, ErrorCode::BadVersion), failed(4, ErrorCode::BadArguments)]
    );

    harness.reconfigure(client, 5, "server.3=h3:1:2;3", "2", 0);
    harness.reconfigure(client, 6, "", "3", -1);
    assert_eq!(harness.packets(client), [], "replies are in request order");
    let target = harness.keeper.target_members().expect("it is the leader");
    assert!(target.is_exact && target.servers.keys().eq([&1, &3]));
    harness.members_are(&[1, 2, 3]);
    assert_eq!(harness.packets(client), [], "server 2 is still a member");
    harness.members_are(&[1, 3]);
    assert_eq!(harness.packets(client), [ok(5), failed(6, ErrorCode::ReconfigInProgress)]);

    let node = harness.keeper.tree().get(CONFIG).expect("it is always there");
    let text = String::from_utf8_lossy(node.data().expect("the list")).into_owned();
    let version = format!("version={:x}", node.stat().mzxid);
    assert!(text.contains("server.3=h3:1:2:participant;0.0.0.0:3\n") && text.ends_with(&version), "{text}");
    assert!(!text.contains("server.2") && node.stat().version == -1);
    harness.reconfigure(client, 7, "", "3", node.stat().mzxid);
    harness.members_are(&[1]);
    assert_eq!(harness.packets(client), [ok(7)]);

    harness.frame(client, |encoder| {
        encoder.int(8).int(op::SET_DATA).string(CONFIG).buffer(Some(b"")).int(-1);
    });
    harness.durable();
    assert_eq!(harness.packets(client), [failed(8, ErrorCode::BadArguments)], "the stored list stays");
}

/// Two voters, server 3 as a learner, and a client that may reconfigure them.
fn with_learner() -> (Harness, ConnectionId) {
    let (mut harness, client) = Harness::of_two();
    harness.keeper.settings.reconfig_enabled = true;
    harness.become_super(client);
    harness.keeper.state.members.learners = members(&[3]).voters;
    (harness, client)
}

#[test]
fn the_removal_of_a_server_waits_until_its_replacement_is_abandoned() {
    let (mut harness, client) = with_learner();
    // Server 3 has lost its disk. Its old identity is removed, and the new one is to be promoted.
    let (old, new) = (NodeId::new((3 << 56) | 1), NodeId::new(3 << 56));
    harness.keeper.state.members.replacements = vec![Replacement { old, new }];
    harness.reconfigure(client, 1, "", "3", -1);
    harness.advance(1);
    harness.durable();
    assert_eq!(harness.packets(client), [], "server 3 is about to vote");
    assert_eq!(harness.keeper.steps(), [Change::Remove(new)]);
    harness.members_are(&[1, 2]);
    assert_eq!(harness.packets(client), [ok(1)]);
}

#[test]
fn the_removal_of_a_server_waits_for_its_promotion_in_the_backlog() {
    let (mut harness, client) = with_learner();
    harness.input(Input::MembershipChanging(true));
    harness.reconfigure(client, 1, "", "3", -1);
    let promotion = Reconfiguration { asked: None, configuration: members(&[1, 2, 3]) };
    let entry = harness.entry(Body::Configure(Box::new(promotion)));
    // Watch events have exhausted the turn in which the promotion is committed.
    harness.keeper.event_bytes = usize::MAX;
    harness.keeper.committed(vec![entry]);
    harness.input(Input::MembershipChanging(false));
    harness.durable();
    assert_eq!(harness.packets(client), [], "server 3 votes");
    harness.members_are(&[1, 2]);
    assert_eq!(harness.packets(client), [ok(1)]);
}

#[test]
#[should_panic(expected = "server 3 votes")]
fn the_deliberate_bug_that_ignores_the_backlog_is_found() {
    switch_for_this_thread(Some(Mutant::UnappliedMembersIgnored));
    the_removal_of_a_server_waits_for_its_promotion_in_the_backlog();
}

#[test]
fn a_reconfiguration_with_an_unreachable_server_is_aborted() {
    let (mut harness, client) = Harness::of_two();
    harness.keeper.settings.reconfig_enabled = true;
    harness.become_super(client);
    harness.reconfigure(client, 1, "server.3=h3:1:2;3", "", -1);
    for _ in 0..9 {
        harness.advance(1000);
        harness.input(Input::Lease(0));
        harness.bare(client, -2, op::PING);
        assert_eq!(harness.packets(client), [ok(-2)], "pings are answered meanwhile");
    }
    harness.advance(2000);
    harness.input(Input::Lease(0));
    harness.bare(client, -2, op::PING);
    assert_eq!(harness.packets(client), [failed(1, ErrorCode::NewConfigNoQuorum), ok(-2)]);
    assert!(
        harness.keeper.target_members().is_some_and(|target| target.servers.len() == 2 && !target.is_exact)
    );
}

fn shown(harness: &Harness) -> String {
    String::from_utf8_lossy(&harness.keeper.configuration().expect("it has a list")).into_owned()
}

fn list(numbers: &[u8]) -> BTreeMap<u8, String> {
    numbers.iter().map(|&n| (n, format!("h{n}:1"))).collect()
}

#[test]
fn an_unlisted_voter_is_shown_until_all_listed_servers_agree_to_remove_it() {
    let (mut harness, _) = Harness::of_two();
    harness.members_are(&[1, 2, 3]);
    assert_eq!(shown(&harness), LIST.replace("version", "server.3=h3:1:1:participant\nversion"));
    assert_eq!(harness.keeper.steps(), []);
    harness.keeper.report_list(2, list(&[1, 2, 3]));
    assert_eq!(harness.keeper.steps(), [], "a longer list may be on its way to this server");
    harness.keeper.report_list(2, list(&[1, 2]));
    assert_eq!(harness.keeper.steps(), [Change::Remove(NodeId::new(3 << 56))]);
    harness.members_are(&[1, 2, 3, 4]);
    assert_eq!(harness.keeper.steps(), [], "the listed servers are not a majority");
    harness.members_are(&[1, 2, 3]);
    harness.advance(6000);
    assert_eq!(harness.keeper.steps(), [], "the other server may have been restarted since");
    harness.members_are(&[1]);
    assert_eq!(shown(&harness), "server.1=h1:1:2:participant\nversion=0", "only members are shown");
}

#[test]
fn a_reconfiguration_keeps_unlisted_voters_and_demotes_no_voter() {
    let (mut harness, client) = Harness::of_two();
    harness.keeper.settings.reconfig_enabled = true;
    harness.become_super(client);
    harness.members_are(&[1, 2, 3, 4]);
    harness.reconfigure(client, 1, "server.2=h2:1:2:observer", "", -1);
    assert_eq!(harness.packets(client), [failed(1, ErrorCode::BadArguments)]);
    harness.reconfigure(client, 2, "", "4", -1);
    assert_eq!(harness.keeper.target_members().expect("it is the leader").servers, list(&[1, 2, 3]));
}

#[test]
fn a_wildcard_as_the_own_address_stays_out_of_the_log() {
    let (mut harness, _) = Harness::of_two();
    harness.keeper.settings.configuration = Some(LIST.replace("h1", "0.0.0.0").into());
    assert_eq!(harness.keeper.target_members().expect("it is the leader").servers, list(&[1, 2]));
    harness.keeper.report_list(2, BTreeMap::from([(1, "moved:5".to_owned())]));
    assert_eq!(harness.keeper.target_members().expect("it is the leader").servers[&1], "moved:5");
}

#[test]
fn voters_that_are_listed_as_observers_count_for_a_removal_only_if_they_agree() {
    let (mut harness, _) = Harness::of_two();
    harness.keeper.settings.configuration = Some("server.1=h1:1:2 server.2=h2:1:2:observer".into());
    harness.members_are(&[1, 2, 3]);
    assert_eq!(harness.keeper.steps(), []);
    harness.keeper.report_list(2, list(&[1, 2]));
    assert_eq!(harness.keeper.steps(), [Change::Remove(NodeId::new(3 << 56))]);
}
