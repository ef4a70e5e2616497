//! Gathers the calls that arrive together, so that one task serves them.
//!
//! No call waits for others. The first one spawns the task, and the batch takes calls until that task runs: after the
//! connections that had input at the same time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// How far the deadline of a call may be from that of the first in its batch. All get the latest.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(10);

/// A call looks for its batch among so many of the newest.
const CANDIDATES: usize = 8;

/// The work that a batch of calls shares.
pub(super) trait BatchHandler: Send + Sync + 'static {
    type Call;
    type Batch: Default + Send;
    type Output: Clone + Send + Sync;

    /// Whether a batch that is not empty has room for the call.
    fn accepts(batch: &Self::Batch, call: &Self::Call) -> bool;

    fn add(batch: &mut Self::Batch, call: Self::Call);

    /// Serves a batch. It is called after the last call has joined.
    fn serve(&self, batch: Self::Batch, deadline: Instant) -> impl Future<Output = Self::Output> + Send;
}

/// The output of a batch's task; `None` if the runtime shuts down. The task is aborted when all calls have dropped this.
pub(super) type BatchTask<H> = Shared<BoxFuture<'static, Option<<H as BatchHandler>::Output>>>;

pub(super) struct Batcher<H: BatchHandler> {
    pub(super) handler: H,
    /// The batches whose tasks have not started, oldest first.
    open: Mutex<VecDeque<OpenBatch<H>>>,
}

struct OpenBatch<H: BatchHandler> {
    /// Unique among the open batches.
    number: u64,
    batch: H::Batch,
    first_deadline: Instant,
    deadline: Instant,
    task: BatchTask<H>,
}

impl<H: BatchHandler> Batcher<H> {
    pub(super) fn new(handler: H) -> Arc<Self> {
        Arc::new(Self { handler, open: Mutex::default() })
    }

    /// Adds a call to a batch that has not started.
    pub(super) fn join(self: &Arc<Self>, call: H::Call, deadline: Instant) -> BatchTask<H> {
        let mut batches = self.open.lock();
        let fits = |open: &OpenBatch<H>| {
            let distance = deadline.max(open.first_deadline) - deadline.min(open.first_deadline);
            distance <= DEADLINE_TOLERANCE && H::accepts(&open.batch, &call)
        };
        let found = (0..batches.len()).rev().take(CANDIDATES).find(|&index| fits(&batches[index]));
        let index = found.unwrap_or_else(|| {
            let number = batches.back().map_or(0, |last| last.number + 1);
            let (batch, task) = (H::Batch::default(), self.spawn(number));
            batches.push_back(OpenBatch { number, batch, first_deadline: deadline, deadline, task });
            batches.len() - 1
        });
        let open = &mut batches[index];
        H::add(&mut open.batch, call);
        open.deadline = open.deadline.max(deadline);
        open.task.clone()
    }

    fn spawn(self: &Arc<Self>, number: u64) -> BatchTask<H> {
        let batcher = Arc::clone(self);
        let task = tokio::spawn(async move {
            let (batch, deadline) = batcher.close(number);
            batcher.handler.serve(batch, deadline).await
        });
        AbortOnDropHandle::new(task).map(Result::ok).boxed().shared()
    }

    fn close(&self, number: u64) -> (H::Batch, Instant) {
        let mut batches = self.open.lock();
        let index = batches.partition_point(|open| open.number < number);
        let open = batches.remove(index).expect("only its task removes a batch");
        (open.batch, open.deadline)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::RwLock;
    use tokio::task::yield_now;

    use super::*;

    /// Returns batches of up to three calls, while it is not locked.
    #[derive(Default)]
    struct Echo(RwLock<()>);

    impl BatchHandler for Echo {
        type Call = u8;
        type Batch = Vec<u8>;
        type Output = (Vec<u8>, Instant);

        fn accepts(batch: &Vec<u8>, _: &u8) -> bool {
            batch.len() < 3
        }

        fn add(batch: &mut Vec<u8>, call: u8) {
            batch.push(call);
        }

        async fn serve(&self, batch: Vec<u8>, deadline: Instant) -> Self::Output {
            drop(self.0.read().await);
            (batch, deadline)
        }
    }

    #[tokio::test]
    async fn calls_share_a_batch_if_it_has_room_and_about_their_deadline() {
        let (batcher, now) = (Batcher::new(Echo::default()), Instant::now());
        let after = |ms: u8| now + Duration::from_millis(ms.into());
        let [first, distant, _, _, excess] = [5, 200, 9, 1, 6].map(|ms| batcher.join(ms, after(ms)));
        assert_eq!(first.await, Some((vec![5, 9, 1], after(9))));
        assert_eq!(distant.await, Some((vec![200], after(200))));
        assert_eq!(excess.await, Some((vec![6], after(6))));
    }

    /// A read that joined a barrier in progress could miss a write that was acknowledged before it.
    #[tokio::test]
    async fn no_call_joins_a_batch_that_has_started() {
        let (batcher, now) = (Batcher::new(Echo::default()), Instant::now());
        let held = batcher.handler.0.write().await;
        let early = batcher.join(1, now);
        yield_now().await;
        let late = batcher.join(2, now);
        drop(held);
        assert_eq!([early.await, late.await], [Some((vec![1], now)), Some((vec![2], now))]);
    }

    #[tokio::test]
    async fn a_batch_ends_when_its_last_call_gives_up() {
        let (batcher, now) = (Batcher::new(Echo::default()), Instant::now());
        let _held = batcher.handler.0.write().await;
        for (call, tasks) in [(batcher.join(1, now), 1), (batcher.join(2, now), 0)] {
            drop(call);
            yield_now().await;
            assert_eq!(Arc::strong_count(&batcher) - 1, tasks);
        }
    }
}
