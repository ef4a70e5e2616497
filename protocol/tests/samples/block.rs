//! Samples of blocks.

use quorumkv_protocol::access::Identity;
use quorumkv_protocol::block::{Block, BlockResult};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::transaction::{Step, Transaction};
use quorumkv_protocol::{ErrorCode, Version};

use super::{key, request_id};

pub(crate) fn request(steps: Vec<Step>) -> CommandRequest {
    let command = Command::Transaction(Transaction { steps });
    CommandRequest { request: request_id(), floor: 127, since: Version::new(41), command }
}

pub(super) fn block() -> Block {
    let user = Some(Identity { name: "web".into(), created: Version::new(40) });
    Block { user, requests: vec![request(vec![Step::Put { key: key(), value: "v".into(), lease: None }])] }
}

pub(super) fn result() -> BlockResult {
    let failure = Failure { code: ErrorCode::DiskFull, message: "full".into(), leader: None, evidence: None };
    BlockResult { failures: vec![(200, failure)] }
}
