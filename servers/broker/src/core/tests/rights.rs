//! Users and ACLs: the rules of the authorizer, and changes while they are in flight.

mod catalog;
mod matrix;

use super::*;
use crate::core::authorizer::{Authorizer, Resource, User};
use crate::core::catalog::{
    Acl, CLUSTER, CatalogChange, Operation, PatternType, Permission, ResourceType, Rule,
};
use crate::wire::access::{AclCreation, AclFilter, CreateAclsRequest, DeleteAclsRequest};
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};

const REFUSED: i16 = ErrorCode::TopicAuthorizationFailed.number();

fn user(name: &str, serial: Option<u64>) -> Principal {
    Principal::User(Arc::new(User { name: name.to_owned(), is_admin: name == "admin", serial, port: 1 }))
}

/// An ACL of the user `web`. A pattern that ends with `+` is a prefix.
fn acl(permission: Permission, operation: Operation, resource_type: ResourceType, pattern: &str) -> Acl {
    let pattern_type = if pattern.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal };
    let rule = Rule { resource_type, pattern_type, host: "*".to_owned(), operation, permission };
    Acl { user: "web".to_owned(), pattern: pattern.trim_end_matches('+').to_owned(), rule }
}

fn allow(operation: Operation, topic: &str) -> Acl {
    acl(Permission::Allow, operation, ResourceType::Topic, topic)
}

fn deny(operation: Operation, topic: &str) -> Acl {
    acl(Permission::Deny, operation, ResourceType::Topic, topic)
}

fn creation(Acl { user, pattern, rule }: &Acl) -> AclCreation {
    AclCreation {
        resource_type: rule.resource_type.number(),
        resource_name: pattern.clone(),
        resource_pattern_type: rule.pattern_type.number(),
        principal: format!("User:{user}"),
        host: rule.host.clone(),
        operation: rule.operation.number(),
        permission_type: rule.permission.number(),
    }
}

fn create(acls: &[Acl]) -> Request {
    Request::CreateAcls(CreateAclsRequest { creations: acls.iter().map(creation).collect() })
}

fn any_acl() -> AclFilter {
    AclFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }
}

fn delete_all() -> Request {
    Request::DeleteAcls(DeleteAclsRequest { filters: vec![any_acl()] })
}

impl Fixture {
    /// A leader with these ACLs, whose client is `web`.
    fn with_acls(acls: &[Acl]) -> Self {
        let mut fixture = Self::new();
        fixture.change(Change::Catalog(acls.iter().cloned().map(CatalogChange::AddAcl).collect()));
        fixture.principal = user("web", None);
        fixture
    }

    /// Sends a request of the administrator, and commits nothing.
    fn administer(&mut self, request: Request) -> RequestId {
        let client = std::mem::replace(&mut self.principal, user("admin", None));
        let id = self.send_version(*request.key().versions().end(), request);
        self.principal = client;
        id
    }

    fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let (catalog, host) = (&self.core.state.catalog, "::ffff:10.0.0.1".parse().expect("an address"));
        Authorizer { catalog, principal: &self.principal, host }.permits(operation, resource)
    }
}

#[test]
fn acls_follow_the_rules_of_kafka() {
    use Operation::{All, Describe, Read, Write};
    let from = |host: &str| Acl {
        rule: Rule { host: host.to_owned(), ..allow(Read, "app").rule },
        ..allow(Read, "app")
    };
    let of = |user: &str, acl: Acl| Acl { user: user.to_owned(), ..acl };
    for (acls, operation, topic, expected) in [
        (vec![], Read, "app", false),
        (vec![allow(Read, "app")], Read, "app", true),
        (vec![allow(Read, "app")], Read, "app2", false),
        (vec![allow(Read, "app+")], Read, "app2", true),
        (vec![allow(Read, "app+")], Read, "app", true),
        (vec![allow(Read, "app+")], Read, "ap", false),
        (vec![allow(Read, "é+")], Read, "éé", true),
        (vec![allow(Read, "*")], Read, "app", true),
        (vec![allow(Read, "*+")], Read, "app", false),
        (vec![allow(Write, "app")], Read, "app", false),
        (vec![allow(Read, "app"), deny(Read, "a+")], Read, "app", false),
        (vec![allow(All, "*"), of("*", deny(All, "app"))], Describe, "app", false),
        (vec![allow(Write, "app"), deny(Read, "app")], Describe, "app", true),
        (vec![of("*", allow(Read, "app"))], Read, "app", true),
        (vec![of("other", allow(Read, "app"))], Read, "app", false),
        (vec![acl(Permission::Allow, Read, ResourceType::Group, "app")], Read, "app", false),
        (vec![from("10.0.0.1")], Read, "app", true),
        (vec![from("10.0.0.2")], Read, "app", false),
    ] {
        let is_permitted = Fixture::with_acls(&acls).permits(operation, Resource::Topic(topic));
        assert_eq!(is_permitted, expected, "{operation:?} on {topic} with {acls:?}");
    }
    for (allowed, denied, expected) in [
        ("a", "b", true),
        ("a", "a", false),
        ("a+", "a", true),
        ("ab+", "a+", false),
        ("*", "a+", true),
        ("a+", "*", false),
    ] {
        let fixture = Fixture::with_acls(&[allow(Write, allowed), deny(Write, denied)]);
        assert_eq!(fixture.permits(Write, Resource::SomeTopic), expected, "{allowed} but {denied}");
    }
}

#[test]
fn strangers_and_nodes_cannot_manage_acls() {
    let mut fixture = Fixture::new();
    for (principal, code) in [(Principal::Unchecked, 54), (Principal::Anonymous, 31), (Principal::Node, 31)] {
        fixture.principal = principal;
        let response = fixture.call(3, create(&[allow(Operation::All, "*")]));
        assert!(
            matches!(&response, Response::CreateAcls(it) if it.results[0].error_code == code),
            "{response:?}"
        );
        let id = fixture.produce(0, record());
        fixture.commit_all();
        assert_eq!(fixture.produced(id).0, if fixture.principal == Principal::Node { REFUSED } else { 0 });
    }
    assert!(!fixture.core.state.catalog.is_used() && fixture.core.access.projected().is_none());
}

#[test]
fn a_revocation_counts_before_its_commit_and_a_grant_after_it() {
    let mut fixture = Fixture::with_acls(&[]);
    fixture.administer(create(&[allow(Operation::Write, "t")]));
    let early = fixture.produce(0, record());
    fixture.commit_all();
    let permitted = fixture.produce(0, numbered(9, 0, 0));
    fixture.administer(delete_all());
    let (late, retry) = (fixture.produce(0, numbered(9, 0, 1)), fixture.produce(0, numbered(9, 0, 0)));
    assert_eq!(fixture.log.len(), 2, "the permitted batch and the revocation");
    fixture.commit_all();
    let results = [early, permitted, late, retry].map(|id| fixture.produced(id));
    assert_eq!(results, [(REFUSED, -1), (0, 0), (REFUSED, -1), (0, 0)]);
    let actions: Vec<&str> = fixture.audit.iter().map(|record| &*record.action).collect();
    assert_eq!(
        actions[..2],
        ["add ACL: Allow User:web from * Write on Literal Topic t", "Write on the topic t"]
    );
}

#[test]
fn a_revocation_that_was_lost_with_its_leader_is_forgotten() {
    let mut fixture = Fixture::with_acls(&[allow(Operation::Write, "t")]);
    let revocation = fixture.administer(delete_all());
    fixture.log.clear();
    fixture.core.handle(fixture.now, Input::SteppedDown);
    fixture.core.handle(fixture.now, Input::Elected(Epoch::new(1, NodeId::new(1))));
    let id = fixture.produce(0, record());
    fixture.commit_all();
    assert!(matches!(fixture.answer(revocation), Some(Answer::Close(_))));
    assert_eq!(fixture.produced(id), (0, 0));
}

#[test]
fn a_refused_fetch_does_not_reveal_the_end_offset_by_a_delay() {
    let mut fixture = Fixture::with_acls(&[]);
    fixture.fetch(i64::MAX, 0, "");
    assert_eq!(fixture.rounds, 0);
    fixture.principal = user("admin", None);
    fixture.fetch(i64::MAX, 0, "");
    assert_eq!(fixture.rounds, 1);
}

#[test]
fn a_waiting_fetch_ends_with_its_right() {
    let mut fixture = Fixture::with_acls(&[allow(Operation::Read, "t")]);
    let id = fixture.fetch(0, 500, "");
    assert_eq!(fixture.answer(id), None);
    fixture.administer(delete_all());
    fixture.commit_all();
    assert_eq!(fixture.found(id), (REFUSED, None, -1));
}

#[test]
fn metadata_creates_and_reveals_only_what_is_permitted() {
    let ask = |acls: &[Acl], name: Option<&str>| {
        let topic_id = if name.is_some() { Uuid::default() } else { TOPIC.topic };
        let topics = Some(vec![MetadataRequestTopic { name: name.map(str::to_owned), topic_id }]);
        let request =
            MetadataRequest { topics, include_topic_authorized_operations: true, ..Default::default() };
        let Response::Metadata(mut response) = Fixture::with_acls(acls).call(12, Request::Metadata(request))
        else {
            panic!("it is answered")
        };
        let topic = response.topics.remove(0);
        (topic.error_code, topic.name.is_some(), topic.topic_authorized_operations)
    };
    let (read, describe, create) = (1 << 3, 1 << 8, 1 << 5);
    assert_eq!(ask(&[], None), (REFUSED, false, 0));
    assert_eq!(ask(&[allow(Operation::Read, "t")], None), (0, true, read | describe));
    let describes = allow(Operation::Describe, "new");
    assert_eq!(ask(std::slice::from_ref(&describes), Some("new")), (REFUSED, true, describe));
    assert_eq!(
        ask(&[describes.clone(), allow(Operation::Create, "new")], Some("new")),
        (0, true, describe | create)
    );
    let creates = acl(Permission::Allow, Operation::Create, ResourceType::Cluster, CLUSTER);
    assert_eq!(ask(&[describes, creates], Some("new")), (0, true, describe));
}

#[cfg(debug_assertions)]
#[test]
fn every_deliberate_bug_in_the_rights_is_found() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};
    let witnesses: [(Mutant, fn()); 16] = [
        (Mutant::AllowBeatsDeny, acls_follow_the_rules_of_kafka),
        (Mutant::DenialImpliesDescribe, acls_follow_the_rules_of_kafka),
        (Mutant::LiteralAclIsPrefix, acls_follow_the_rules_of_kafka),
        (Mutant::AclTypeIgnored, acls_follow_the_rules_of_kafka),
        (Mutant::AclHostIgnored, acls_follow_the_rules_of_kafka),
        (Mutant::StrangerManagesAcls, strangers_and_nodes_cannot_manage_acls),
        (Mutant::BrokerIsAdmin, strangers_and_nodes_cannot_manage_acls),
        (Mutant::UncommittedDenialIgnored, a_revocation_counts_before_its_commit_and_a_grant_after_it),
        (Mutant::UncommittedAclUsed, a_revocation_counts_before_its_commit_and_a_grant_after_it),
        (Mutant::StoredBatchRefused, a_revocation_counts_before_its_commit_and_a_grant_after_it),
        (Mutant::WaitingFetchUnchecked, a_waiting_fetch_ends_with_its_right),
        (Mutant::TopicCreatedByNaming, metadata_creates_and_reveals_only_what_is_permitted),
        (Mutant::TopicIdUnchecked, matrix::every_request_needs_exactly_its_rights),
        (Mutant::ListsNotFiltered, matrix::lists_have_only_what_the_user_may_describe),
        (Mutant::RecreatedAccountRevives, catalog::a_removed_user_stays_removed_if_its_name_returns),
        (Mutant::AclAnsweredEarly, catalog::a_change_is_answered_when_the_followers_have_applied_it),
    ];
    for (mutant, witness) in witnesses {
        switch_for_this_thread(Some(mutant));
        let is_found = std::panic::catch_unwind(witness).is_err();
        switch_for_this_thread(None);
        assert!(is_found, "{mutant:?} is not found");
    }
}
