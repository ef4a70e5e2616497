//! What a block may hold.

use std::fmt::Display;

use bytes::BytesMut;
use quorumkv_protocol::block::{Block, MAX_BLOCK_REQUESTS};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::range::{RangeOptions, Span};
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test};
use quorumkv_protocol::{Version, frame};

use crate::samples::block::request;

fn put(key: impl Display, bytes: usize) -> Step {
    Step::Put { key: key.to_string().into(), value: vec![0; bytes].into(), lease: None }
}

fn compare_and_put(span: Span) -> Vec<Step> {
    let test = Test { span, comparison: Comparison::Equal, operand: Operand::Version(Version::new(7)) };
    vec![Step::If { tests: vec![test], then: 1, otherwise: 0 }, put("k", 4096)]
}

#[test]
fn only_small_valid_transactions_on_single_keys_travel_in_blocks() {
    let is_valid = |steps| Block::is_valid(&[request(vec![put("first", 1)]), request(steps)]);
    for admitted in [compare_and_put(Span::key("k")), vec![Step::Delete { span: Span::key("k") }]] {
        assert!(is_valid(admitted.clone()), "{admitted:?}");
    }
    for refused in [
        compare_and_put(Span::ALL),
        vec![Step::Delete { span: Span::ALL }],
        vec![Step::Get { span: Span::key("k"), options: RangeOptions::default() }],
        vec![put("k", 32 << 10)],
        (0..17).map(|key| put(key, 1)).collect(),
        vec![put("twice", 1), put("twice", 2)],
        vec![put("", 1)],
    ] {
        assert!(!is_valid(refused.clone()), "{refused:?}");
    }
    assert!(!Block::is_valid(&[]));
    assert!(!Block::is_valid(&[CommandRequest {
        command: Command::SetHistory(None),
        ..request(Vec::new())
    }]));
}

#[test]
fn a_full_block_is_decoded_and_a_longer_one_is_not() {
    let decodes = |count| {
        let (requests, mut body) =
            (vec![request((0..16).map(|key| put(key, 0)).collect()); count], BytesMut::new());
        frame::encode_body(&Block { user: None, requests }, &mut body);
        frame::decode::<Block>(&body).is_ok()
    };
    assert_eq!([MAX_BLOCK_REQUESTS, MAX_BLOCK_REQUESTS + 1].map(decodes), [true, false]);
}
