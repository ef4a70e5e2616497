//! The writes that this node makes on behalf of etcd's clients: their request ids, and the slots in which applied
//! entries answer them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{ClientId, RequestId};
use quorumkv_replica::requests::Done;

/// The result of a call's applied entry, or why that entry may never come.
type Answer = Result<Done, Box<Failure>>;

/// The unfinished requests of the one client that a node is to its leader.
#[derive(Debug)]
pub(crate) struct OpenCalls {
    client: ClientId,
    slots: Mutex<Slots>,
}

#[derive(Debug)]
struct Slots {
    /// The sequence number of the first slot. All requests below it are finished.
    floor: u64,
    slots: VecDeque<Slot>,
}

#[derive(Debug)]
enum Slot {
    Open(Option<Waker>),
    Answered(Answer),
    Finished,
}

/// A request that may still be sent. It is finished when this is dropped.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    calls: &'a OpenCalls,
    sequence: u64,
    /// The client's floor when the request began.
    pub(crate) floor: u64,
}

impl OpenCalls {
    pub(crate) const fn new(client: ClientId) -> Self {
        Self { client, slots: Mutex::new(Slots { floor: 1, slots: VecDeque::new() }) }
    }

    pub(crate) fn begin(&self) -> Ticket<'_> {
        let Slots { floor, slots } = &mut *self.slots.lock();
        let sequence = *floor + slots.len() as u64;
        slots.push_back(Slot::Open(None));
        Ticket { calls: self, sequence, floor: *floor }
    }

    /// Answers the calls that these applied entries complete.
    pub(crate) fn complete(&self, entries: &[Arc<Entry>]) {
        let mut slots = self.slots.lock();
        if slots.slots.is_empty() {
            return;
        }
        for entry in entries {
            if let Some((completion, version)) = entry.completion().zip(entry.version())
                && mutant!(ForeignEntryAnswersCall => true, else completion.request.client == self.client)
                && let Some(slot) = slots.get(completion.request.sequence)
            {
                slot.answer(|| Ok(Done { version, outcome: completion.outcome }));
            }
        }
    }

    /// Fails the call with this sequence number, unless it has an answer.
    pub(crate) fn fail(&self, sequence: u64, failure: &Failure) {
        if let Some(slot) = self.slots.lock().get(sequence) {
            slot.answer(|| Err(Box::new(failure.clone())));
        }
    }

    /// Fails all calls that have no answer.
    pub(crate) fn fail_all(&self, failure: &Failure) {
        for slot in &mut self.slots.lock().slots {
            slot.answer(|| Err(Box::new(failure.clone())));
        }
    }
}

impl Slots {
    fn get(&mut self, sequence: u64) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(sequence.checked_sub(self.floor)?).ok()?)
    }
}

impl Slot {
    fn answer(&mut self, answer: impl FnOnce() -> Answer) {
        if let Self::Open(waker) = self {
            let waker = waker.take();
            *self = Self::Answered(answer());
            waker.into_iter().for_each(Waker::wake);
        }
    }
}

impl Ticket<'_> {
    /// The identity that each attempt at this request carries.
    pub(crate) const fn id(&self) -> RequestId {
        RequestId { client: self.calls.client, sequence: self.sequence }
    }

    /// Waits for the first answer.
    pub(crate) fn answer(&self) -> impl Future<Output = Answer> {
        poll_fn(|cx| match self.calls.slots.lock().get(self.sequence) {
            Some(Slot::Answered(answer)) => Poll::Ready(answer.clone()),
            Some(Slot::Open(waker)) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            Some(Slot::Finished) | None => unreachable!("only its ticket finishes a call"),
        })
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut slots = self.calls.slots.lock();
        if let Some(slot) = slots.get(self.sequence) {
            *slot = Slot::Finished;
        }
        while slots.slots.pop_front_if(|slot| matches!(slot, Slot::Finished)).is_some() {
            slots.floor += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use quorumkv_protocol::mutation::{Body, Mutation, Outcome};
    use quorumkv_protocol::{EntryId, Epoch, ErrorCode, LogIndex, NodeId};

    use super::*;
    use crate::shared::replies::failure_of;

    fn entry(version: u64, request: RequestId) -> Arc<Entry> {
        let write = Mutation::of_request(request, 0, [].into_iter().collect(), Outcome::Applied);
        let id = EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(version));
        Arc::new(Entry { id, body: Body::Write(write).into() })
    }

    fn answer(ticket: &Ticket) -> Option<Result<u64, ErrorCode>> {
        let answer = ticket.answer().now_or_never()?;
        Some(answer.map(|done| done.version.get()).map_err(|failure| failure.code))
    }

    #[test]
    fn only_its_own_entry_answers_a_call() {
        let calls = OpenCalls::new(ClientId::new(1));
        let (abandoned, first, second) = (calls.begin(), calls.begin(), calls.begin());
        let (gone, foreign) = (abandoned.id(), RequestId { client: ClientId::new(2), ..first.id() });
        drop(abandoned);
        calls.complete(&[entry(5, gone), entry(6, foreign), entry(7, second.id())]);
        assert_eq!([answer(&first), answer(&second)], [None, Some(Ok(7))]);
        calls.fail_all(&failure_of(ErrorCode::OutcomeUnknown, ""));
        assert_eq!([answer(&first), answer(&second)], [Some(Err(ErrorCode::OutcomeUnknown)), Some(Ok(7))]);
    }

    #[test]
    fn the_floor_stays_at_a_failed_call_that_may_be_retried() {
        let calls = OpenCalls::new(ClientId::new(1));
        let (failed, later) = (calls.begin(), calls.begin());
        calls.fail(failed.id().sequence, &failure_of(ErrorCode::NotLeader, ""));
        drop(later);
        assert_eq!(answer(&failed), Some(Err(ErrorCode::NotLeader)));
        assert_eq!(calls.begin().floor, 1);
        drop(failed);
        assert_eq!(calls.begin().floor, 4);
    }
}
