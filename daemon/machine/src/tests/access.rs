//! The leader's check of rights, and changes of users and roles.

use std::sync::Arc;

use quorumkv_protocol::access::{
    AccessChange, AccessSettings, AccessTable, Actor, Denial, Edit, Grant, Hidden, Identity, ROOT_ROLE,
    Record, Right, Role, RowKey, Scope, Stamp, User,
};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::mutation::{Body, Entry, Outcome};
use quorumkv_protocol::transaction::{Step, Transaction};
use quorumkv_protocol::{
    ClientId, EntryId, Epoch, LeaseId, Limit, LogIndex, NodeId, Rejection, RequestId, Version,
};
use quorumkv_replica::{
    AuthorizationError, LeaderTurn, LeaseRequest, Log, Machine, Proposal, Recovered, Reply, Settings,
    Timestamp, Token,
};

use super::State;
use crate::Keyed;

const LEASE: LeaseId = LeaseId::new(7);
const FOREIGN_KEY: Denial = Denial::Lease(Right::Write, LEASE);

/// A leader that logs commands on an empty state, and applies none.
struct Leader {
    machine: Keyed<State>,
    log: Log,
}

impl Leader {
    /// The user `web` has the role `app`, which may write `app/`.
    fn new() -> Self {
        let mut leader =
            Self { machine: Keyed::new(State::default()), log: Log::recover(&Recovered::fresh()) };
        assert_eq!(leader.put([role("app", "app/"), user("web", &["app"])]), Ok(()));
        leader
    }

    fn execute(&mut self, user: Option<&Identity>, command: Command) -> Result<Outcome, Denial> {
        self.execute_as(user.cloned().map_or(Actor::Node, Actor::from), command)
    }

    fn execute_as(&mut self, actor: Actor, command: Command) -> Result<Outcome, Denial> {
        assert_eq!(command.validate(), Ok(()));
        let id = EntryId::new(Epoch::new(1, NodeId::new(1)), self.log.last().next());
        let request = RequestId { client: ClientId::new(1), sequence: id.index.get() };
        let request = CommandRequest { request, floor: 0, since: Version::ZERO, command };
        let proposal = Proposal { request, actor };
        if let Err(AuthorizationError::Denied(denial)) = self.machine.authorize(&proposal, &self.log) {
            return Err(denial);
        }
        let mutation =
            self.machine.evaluate(proposal, &self.log, Timestamp::ZERO, &Settings::default()).unwrap();
        let outcome = mutation.completion.unwrap().outcome;
        let entry = Arc::new(Entry { id, body: Body::Write(mutation).into() });
        assert!(entry.is_applicable());
        self.machine.appended(&entry);
        self.log.append(entry);
        Ok(outcome)
    }

    /// Why `web` may not execute a command.
    fn denial(&mut self, command: Command) -> Option<Denial> {
        self.execute(Some(&self.table().identity("web")), command).err()
    }

    fn renewal_denial(&mut self) -> Option<Denial> {
        self.query_denial(LeaseQuery::Renew { leases: vec![LeaseId::new(1), LEASE] })
    }

    fn query_denial(&mut self, query: LeaseQuery) -> Option<Denial> {
        let (now, actor) = (Timestamp::ZERO, self.table().identity("web").into());
        self.machine.on_lease_request(LeaseRequest { token: Token(1), query, actor, deadline: now }).unwrap();
        let mut replies = Vec::new();
        let mut turn = LeaderTurn {
            now,
            confirmed: now,
            requests_taken: Timestamp::ZERO,
            committed: self.log.last(),
            has_capacity: false,
            is_disk_full: false,
            can_upgrade: false,
            settings: &Settings::default(),
            replies: &mut replies,
            unconfirmed: None,
        };
        assert_eq!(self.machine.lead(&self.log, &mut turn), Ok(None));
        match replies[..] {
            [(_, Reply::NotPermitted(denial))] => Some(denial),
            [(_, Reply::Lease(_))] => None,
            _ => panic!("{replies:?}"),
        }
    }

    fn change(&mut self, edits: Vec<Edit>) -> Result<(), Rejection> {
        match self.execute(None, Command::Access(AccessChange { edits })) {
            Ok(Outcome::Rejected(reason)) => Err(reason),
            _ => Ok(()),
        }
    }

    fn put(&mut self, records: impl IntoIterator<Item = Record>) -> Result<(), Rejection> {
        let table = self.table();
        self.change(
            records.into_iter().map(|record| Edit::put(table.version(&record.key()), record)).collect(),
        )
    }

    fn remove(&mut self, key: RowKey) {
        assert_eq!(self.change(vec![Edit::remove(self.table().version(&key), key)]), Ok(()));
    }

    fn drop_last(&mut self) {
        for dropped in self.log.truncate_after(self.log.last().previous()) {
            self.machine.dropped(&dropped);
        }
    }

    fn table(&self) -> AccessTable {
        let mut table = AccessTable::default();
        let entries =
            (1..=self.log.last().get()).filter_map(|version| self.log.entry(LogIndex::new(version)));
        entries.flat_map(|entry| entry.access_changes()).for_each(|change| table.apply(change));
        table
    }

    /// `web` has attached enough keys to the lease for the leader to remember the check.
    fn with_lease() -> Self {
        let mut leader = Self::new();
        assert_eq!(leader.denial(Command::Grant { lease: LEASE, ttl_ms: 10_000 }), None);
        for key in ["app/1", "app/2", "app/3"] {
            assert_eq!(leader.denial(put(key, Some(LEASE))), None);
        }
        leader
    }
}

fn role(name: &str, prefix: &'static str) -> Record {
    let grants = vec![Grant { scope: Scope::Prefix(prefix.into()), read: false, write: true }];
    Record::Role(Role { grants, ..Role::new(name) })
}

fn user(name: &str, roles: &[&str]) -> Record {
    Record::User(User { roles: roles.iter().map(|&role| role.to_owned()).collect(), ..User::new(name) })
}

fn put(key: &'static str, lease: Option<LeaseId>) -> Command {
    Command::Transaction(Transaction { steps: vec![Step::Put { key: key.into(), value: "v".into(), lease }] })
}

#[test]
fn rights_are_those_at_the_end_of_the_log() {
    let mut leader = Leader::new();
    assert_eq!(leader.denial(put("app/k", None)), None);
    assert_eq!(leader.put([role("app", "other/")]), Ok(()));
    assert_eq!(leader.denial(put("app/k", None)), Some(Denial::Keys(Right::Write)));
    leader.drop_last();
    assert_eq!(
        leader.denial(put("other/k", None)),
        Some(Denial::Keys(Right::Write)),
        "the rights of a dropped entry"
    );
    assert_eq!(leader.denial(put("app/k", None)), None);
}

#[cfg(debug_assertions)]
#[test]
#[should_panic = "the rights of a dropped entry"]
fn rights_that_outlive_their_entry_are_detected() {
    quorumkv_mutants::switch_for_this_thread(Some(quorumkv_mutants::Mutant::DroppedRightsKept));
    rights_are_those_at_the_end_of_the_log();
}

#[test]
fn a_user_keeps_its_identity_until_it_is_removed() {
    let mut leader = Leader::new();
    let web = leader.table().identity("web");
    assert_eq!(leader.put([user("web", &["app", ROOT_ROLE])]), Ok(()));
    assert!(leader.execute(Some(&web), put("any", None)).is_ok());
    leader.remove(RowKey::User("web".into()));
    assert_eq!(leader.put([user("web", &["app"])]), Ok(()));
    assert_eq!(leader.execute(Some(&web), put("app/k", None)), Err(Denial::UserRemoved));
}

#[test]
fn a_lease_with_a_foreign_key_is_not_attached_to_renewed_or_revoked() {
    let mut leader = Leader::with_lease();
    assert_eq!(leader.renewal_denial(), None);
    leader.execute(None, put("foreign", Some(LEASE))).unwrap();
    let assert_is_denied = |leader: &mut Leader| {
        assert_eq!(leader.denial(put("app/4", Some(LEASE))), Some(FOREIGN_KEY), "a lease with a foreign key");
        assert_eq!(leader.denial(Command::Revoke { lease: LEASE }), Some(FOREIGN_KEY));
        assert_eq!(leader.renewal_denial(), Some(FOREIGN_KEY));
    };
    assert_is_denied(&mut leader);
    leader.execute(None, put("foreign", None)).unwrap();
    assert_eq!(leader.renewal_denial(), None);
    leader.drop_last();
    assert_is_denied(&mut leader);
}

#[test]
fn the_check_of_a_lease_ends_with_the_rights_that_passed_it() {
    let mut leader = Leader::with_lease();
    assert_eq!(leader.put([role("app", "app/1")]), Ok(()));
    assert_eq!(leader.renewal_denial(), Some(FOREIGN_KEY));
}

#[cfg(debug_assertions)]
#[test]
#[should_panic = "a lease with a foreign key"]
fn a_check_that_outlives_a_foreign_key_is_detected() {
    quorumkv_mutants::switch_for_this_thread(Some(quorumkv_mutants::Mutant::LeaseCheckKept));
    a_lease_with_a_foreign_key_is_not_attached_to_renewed_or_revoked();
}

#[test]
fn a_change_is_atomic() {
    let mut leader = Leader::new();
    let before = leader.table();
    let edits = [user("new", &[]), user("web", &[])].map(|record| Edit::put(Version::ZERO, record));
    assert_eq!(leader.change(edits.into()), Err(Rejection::AccessChanged));
    assert_eq!(leader.put([user("new", &[]), user("web", &["unknown"])]), Err(Rejection::RoleNotFound));
    let removal = Edit::remove(Version::new(1), RowKey::Role("app".into()));
    let edits = vec![removal, Edit::put(Version::ZERO, user("new", &["app"]))];
    assert_eq!(leader.change(edits), Err(Rejection::RoleNotFound));
    assert_eq!(leader.table(), before);
}

#[test]
fn a_role_that_is_created_again_has_no_users() {
    let mut leader = Leader::new();
    leader.remove(RowKey::Role("app".into()));
    assert_eq!(leader.put([role("app", "app/")]), Ok(()));
    assert_eq!(leader.denial(put("app/k", None)), Some(Denial::Keys(Right::Write)));
}

#[test]
fn the_table_is_limited_and_a_full_one_can_shrink() {
    let mut leader = Leader::new();
    assert_eq!(leader.put((2..Limit::AccessRows.value()).map(|n| user(&n.to_string(), &["app"]))), Ok(()));
    assert_eq!(leader.put([user("new", &[])]), Err(Rejection::LimitExceeded(Limit::AccessRows)));
    let grant = Grant { scope: Scope::Key(vec![b'k'; 60_000].into()), read: true, write: true };
    let large = Record::Role(Role { grants: vec![grant; 100], ..Role::new("app") });
    assert_eq!(leader.put([large]), Err(Rejection::LimitExceeded(Limit::AccessBytes)));
    leader.remove(RowKey::Role("app".into()));
    assert!(leader.table().users().all(|user| user.roles.is_empty()));
}

fn settings(auth_enabled: bool, key: &str) -> Record {
    Record::Settings(AccessSettings { auth_enabled, token_key: Some(Hidden::new(key)) })
}

#[test]
fn an_uncommitted_auth_enable_refuses_anonymous_writes_and_changes_of_members() {
    let mut leader = Leader::new();
    let denials = |leader: &mut Leader, actor: Actor| {
        let change = leader.machine.authorize_change(&actor, &leader.log).err();
        (leader.execute_as(actor, put("k", None)).err(), change)
    };
    assert_eq!(denials(&mut leader, Actor::Anonymous), (None, None));
    assert_eq!(leader.put([settings(true, "key")]), Ok(()));
    assert_eq!(denials(&mut leader, Actor::Anonymous), (Some(Denial::NoLogin), Some(Denial::NoLogin)));
    assert_eq!(denials(&mut leader, Actor::Node), (None, None));
    let web = leader.table().identity("web").into();
    assert_eq!(denials(&mut leader, web).1, Some(Denial::Operate));
}

#[test]
fn a_login_ends_with_its_password_and_a_token_also_with_its_key() {
    let with = |password: &str| {
        let verifier = Some(Hidden::new(password));
        Record::User(User { verifier, roles: vec!["app".to_owned()], ..User::new("web") })
    };
    let mut leader = Leader::new();
    assert_eq!(leader.put([with("hash"), settings(true, "key")]), Ok(()));
    let table = leader.table();
    let stamps = [None, Some(Stamp::of_password(&table, "web")), Some(Stamp::of_token(&table, "web"))];
    let outdated = Some(Denial::LoginOutdated);
    for (change, expected) in [
        (with("verifier hash"), [None, None, None]),
        (settings(true, "another key"), [None, None, outdated]),
        (with("another-hash"), [None, outdated, outdated]),
    ] {
        assert_eq!(leader.put([change]), Ok(()));
        let actors = stamps.map(|stamp| Actor::User { identity: table.identity("web"), stamp });
        assert_eq!(actors.map(|actor| leader.execute_as(actor, put("app/k", None)).err()), expected);
    }
}

#[test]
fn a_list_of_leases_needs_the_right_to_read_their_keys() {
    let mut leader = Leader::with_lease();
    let list = |limit| LeaseQuery::List { from: LeaseId::new(0), limit };
    assert_eq!(leader.query_denial(list(100)), Some(Denial::Keys(Right::Read)));
    assert_eq!(leader.query_denial(list(1)), None);
    let grants = vec![Grant { scope: Scope::Prefix("app/".into()), read: true, write: false }];
    assert_eq!(leader.put([Record::Role(Role { grants, ..Role::new("app") })]), Ok(()));
    assert_eq!(leader.query_denial(list(100)), None);
}
