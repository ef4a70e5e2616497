//! The limits of evaluation, and the edge cases in which it has to agree with etcd.

use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::mutation::{Body, Effect, Entry, MAX_EFFECTS, Mutation, Outcome};
use quorumkv_protocol::range::{KeyValue, RangeOptions, Span};
use quorumkv_protocol::transaction::{Comparison, LeaseUpdate, Operand, Path, Step, Test, Transaction};
use quorumkv_protocol::{
    ClientId, EntryId, Epoch, LeaseId, Limit, LogIndex, NodeId, Rejection, RequestId, Version,
};
use quorumkv_replica::{Log, Machine, Recovered, Settings, Timestamp};

use super::{State, item};
use crate::{EvaluationError, Keyed, query, replay_gets};

const LEASE: LeaseId = LeaseId::new(7);

/// A leader that logs commands on top of a state, and applies none.
struct Leader {
    machine: Keyed<State>,
    log: Log,
}

impl Leader {
    fn new(state: State) -> Self {
        Self { machine: Keyed::new(state), log: Log::recover(&Recovered::fresh()) }
    }

    /// The outcome and the effects of a valid command.
    fn execute(&mut self, command: Command) -> (Outcome, Vec<Effect>) {
        assert_eq!(command.validate(), Ok(()));
        let id = EntryId::new(Epoch::new(1, NodeId::new(1)), self.log.last().next());
        let request = RequestId { client: ClientId::new(1), sequence: id.index.get() };
        let request = CommandRequest { request, floor: 0, since: Version::ZERO, command };
        let mutation: Mutation =
            (self.machine.evaluate(request.into(), &self.log, Timestamp::ZERO, &Settings::default()))
                .expect("the state is readable");
        let result = (mutation.completion.expect("it has a request").outcome, mutation.effects.to_vec());
        let entry = Arc::new(Entry { id, body: Body::Write(mutation).into() });
        self.machine.appended(&entry);
        self.log.append(entry);
        result
    }

    fn transact(&mut self, steps: impl Into<Vec<Step>>) -> (Outcome, Vec<Effect>) {
        self.execute(Command::Transaction(Transaction { steps: steps.into() }))
    }
}

fn state(keys: &[&'static str]) -> State {
    keys.iter().map(|&key| item(key, "v")).collect()
}

fn numbered(count: usize, value: &Bytes) -> State {
    (0..count).map(|key| item(format!("{key:05}"), value.clone())).collect()
}

fn put(key: &'static str) -> Step {
    Step::Put { key: key.into(), value: "new".into(), lease: None }
}

fn delete(from: &'static str, to: &'static str) -> Step {
    Step::Delete { span: Span::range(from, to) }
}

fn get(key: &'static str) -> Step {
    Step::Get { span: Span::key(key), options: RangeOptions::default() }
}

/// A condition without tests.
const fn branch(then: u32, otherwise: u32) -> Step {
    Step::If { tests: Vec::new(), then, otherwise }
}

fn condition(span: Span, comparison: Comparison, operand: Operand) -> Step {
    Step::If { tests: vec![Test { span, comparison, operand }], then: 0, otherwise: 0 }
}

const fn executed(path: u64, deleted: u32) -> Outcome {
    Outcome::Executed { path: Path(path), deleted }
}

const fn rejected(reason: Rejection) -> (Outcome, Vec<Effect>) {
    (Outcome::Rejected(reason), Vec::new())
}

fn validate(steps: impl Into<Vec<Step>>) -> Result<(), Rejection> {
    Transaction { steps: steps.into() }.validate()
}

#[test]
fn no_path_writes_a_key_twice_even_if_it_is_not_taken() {
    let duplicate = |step| Err(Rejection::DuplicateKey { step });
    assert_eq!(validate([put("a"), put("a")]), duplicate(1));
    assert_eq!(validate([put("a"), Step::Delete { span: Span::key("a") }]), duplicate(0));
    assert_eq!(validate([delete("a", "c"), put("b")]), duplicate(1));
    assert_eq!(validate([branch(0, 2), put("a"), put("a")]), duplicate(2));
    assert_eq!(validate([put("a"), branch(1, 0), put("a")]), duplicate(2));
    assert_eq!(validate([branch(1, 1), put("a"), put("a")]), Ok(()));
}

#[test]
fn steps_are_limited() {
    assert_eq!(validate(vec![get("a"); 1024]), Ok(()));
    assert_eq!(validate(vec![get("a"); 1025]), Err(Rejection::LimitExceeded(Limit::Steps)));
}

#[test]
fn overlapping_deletes_delete_each_key_once() {
    let deletes = ["b", "c", "a"].map(|key| Effect::Delete { key: key.into() });
    let result = Leader::new(state(&["a", "b", "c", "d"])).transact([delete("b", "d"), delete("a", "c")]);
    assert_eq!(result, (executed(0, 3), deletes.into()));
}

#[test]
fn a_get_sees_the_steps_before_it_at_the_new_version() {
    let steps =
        vec![get("a"), put("a"), get("a"), delete("b", "c"), get("b"), branch(1, 1), get("c"), get("d")];
    let (version, before) = (Version::new(5), state(&["a", "b", "c", "d"]));
    let reads =
        replay_gets(&Transaction { steps }, Path(0), version, &before).expect("the state is readable");
    let updated = KeyValue { version, count: 2, ..item("a", "new") };
    let items: Vec<_> = reads.into_iter().map(|read| read.items).collect();
    assert_eq!(items, [vec![item("a", "v")], vec![updated], vec![], vec![item("d", "v")]]);
}

#[test]
fn tests_see_the_state_before_the_transaction() {
    let is_absent = condition(Span::key("a"), Comparison::Equal, Operand::Version(Version::ZERO));
    assert_eq!(Leader::new(state(&[])).transact([put("a"), is_absent]).0, executed(1, 0));
}

fn holds(state: &State, span: Span, comparison: Comparison, operand: Operand) -> bool {
    let transaction = Transaction { steps: vec![condition(span, comparison, operand)] };
    query(&transaction, state, Version::new(1), true).expect("it has a result").path.held(0)
}

#[test]
fn an_absent_key_has_zeros_and_no_value_to_compare() {
    let state = state(&["other"]);
    for span in [Span::key("a"), Span::prefix("a"), Span::range("z", "a")] {
        for comparison in [Comparison::Equal, Comparison::NotEqual] {
            assert!(!holds(&state, span.clone(), comparison, Operand::Value(Bytes::new())));
        }
        let zero = Version::ZERO;
        for operand in
            [Operand::Version(zero), Operand::Created(zero), Operand::Count(0), Operand::Lease(None)]
        {
            assert!(holds(&state, span.clone(), Comparison::Equal, operand.clone()));
            assert!(!holds(&state, span.clone(), Comparison::Greater, operand));
        }
    }
}

#[test]
fn a_test_of_a_range_must_hold_for_every_key() {
    let state: State = [item("a", "v"), item("b", "w"), item("c", "v")].into_iter().collect();
    assert!(!holds(&state, Span::ALL, Comparison::Equal, Operand::Value("v".into())));
    assert!(holds(&state, Span::ALL, Comparison::Less, Operand::Value("x".into())));
}

#[test]
fn a_query_does_not_write() {
    let result = query(&Transaction { steps: vec![put("a")] }, &state(&[]), Version::ZERO, true);
    assert_eq!(result, Err(EvaluationError::Rejected(Rejection::MalformedTransaction)));
}

#[test]
fn an_unknown_lease_fails_the_whole_transaction_but_only_on_the_path_taken() {
    let leased = Step::Put { key: "b".into(), value: "v".into(), lease: Some(LEASE) };
    let mut leader = Leader::new(state(&[]));
    assert_eq!(leader.transact([put("a"), leased.clone()]), rejected(Rejection::LeaseNotFound(LEASE)));
    assert_eq!(leader.transact([branch(0, 1), leased.clone()]), (executed(1, 0), Vec::new()));
    let grant = Command::Grant { lease: LEASE, ttl_ms: 1000 };
    assert_eq!(leader.execute(grant.clone()).0, executed(0, 0));
    assert_eq!(leader.execute(grant), rejected(Rejection::LeaseExists(LEASE)));
    assert_eq!(leader.transact([leased]).0, executed(0, 0));
}

#[test]
fn gets_and_compactions_need_history() {
    let mut leader = Leader::new(state(&[]));
    let compact = |version| Command::Compact { version: Version::new(version) };
    assert_eq!(leader.transact([branch(1, 1), put("a"), get("a")]), rejected(Rejection::HistoryOff));
    assert_eq!(leader.execute(compact(1)), rejected(Rejection::HistoryOff));
    leader.execute(Command::SetHistory(Some(Retention::default())));
    assert_eq!(leader.execute(compact(4)), rejected(Rejection::FutureVersion { newest: Version::new(3) }));
    assert_eq!(leader.execute(compact(4)).0, executed(0, 0));
    assert_eq!(leader.execute(compact(4)), rejected(Rejection::Compacted { oldest: Version::new(4) }));
}

fn update(key: &'static str, value: Option<&'static str>, lease: LeaseUpdate) -> Step {
    Step::Update { key: key.into(), value: value.map(Bytes::from), lease }
}

#[test]
fn an_update_keeps_the_value_or_the_lease_of_a_key_that_exists() {
    let mut leader = Leader::new(state(&["a"]));
    let (attach, keep) = (LeaseUpdate::Set(Some(LEASE)), LeaseUpdate::Keep);
    assert_eq!(leader.transact([update("b", None, attach)]), rejected(Rejection::LeaseNotFound(LEASE)));
    assert_eq!(leader.transact([put("c"), update("b", None, keep)]), rejected(Rejection::KeyNotFound));
    leader.execute(Command::Grant { lease: LEASE, ttl_ms: 1000 });
    for (step, value, lease) in [
        (update("a", None, attach), "v", Some(LEASE)),
        (update("a", Some("w"), keep), "w", Some(LEASE)),
        (update("a", None, LeaseUpdate::Set(None)), "w", None),
    ] {
        let written = leader.transact([step]).1[0].item(Version::new(1));
        assert_eq!(written, Some(KeyValue { lease, ..item("a", value) }));
    }
    assert_eq!(validate([put("a"), update("a", None, keep)]), Err(Rejection::DuplicateKey { step: 1 }));
}

#[test]
fn a_get_sees_an_update_before_it() {
    let (steps, version) =
        (vec![update("a", None, LeaseUpdate::Set(Some(LEASE))), get("a")], Version::new(5));
    let reads =
        replay_gets(&Transaction { steps }, Path(0), version, &state(&["a"])).expect("it is readable");
    assert_eq!(reads[0].items, [KeyValue { version, count: 2, lease: Some(LEASE), ..item("a", "v") }]);
}

#[test]
fn the_values_that_updates_keep_are_limited() {
    let mut leader = Leader::new(numbered(2, &vec![0; 6 << 20].into()));
    let result = leader.transact(["00000", "00001"].map(|key| update(key, None, LeaseUpdate::Keep)));
    assert_eq!(result, rejected(Rejection::LimitExceeded(Limit::TransactionBytes)));
}

fn require(version: u64) -> Step {
    Step::RequireVersion { version: Version::new(version) }
}

#[test]
fn a_required_version_is_in_the_history_but_only_on_the_path_taken() {
    let mut leader = Leader::new(state(&[]));
    assert_eq!(leader.transact([require(0)]), rejected(Rejection::HistoryOff));
    leader.transact([put("a")]);
    leader.execute(Command::SetHistory(Some(Retention::default())));
    let third = Version::new(3);
    assert_eq!(leader.transact([put("b"), require(4)]), rejected(Rejection::FutureVersion { newest: third }));
    assert_eq!(leader.transact([put("b"), require(2)]), rejected(Rejection::Compacted { oldest: third }));
    assert_eq!(leader.transact([require(3), require(5), branch(0, 1), require(2)]).0, executed(1, 0));
}

#[test]
fn history_is_complete_only_if_no_key_is_known_to_have_changed() {
    let is_complete = |mut leader: Leader| {
        leader.execute(Command::SetHistory(Some(Retention::default())));
        leader.transact([require(0)]).0 == executed(0, 0)
    };
    let [mut idle, mut emptied, mut restarted] =
        [0, 0, 2].map(|changes| Leader::new(State { changes, ..state(&[]) }));
    idle.execute(Command::Grant { lease: LEASE, ttl_ms: 1000 });
    emptied.transact([put("a")]);
    emptied.transact([delete("a", "b")]);
    restarted.execute(Command::Grant { lease: LEASE, ttl_ms: 1000 });
    restarted.machine.reset(LogIndex::new(1));
    assert_eq!([idle, emptied, restarted].map(is_complete), [true, false, false]);
}

#[test]
fn leases_are_ordered_as_signed_numbers() {
    let state: State =
        [KeyValue { lease: Some(LeaseId::new(u64::MAX)), ..item("a", "v") }].into_iter().collect();
    assert!(holds(&state, Span::key("a"), Comparison::Less, Operand::Lease(None)));
    assert!(holds(&state, Span::key("b"), Comparison::Less, Operand::Lease(Some(LEASE))));
}

#[test]
fn a_long_key_cannot_change_while_history_is_on() {
    let write = Command::Write(Write::Put { key: vec![b'k'; 32_001].into(), value: Bytes::new() });
    let mut leader = Leader::new(state(&[]));
    assert_eq!(leader.execute(write.clone()).0, Outcome::Applied);
    leader.execute(Command::SetHistory(Some(Retention::default())));
    assert_eq!(leader.execute(write), rejected(Rejection::LimitExceeded(Limit::TrackedKeyBytes)));
}

#[test]
fn changed_keys_are_limited() {
    let (all, too_many) =
        (Step::Delete { span: Span::prefix("") }, Rejection::LimitExceeded(Limit::ChangedKeys));
    let mut leader = Leader::new(numbered(MAX_EFFECTS, &Bytes::new()));
    assert_eq!(leader.transact([delete("0", "a"), put("a")]), rejected(too_many));
    assert_eq!(leader.transact(vec![all.clone(); 5]), rejected(too_many), "overlapping deletes walk too far");
    assert_eq!(leader.transact([all.clone()]).1.len(), MAX_EFFECTS);
    assert_eq!(Leader::new(numbered(MAX_EFFECTS + 1, &Bytes::new())).transact([all]), rejected(too_many));
}

#[test]
fn tested_keys_and_bytes_are_limited() {
    let exist = [condition(Span::ALL, Comparison::Greater, Operand::Version(Version::ZERO))];
    let have_values = [condition(Span::ALL, Comparison::NotEqual, Operand::Value(Bytes::new()))];
    let (empty, mebibyte) = (Bytes::new(), Bytes::from(vec![0; 1 << 20]));
    for (steps, most, value, limit) in
        [(exist, 16_384, empty, Limit::TestedKeys), (have_values, 64, mebibyte, Limit::TestedBytes)]
    {
        assert_eq!(Leader::new(numbered(most, &value)).transact(steps.clone()).0, executed(1, 0));
        let result = Leader::new(numbered(most + 1, &value)).transact(steps);
        assert_eq!(result, rejected(Rejection::LimitExceeded(limit)));
    }
}

#[test]
fn ranges_pass_a_limited_number_of_unapplied_deletes() {
    let mut leader = Leader::new(numbered(MAX_EFFECTS, &Bytes::new()));
    leader.transact([Step::Delete { span: Span::ALL }]);
    let is_empty = condition(Span::ALL, Comparison::Equal, Operand::Version(Version::ZERO));
    assert_eq!(leader.transact(vec![is_empty.clone(); 16]).0, executed(0xffff, 0));
    assert_eq!(leader.transact(vec![is_empty; 17]), rejected(Rejection::LimitExceeded(Limit::TestedKeys)));
}

#[test]
fn a_large_transaction_changes_as_many_keys_as_it_asks_for_and_needs_the_next_protocol() {
    let mut leader = Leader::new(numbered(20_000, &Bytes::new()));
    let all = Transaction { steps: vec![Step::Delete { span: Span::prefix("") }] };
    let large = |max_keys| Command::LargeTransaction { transaction: all.clone(), max_keys };
    assert_eq!(leader.transact(all.steps.clone()), rejected(Rejection::LimitExceeded(Limit::ChangedKeys)));
    assert_eq!(leader.machine.protocol(), 4);
    assert_eq!(leader.execute(large(19_999)), rejected(Rejection::LimitExceeded(Limit::LargeKeys)));
    assert_eq!(leader.machine.protocol(), 5, "older releases cannot read that rejection either");
    assert_eq!(leader.execute(large(20_000)).1.len(), 20_000);
}

fn large(steps: impl Into<Vec<Step>>) -> Command {
    Command::LargeTransaction { transaction: Transaction { steps: steps.into() }, max_keys: 100 }
}

#[test]
fn a_transaction_with_too_many_conditions_for_its_path_records_whether_it_has_changed_keys() {
    let mut steps = vec![branch(0, 0); 100];
    steps.extend([branch(1, 1), put("then"), put("otherwise")]);
    let effects = vec![Effect::put("then".into(), "new".into())];
    assert_eq!(Leader::new(state(&[])).execute(large(steps)), (executed(1, 0), effects));
    assert_eq!(Leader::new(state(&[])).execute(large(vec![branch(0, 0); 65])), (executed(0, 0), vec![]));
}

#[test]
fn a_large_transaction_creates_a_key_anew_that_it_has_deleted() {
    let mut leader = Leader::new(state(&["a", "b"]));
    leader.execute(Command::SetHistory(Some(Retention::default())));
    let update = Step::Update { key: "b".into(), value: None, lease: LeaseUpdate::Keep };
    assert_eq!(leader.execute(large([delete("a", "z"), update])), rejected(Rejection::KeyNotFound));
    for steps in [[put("x"), put("c"), put("c")], [put("x"), put("c"), delete("b", "d")]] {
        assert_eq!(leader.execute(large(steps)), rejected(Rejection::DuplicateKey { step: 1 }));
    }
    let effects = vec![Effect::Delete { key: "a".into() }, Effect::put("b".into(), "new".into())];
    let steps = [delete("a", "z"), put("b"), branch(0, 1), delete("a", "z")];
    assert_eq!(leader.execute(large(steps)), (executed(1, 2), effects));
}
