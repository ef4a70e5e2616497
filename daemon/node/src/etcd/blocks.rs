//! Sends small transactions to the leader in blocks (docs/design/writes.md#blocks).

use std::time::{Duration, Instant};

use quorumkv_protocol::access::Actor;
use quorumkv_protocol::block::MAX_BLOCK_REQUESTS;
use quorumkv_protocol::command::CommandRequest;
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{ErrorCode, Response};
use quorumkv_replica::Proposal;
use tokio::time::timeout_at;

use super::batcher::BatchHandler;
use super::leader_client::{Attempt, LeaderClient};
use crate::shared::replies::failure_of;
use crate::shared::{LeaderOperation, OpenCalls};

/// A block with so many bytes of keys and values takes no more requests.
const FULL_BYTES: usize = 256 << 10;

/// How long after its deadline a block waits for a response, which may say that nothing was written.
const RESPONSE_GRACE: Duration = Duration::from_millis(50);

/// Makes one attempt at each block. It fails the [`OpenCalls`] that no applied entry answers.
pub(super) struct BlockSender(pub(super) LeaderClient);

#[derive(Default)]
pub(super) struct OpenBlock {
    actor: Actor,
    requests: Vec<CommandRequest>,
    bytes: usize,
}

impl BatchHandler for BlockSender {
    type Call = Proposal;
    type Batch = OpenBlock;
    type Output = ();

    fn accepts(block: &OpenBlock, call: &Proposal) -> bool {
        block.actor == call.actor && block.requests.len() < MAX_BLOCK_REQUESTS && block.bytes < FULL_BYTES
    }

    fn add(block: &mut OpenBlock, call: Proposal) {
        block.actor = call.actor;
        block.bytes += call.request.command.transaction().map_or(0, Transaction::bytes);
        block.requests.push(call.request);
    }

    async fn serve(&self, block: OpenBlock, deadline: Instant) {
        let sequences: Vec<u64> = block.requests.iter().map(|call| call.request.sequence).collect();
        let attempt = self.0.send(LeaderOperation::Block(block.requests), block.actor, deadline);
        fail_unanswered(&self.0.node.open_calls, &sequences, attempt, deadline).await;
    }
}

/// Fails the calls of a block as soon as its attempt shows that no entry will answer them, and at the latest just after
/// the deadline. This future is usually dropped before that, when entries have answered all of them.
async fn fail_unanswered(
    calls: &OpenCalls,
    sequences: &[u64],
    attempt: impl Future<Output = Attempt>,
    deadline: Instant,
) {
    let refusal = async {
        match attempt.await {
            Ok(Response::Block(result)) => {
                for (index, failure) in &result.failures {
                    if let Some(&sequence) = sequences.get(usize::from(*index)) {
                        calls.fail(sequence, failure);
                    }
                }
                // The others are committed, and wait until this node applies them.
                std::future::pending().await
            }
            Ok(_) => failure_of(ErrorCode::OutcomeUnknown, "the leader's response is not that of a block"),
            Err(failure) => failure,
        }
    };
    // An owner whose disk is stalled reads no requests, so an attempt may outlast its deadline.
    let failure = timeout_at((deadline + RESPONSE_GRACE).into(), refusal).await.unwrap_or_else(|_| {
        failure_of(ErrorCode::OutcomeUnknown, "this node has not applied the write in time")
    });
    for &sequence in sequences {
        calls.fail(sequence, &failure);
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::access::Identity;
    use quorumkv_protocol::block::BlockResult;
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
            actor: user.map_or(Actor::Anonymous, |name| {
                Identity { name: name.into(), created: Version::new(1) }.into()
            }),
        }
    }

    /// The leader checks all requests of a block against the rights of its one user.
    #[test]
    fn a_block_takes_no_request_of_another_user() {
        let mut block = OpenBlock::default();
        BlockSender::add(&mut block, put(Some("web"), 1));
        let accepted =
            [Some("web"), Some("root"), None].map(|actor| BlockSender::accepts(&block, &put(actor, 1)));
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

    /// The failures of the two calls of a block whose entries are never applied.
    async fn failures(attempt: impl Future<Output = Attempt>) -> [ErrorCode; 2] {
        let calls = OpenCalls::new(ClientId::new(1));
        let (first, second) = (calls.begin(), calls.begin());
        fail_unanswered(&calls, &[first.id().sequence, second.id().sequence], attempt, Instant::now()).await;
        [first.answer().await, second.answer().await].map(|answer| answer.expect_err("no entry").code)
    }

    #[tokio::test]
    async fn every_call_ends_whether_the_leader_refuses_commits_or_never_answers() {
        use ErrorCode::{DiskFull, NoQuorum, OutcomeUnknown};
        let result = BlockResult { failures: vec![(1, failure_of(DiskFull, ""))] };
        assert_eq!(failures(async { Ok(Response::Block(result)) }).await, [OutcomeUnknown, DiskFull]);
        assert_eq!(failures(async { Err(failure_of(NoQuorum, "")) }).await, [NoQuorum; 2]);
        assert_eq!(failures(std::future::pending()).await, [OutcomeUnknown; 2]);
    }
}
