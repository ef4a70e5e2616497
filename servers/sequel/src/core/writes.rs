//! The writes of this server's clients that arrive in one message.
//!
//! They wait here for a turn that the server takes for all of them, and are never in the log themselves. So a write
//! can be cancelled, and is certain not to be executed if it is refused.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::request::{MAX_REQUESTS, Request, Work};
use super::sequencer::{MAX_WAITING, QUEUE_TIMEOUT, RESULT_TIMEOUT, Sequencer};
use super::turn::BATCH;
use super::{Answer, Output, Ticket};

/// The tickets from this one on are those of the server's own turns.
const FIRST_TURN: Ticket = 1 << 63;

#[derive(Debug)]
pub(super) struct Write {
    pub(super) ticket: Ticket,
    pub(super) request: Arc<Request>,
    since: i64,
    /// Whether it gets a turn for itself, because it may have spoilt one that it shared.
    pub(super) is_isolated: bool,
    pub(super) is_cancelled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Writes {
    waiting: VecDeque<Write>,
    /// The ticket of the turn that was ordered for them, until that begins.
    ordered: Option<Ticket>,
    turns: u64,
    /// Timeouts count from this time at the earliest.
    excused_until: i64,
}

/// Whether a ticket is that of a turn for waiting writes.
pub(super) const fn is_batch(ticket: Ticket) -> bool {
    ticket >= FIRST_TURN
}

pub(super) fn cancelled() -> Answer {
    Answer::NotOrdered("it was cancelled".to_owned())
}

impl Writes {
    /// Enqueues a write, or returns the reason for rejecting it.
    pub(super) fn add(&mut self, now: i64, ticket: Ticket, request: Request) -> Result<(), &'static str> {
        if self.waiting.len() >= MAX_WAITING {
            return Err("too many requests are queued");
        }
        let request = Arc::new(request);
        self.waiting.push_back(Write {
            ticket,
            request,
            since: now,
            is_isolated: false,
            is_cancelled: false,
        });
        Ok(())
    }

    /// Orders a turn, unless no write waits or one is ordered.
    pub(super) fn order_turn(&mut self, now: i64, sequencer: &mut Sequencer) {
        if self.ordered.is_none() && !self.waiting.is_empty() {
            self.turns += 1;
            let request = Request { work: Work::Turn(BATCH.to_owned()), ..Request::default() };
            let ticket = FIRST_TURN + self.turns;
            self.ordered = sequencer.order(now, ticket, request).ok().map(|()| ticket);
        }
    }

    /// Notes that a turn has begun or failed, so that the writes which remain need another.
    pub(super) fn spend(&mut self, ticket: Ticket) {
        self.ordered.take_if(|ordered| *ordered == ticket);
    }

    /// Takes the writes for one transaction.
    pub(super) fn take(&mut self) -> Vec<Write> {
        let (mut taken, mut notified) = (Vec::<Write>::new(), BTreeSet::new());
        while let Some(next) = self.waiting.pop_front_if(|next| {
            // PostgreSQL merges the identical notifications of a transaction.
            let is_new = match &next.request.work {
                Work::Notify(notifications) => notifications.iter().all(|own| notified.insert(own.clone())),
                _ => true,
            };
            taken.first().is_none_or(|first| is_new && !first.is_isolated && taken.len() < MAX_REQUESTS)
        }) {
            taken.push(next);
        }
        taken
    }

    /// Takes back the writes of a transaction that has not committed.
    pub(super) fn put_back(&mut self, writes: Vec<Write>, outputs: &mut Vec<Output>) {
        for write in writes.into_iter().rev() {
            if write.is_cancelled {
                outputs.push(Output::Answer(write.ticket, cancelled()));
            } else {
                self.waiting.push_front(write);
            }
        }
    }

    /// Cancels a write. Returns whether it was waiting.
    pub(super) fn cancel(&mut self, ticket: Ticket, outputs: &mut Vec<Output>) -> bool {
        let at = self.waiting.iter().position(|write| write.ticket == ticket);
        let removed = at.and_then(|at| self.waiting.remove(at));
        outputs.extend(removed.as_ref().map(|write| Output::Answer(write.ticket, cancelled())));
        removed.is_some()
    }

    /// Restarts all timeouts. Waiting for a turn is like waiting for a lock.
    pub(super) const fn excuse(&mut self, now: i64) {
        self.excused_until = now;
    }

    /// Refuses the writes that have waited too long. `obstacle` is a known reason why none is executed.
    pub(super) fn expire(&mut self, now: i64, obstacle: Option<&str>, outputs: &mut Vec<Output>) {
        let limit = if obstacle.is_some() { QUEUE_TIMEOUT } else { RESULT_TIMEOUT };
        let excused_until = if obstacle.is_some() { i64::MIN } else { self.excused_until };
        while let Some(write) =
            self.waiting.pop_front_if(|write| now - write.since.max(excused_until) > limit)
        {
            let reason = obstacle.unwrap_or("this server has not got a turn to write within 30 s");
            outputs.push(Output::Answer(write.ticket, Answer::NotOrdered(reason.to_owned())));
        }
    }
}
