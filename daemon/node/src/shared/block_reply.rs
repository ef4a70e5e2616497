//! Joins the responses to the requests of a block into one.

use std::sync::Arc;

use parking_lot::Mutex;
use quorumkv_protocol::Response;
use quorumkv_protocol::block::BlockResult;

use super::ReplyTo;

/// Takes the response to one request of a block.
#[derive(Debug)]
pub(crate) struct PartReply {
    block: Arc<Mutex<BlockReply>>,
    index: u16,
}

#[derive(Debug)]
struct BlockReply {
    /// Dropped unanswered if a part is, because a result would claim that the part is committed.
    reply: Option<ReplyTo>,
    unanswered: usize,
    result: BlockResult,
}

impl ReplyTo {
    /// The replies of the `count` requests of a block. The block is answered when all of them are.
    pub(crate) fn split(self, count: usize) -> impl Iterator<Item = Self> {
        let block = BlockReply { reply: Some(self), unanswered: count, result: BlockResult::default() };
        let parts = std::iter::repeat_n(Arc::new(Mutex::new(block)), count);
        parts.zip(0..).map(|(block, index)| Self::Part(PartReply { block, index }))
    }
}

impl PartReply {
    pub(super) fn send(self, response: Response) {
        let failure = if let Response::Failed(failure) = response { Some(failure) } else { None };
        let block = &mut *self.block.lock();
        block.result.failures.extend(failure.map(|failure| (self.index, failure)));
        block.unanswered -= 1;
        if let Some(reply) = block.reply.take_if(|_| block.unanswered == 0) {
            reply.send(Response::Block(std::mem::take(&mut block.result)));
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.block.lock().reply.as_ref().is_none_or(ReplyTo::is_abandoned)
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::{ErrorCode, Rejection};
    use tokio::sync::oneshot::{self, error::TryRecvError};

    use super::*;

    fn split<const N: usize>() -> ([ReplyTo; N], oneshot::Receiver<Response>) {
        let (reply, response) = oneshot::channel();
        (Vec::from_iter(ReplyTo::Task(reply).split(N)).try_into().unwrap(), response)
    }

    #[test]
    fn the_last_part_answers_the_block_with_all_that_is_not_in_the_log() {
        let ([logged, full, refused], mut response) = split();
        refused.fail(ErrorCode::NotReady, "not ready");
        logged.send(Response::from(Rejection::HistoryOff));
        assert_eq!(response.try_recv(), Err(TryRecvError::Empty));
        full.fail(ErrorCode::DiskFull, "full");
        let Ok(Response::Block(result)) = response.try_recv() else { panic!() };
        let codes = Vec::from_iter(result.failures.iter().map(|(index, failure)| (*index, failure.code)));
        assert_eq!(codes, [(2, ErrorCode::NotReady), (1, ErrorCode::DiskFull)]);
    }

    #[test]
    fn a_dropped_part_leaves_the_block_without_a_result() {
        let ([answered, dropped], mut response) = split();
        drop(dropped);
        answered.fail(ErrorCode::DiskFull, "full");
        assert_eq!(response.try_recv(), Err(TryRecvError::Closed));
    }
}
