//! Sends small transactions to the leader in blocks (docs/design/writes.md#blocks).

use std::time::Instant;

use quorumkv_protocol::access::Identity;
use quorumkv_protocol::block::MAX_BLOCK_REQUESTS;
use quorumkv_protocol::command::CommandRequest;
use quorumkv_protocol::extension::ExtensionResponse;
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{ErrorCode, Rejection};
use quorumkv_replica::Proposal;
use tokio::time::sleep_until;

use super::batcher::BatchHandler;
use super::leader::LeaderClient;
use crate::node::LeaderOperation;
use crate::node::replies::failure_of;

/// A block with so many bytes of keys and values takes no more requests.
const FULL_BYTES: usize = 256 << 10;

/// Makes one attempt at each block. It fails the [open calls](crate::node::OpenCalls) that no applied entry answers.
pub(super) struct BlockSender(pub(super) LeaderClient);

#[derive(Default)]
pub(super) struct OpenBlock {
    user: Option<Identity>,
    requests: Vec<CommandRequest>,
    bytes: usize,
}

impl BatchHandler for BlockSender {
    type Call = Proposal;
    type Batch = OpenBlock;
    type Output = ();

    fn accepts(block: &OpenBlock, call: &Proposal) -> bool {
        block.user == call.user && block.requests.len() < MAX_BLOCK_REQUESTS && block.bytes < FULL_BYTES
    }

    fn add(block: &mut OpenBlock, call: Proposal) {
        block.user = call.user;
        block.bytes += call.request.command.transaction().map_or(0, Transaction::bytes);
        block.requests.push(call.request);
    }

    async fn serve(&self, block: OpenBlock, deadline: Instant) {
        let calls = &self.0.node.open_calls;
        let sequences: Vec<u64> = block.requests.iter().map(|call| call.request.sequence).collect();
        let failure = match self.0.send(LeaderOperation::Block(block.requests), block.user, deadline).await {
            Ok(ExtensionResponse::Block(result)) => {
                for (index, failure) in &result.failures {
                    if let Some(&sequence) = sequences.get(usize::from(*index)) {
                        calls.fail(sequence, failure);
                    }
                }
                // The task is aborted long before this ends, unless the node has stopped applying entries.
                sleep_until(deadline.into()).await;
                failure_of(ErrorCode::OutcomeUnknown, "this node has not applied the write in time")
            }
            // The leader is of an older release, and takes the requests one by one.
            Ok(ExtensionResponse::Rejected { reason: Rejection::NotUpgraded, message }) => {
                failure_of(ErrorCode::NotReady, message)
            }
            Ok(_) => failure_of(ErrorCode::OutcomeUnknown, "the leader's response is not that of a block"),
            Err(failure) => failure,
        };
        for sequence in sequences {
            calls.fail(sequence, &failure);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::command::Command;
    use quorumkv_protocol::transaction::Step;
    use quorumkv_protocol::{ClientId, RequestId, Version};

    use super::*;

    fn put(user: Option<&str>, bytes: usize) -> Proposal {
        let steps = vec![Step::Put { key: "k".into(), value: vec![0; bytes - 1].into(), lease: None }];
        let (request, command) = (
            RequestId { client: ClientId::new(1), sequence: 1 },
            Command::Transaction(Transaction { steps }),
        );
        Proposal {
            request: CommandRequest { request, floor: 0, since: Version::ZERO, command },
            user: user.map(|name| Identity { name: name.into(), created: Version::new(1) }),
        }
    }

    /// The leader checks all requests of a block against the rights of its one user.
    #[test]
    fn a_block_takes_no_request_of_another_user() {
        let mut block = OpenBlock::default();
        BlockSender::add(&mut block, put(Some("web"), 1));
        let accepted =
            [Some("web"), Some("root"), None].map(|user| BlockSender::accepts(&block, &put(user, 1)));
        assert_eq!(accepted, [true, false, false]);
    }

    #[test]
    fn a_block_is_bounded_in_requests_and_in_bytes() {
        let filled = |bytes| {
            let mut block = OpenBlock::default();
            while BlockSender::accepts(&block, &put(None, bytes)) {
                BlockSender::add(&mut block, put(None, bytes));
            }
            block.requests.len()
        };
        assert_eq!([1, FULL_BYTES / 8].map(filled), [MAX_BLOCK_REQUESTS, 8]);
    }
}
