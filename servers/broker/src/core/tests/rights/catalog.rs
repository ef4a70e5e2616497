//! The requests that change and describe users and ACLs.

use quorumkv_protocol::LogIndex;
use quorumkv_replica::{PeerProgress, Timestamp};

use super::*;
use crate::wire::login::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, ScramCredentialDeletion,
    ScramCredentialUpsertion, Sensitive, UserName,
};

fn upsertion(name: &str) -> ScramCredentialUpsertion {
    let (salt, salted_password) = (Bytes::from("salt"), Sensitive(vec![7; 32].into()));
    ScramCredentialUpsertion { name: name.to_owned(), mechanism: 1, iterations: 4_096, salt, salted_password }
}

fn upsert(upsertions: Vec<ScramCredentialUpsertion>) -> Request {
    Request::AlterUserScramCredentials(AlterUserScramCredentialsRequest { upsertions, deletions: Vec::new() })
}

fn remove(name: &str) -> Request {
    let deletions = vec![ScramCredentialDeletion { name: name.to_owned(), mechanism: 1 }];
    Request::AlterUserScramCredentials(AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() })
}

impl Fixture {
    fn administered(&mut self, request: Request) -> Response {
        let id = self.administer(request);
        self.commit_all();
        self.response(id)
    }

    /// The error code and the message of the first result.
    fn outcome(&mut self, request: Request) -> (i16, String) {
        let (code, message) = match self.administered(request) {
            Response::CreateAcls(it) => (it.results[0].error_code, it.results[0].error_message.clone()),
            Response::AlterUserScramCredentials(it) => {
                (it.results[0].error_code, it.results[0].error_message.clone())
            }
            other => panic!("{other:?}"),
        };
        (code, message.unwrap_or_default())
    }
}

#[test]
fn filters_match_as_in_kafka() {
    let read = |topic| allow(Operation::Read, topic);
    let acls = [read("*"), read("ap+"), read("app"), read("app+"), read("b"), deny(Operation::Write, "b")];
    let named = |name: &str, pattern_type_filter| AclFilter {
        resource_name_filter: Some(name.to_owned()),
        pattern_type_filter,
        ..any_acl()
    };
    for (filter, expected) in [
        (any_acl(), 6),
        (named("app", 1), 2),
        (named("app", 2), 4),
        (named("app", 3), 1),
        (named("apple", 4), 0),
        (AclFilter { permission_type: 2, ..any_acl() }, 1),
        (AclFilter { operation: 3, ..any_acl() }, 5),
        (AclFilter { resource_type_filter: 3, ..any_acl() }, 0),
        (AclFilter { principal_filter: Some("User:*".to_owned()), ..any_acl() }, 0),
        (AclFilter { host_filter: Some("*".to_owned()), ..any_acl() }, 6),
    ] {
        let mut fixture = Fixture::with_acls(&acls);
        let Response::DescribeAcls(found) = fixture.administered(Request::DescribeAcls(filter.clone()))
        else {
            panic!()
        };
        let deletion = Request::DeleteAcls(DeleteAclsRequest { filters: vec![filter.clone()] });
        let Response::DeleteAcls(deleted) = fixture.administered(deletion) else { panic!() };
        let described = found.resources.iter().map(|resource| resource.acls.len()).sum();
        let gone = acls.len() - fixture.core.state.catalog.acls().count();
        assert_eq!(
            [described, deleted.filter_results[0].matching_acls.len(), gone],
            [expected; 3],
            "{filter:?}"
        );
    }
}

#[test]
fn invalid_acls_and_credentials_are_refused() {
    let (mut fixture, valid) = (Fixture::new(), creation(&allow(Operation::Read, "t")));
    for invalid in [
        AclCreation { operation: 1, ..valid.clone() },
        AclCreation { permission_type: 1, ..valid.clone() },
        AclCreation { resource_pattern_type: 2, ..valid.clone() },
        AclCreation { resource_type: 4, ..valid.clone() },
        AclCreation { resource_name: String::new(), ..valid.clone() },
        AclCreation { principal: "web".to_owned(), ..valid.clone() },
        AclCreation { principal: "User:CN=web".to_owned(), ..valid.clone() },
        AclCreation { host: "example.com".to_owned(), ..valid },
    ] {
        let request = Request::CreateAcls(CreateAclsRequest { creations: vec![invalid.clone()] });
        assert_eq!(fixture.outcome(request).0, 42, "{invalid:?}");
    }
    for (upsertions, code) in [
        (vec![upsertion("a/b")], 93),
        (vec![upsertion("admin")], 93),
        (vec![ScramCredentialUpsertion { iterations: 4_095, ..upsertion("web") }], 93),
        (vec![ScramCredentialUpsertion { iterations: 16_385, ..upsertion("web") }], 93),
        (vec![ScramCredentialUpsertion { mechanism: 2, ..upsertion("web") }], 93),
        (vec![ScramCredentialUpsertion { mechanism: 3, ..upsertion("web") }], 33),
        (vec![upsertion("web"); 2], 92),
    ] {
        assert_eq!(fixture.outcome(upsert(upsertions.clone())).0, code, "{upsertions:?}");
    }
    assert_eq!(fixture.outcome(remove("web")).0, 91);
    assert!(!fixture.core.state.catalog.is_used() && fixture.core.access.projected().is_none());
}

#[test]
fn users_are_described_without_their_verifiers() {
    let mut fixture = Fixture::new();
    fixture.administered(upsert(vec![upsertion("a"), upsertion("b")]));
    for (names, expected) in
        [(vec![], vec![(0, 1), (0, 1)]), (vec!["a", "b", "b", "c"], vec![(0, 1), (92, 0), (91, 0)])]
    {
        let users = Some(names.into_iter().map(|name| UserName { name: name.to_owned() }).collect());
        let request = Request::DescribeUserScramCredentials(DescribeUserScramCredentialsRequest { users });
        let Response::DescribeUserScramCredentials(response) = fixture.administered(request) else {
            panic!()
        };
        let found: Vec<_> =
            response.results.iter().map(|it| (it.error_code, it.credential_infos.len())).collect();
        assert_eq!(found, expected);
    }
}

#[test]
pub(super) fn a_removed_user_stays_removed_if_its_name_returns() {
    let mut fixture = Fixture::with_acls(&[allow(Operation::Read, "t")]);
    fixture.administered(upsert(vec![upsertion("web")]));
    fixture.principal = user("web", Some(fixture.core.state.catalog.accounts()["web"].serial));
    fixture.administered(upsert(vec![upsertion("web")]));
    let id = fixture.fetch(0, 0, "");
    assert_eq!(fixture.found(id).0, 0, "a new password ends no connection");
    fixture.administer(remove("web"));
    fixture.administered(upsert(vec![upsertion("web")]));
    let id = fixture.fetch(0, 0, "");
    assert!(matches!(fixture.answer(id), Some(Answer::Close(_))));
}

#[test]
pub(super) fn a_change_is_answered_when_the_followers_have_applied_it() {
    let mut fixture = Fixture::new();
    let report = |fixture: &mut Fixture, matched| {
        let (node, matched, heard) = (NodeId::new(2), LogIndex::new(matched), Timestamp::default());
        let follower =
            PeerProgress { node, matched, behind: 0, restoring: false, heard, live: true, caught_up: true };
        fixture.core.handle(fixture.now, Input::Progress(vec![follower]));
        fixture.pass(1);
        fixture.commit_all();
    };
    report(&mut fixture, 0);
    let id = fixture.administer(create(&[allow(Operation::Read, "t")]));
    fixture.commit();
    let change = fixture.committed;
    report(&mut fixture, change);
    assert_eq!(fixture.answer(id), None, "the follower may not know that it is committed");
    report(&mut fixture, u64::MAX);
    assert!(fixture.answer(id).is_some());
    report(&mut fixture, change);
    let id = fixture.administer(delete_all());
    fixture.commit_all();
    fixture.now.monotonic_ms += 5_000;
    fixture.core.handle(fixture.now, Input::Tick);
    let effects = fixture.core.flush();
    assert_eq!((effects.answers[0].0, effects.unreached), (id, vec![broker_number(NodeId::new(2))]));
}
