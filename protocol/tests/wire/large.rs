//! Whatever is within the widened limits can be decoded, and needs protocol version 5.

use bytes::{Bytes, BytesMut};
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::mutation::{Effect, Mutation};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test, Transaction};
use quorumkv_protocol::{Limit, Rejection, Version, frame};

fn encoded(message: &impl serde::Serialize) -> BytesMut {
    let mut body = BytesMut::new();
    frame::encode_body(message, &mut body);
    body
}

fn most(limit: Limit) -> usize {
    limit.value().try_into().unwrap()
}

#[test]
fn the_most_steps_and_tests_fit_the_budget_of_their_frame() {
    let large = |steps, tests| {
        let test = Test { span: Span::key("k"), comparison: Comparison::Equal, operand: Operand::Count(0) };
        let mut steps = vec![Step::RequireVersion { version: Version::ZERO }; steps];
        steps[0] = Step::If { tests: vec![test; tests], then: 0, otherwise: 0 };
        Command::LargeTransaction { transaction: Transaction { steps }, max_keys: 0 }
    };
    let (steps, tests) = (most(Limit::LargeSteps), most(Limit::LargeTests));
    let decoded = frame::decode::<Command>(&encoded(&large(steps, tests))).unwrap();
    assert_eq!((decoded.validate(), decoded.protocol()), (Ok(()), 5));
    assert_eq!(large(steps + 1, 0).validate(), Err(Rejection::LimitExceeded(Limit::LargeSteps)));
    assert_eq!(large(1, tests + 1).validate(), Err(Rejection::LimitExceeded(Limit::LargeTests)));
}

#[test]
fn the_large_entries_of_a_frame_share_the_effects_of_the_largest_one() {
    let deletes = |count| {
        let effects = vec![Effect::Delete { key: "k".into() }; count].into();
        encoded(&Mutation { effects, ..Mutation::default() })
    };
    let largest = deletes(most(Limit::LargeKeys));
    let decodes = |more| frame::decode::<[Mutation; 2]>(&[&largest[..], &deletes(more)].concat()).is_ok();
    assert_eq!([0, 1].map(|more| decodes(most(Limit::ChangedKeys) + more)), [true, false]);
}

#[test]
fn only_a_write_that_older_releases_refuse_needs_the_version() {
    let put =
        |more| Write::Put { key: "k".into(), value: Bytes::from(vec![0; most(Limit::ValueBytes) + more]) };
    assert_eq!([0, 1].map(|more: usize| Command::Write(put(more)).protocol()), [0, 5]);
}

#[test]
fn a_large_transaction_has_any_number_of_conditions_and_the_levels_of_etcd() {
    let condition = |then| Step::If { tests: Vec::new(), then, otherwise: 0 };
    let validate =
        |steps| Command::LargeTransaction { transaction: Transaction { steps }, max_keys: 0 }.validate();
    let nested = |levels| validate((0..levels).rev().map(condition).collect());
    assert_eq!(validate(vec![condition(0); most(Limit::LargeSteps)]), Ok(()));
    assert_eq!([nested(129), nested(130)], [Ok(()), Err(Rejection::LimitExceeded(Limit::LargeNesting))]);
}
