//! Batches client requests, and appends each batch to the log at least once.
//!
//! A batch is created only after its predecessor is in the log. So batches are never reordered, and requests
//! that arrive meanwhile share the next one (group commit). A create whose response was lost is retried, and
//! all servers skip the duplicate (`applier`).

use std::collections::VecDeque;
use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::{Answer, OWN, Output, Ticket};
use crate::core::request::{Batch, MAX_BATCH, MAX_REQUESTS, Request, Work};

/// The maximum number of unexecuted batches. At the limit, requests wait and form larger batches.
const MAX_SENT: usize = 64;

/// The maximum number of unbatched requests. Further ones are rejected.
pub(super) const MAX_WAITING: usize = 16_384;

/// How long a request may wait for its result, in microseconds. Then its client is told that the outcome is
/// unknown.
pub(super) const RESULT_TIMEOUT: i64 = 30_000_000;

/// How long a request may wait for its batch, in microseconds. Then it is refused.
pub(super) const QUEUE_TIMEOUT: i64 = 5_000_000;

#[derive(Debug)]
pub(super) struct Sequencer {
    sender: u64,
    /// The number of the next batch.
    next: u64,
    connected: bool,
    waiting: VecDeque<Waiting>,
    /// Batches that this server has not executed yet. Their numbers have no gaps.
    sent: VecDeque<Sent>,
    /// Timeouts count from this time at the earliest.
    excused_until: i64,
    /// Whether turns are held back, because this server is catching up.
    pub(super) defers_turns: bool,
}

#[derive(Debug)]
struct Waiting {
    since: i64,
    ticket: Ticket,
    request: Arc<Request>,
}

#[derive(Debug)]
struct Sent {
    batch: Arc<Batch>,
    data: Vec<u8>,
    /// One for each request; `None` for one whose client was answered already.
    tickets: Vec<Option<Ticket>>,
    since: i64,
    place: AppendState,
    /// A lower bound of the log's length when the batch was last created.
    after: u64,
    /// Whether an attempt to create it was interrupted.
    in_doubt: bool,
    /// Whether ZooKeeper rejected its requests, so that it is now empty.
    emptied: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AppendState {
    /// It has to be created, possibly again.
    None,
    /// Its create is in flight.
    InFlight,
    /// It has to be created after a backoff.
    Refused,
    /// It is in the log.
    At(u64),
}

/// What the server knows about an appended batch.
#[derive(Debug)]
pub(super) enum AppendResult {
    /// The znode holds this batch, so it need not be read.
    Known(Arc<Batch>),
    /// The znode has to be read, if a client still waits for it.
    Unknown,
    /// The log was longer before, so it was replaced or rolled back.
    OlderLog,
}

impl Sequencer {
    pub(super) const fn new(sender: u64) -> Self {
        Self {
            sender,
            next: 1,
            connected: false,
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            excused_until: i64::MIN,
            defers_turns: false,
        }
    }

    pub(super) const fn sender(&self) -> u64 {
        self.sender
    }

    pub(super) const fn is_connected(&self) -> bool {
        self.connected
    }

    /// Enqueues a request, or returns the reason for rejecting it.
    pub(super) fn order(&mut self, now: i64, ticket: Ticket, request: Request) -> Result<(), &'static str> {
        if request.size() > MAX_BATCH {
            // ZooKeeper would silently close the connection on every retry.
            return Err("it is too large for ZooKeeper");
        }
        if self.waiting.len() >= MAX_WAITING && ticket != OWN {
            return Err("too many requests are queued");
        }
        self.waiting.push_back(Waiting { since: now, ticket, request: Arc::new(request) });
        Ok(())
    }

    pub(super) const fn connected(&mut self) {
        self.connected = true;
    }

    pub(super) fn lost(&mut self) {
        self.connected = false;
        for sent in self.sent.iter_mut().filter(|sent| sent.place == AppendState::InFlight) {
            sent.place = AppendState::None;
            sent.in_doubt = true;
        }
    }

    /// Appends the next batch, if possible. `wall` is the wall-clock time, and `end` is a position that the
    /// log has reached. New batches are formed only if this server can execute them.
    pub(super) fn send(&mut self, now: i64, wall: i64, end: u64, begins: bool, outputs: &mut Vec<Output>) {
        if !self.connected {
            return;
        }
        for sent in &mut self.sent {
            match sent.place {
                AppendState::InFlight | AppendState::Refused => return,
                AppendState::None => return outputs.push(sent.create(end)),
                AppendState::At(_) => {}
            }
        }
        if begins
            && self.sent.len() < MAX_SENT
            && let Some(mut sent) = self.next_batch(now, wall)
        {
            outputs.push(sent.create(end));
            self.sent.push_back(sent);
        }
    }

    /// Forms a batch from the waiting requests.
    fn next_batch(&mut self, now: i64, wall: i64) -> Option<Sent> {
        let (mut requests, mut tickets, mut size) = (Vec::new(), Vec::new(), 0);
        while let Some(next) = self.waiting.front() {
            if self.defers_turns && matches!(next.request.work, Work::Turn(_)) {
                break;
            }
            size += next.request.size();
            let alone = next.request.needs_own_transaction();
            if !requests.is_empty() && (size > MAX_BATCH || requests.len() == MAX_REQUESTS || alone) {
                break;
            }
            let next = self.waiting.pop_front().expect("the queue is not empty");
            requests.push(next.request);
            tickets.push(Some(next.ticket));
            if alone {
                break;
            }
        }
        if requests.is_empty() {
            return None;
        }
        let number = self.next;
        self.next += 1;
        // The sender id is random, so this is unpredictable without a random source.
        let seed = (self.sender ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31);
        let batch = Batch { sender: self.sender, number, time: wall, seed, requests };
        let data = batch.encode();
        Some(Sent {
            batch: Arc::new(batch),
            data,
            tickets,
            since: now,
            place: AppendState::None,
            after: 0,
            in_doubt: false,
            emptied: false,
        })
    }

    /// The batch with this number, unless it is executed.
    fn sent(&mut self, number: u64) -> Option<&mut Sent> {
        let first = self.sent.front()?.batch.number;
        self.sent.get_mut(usize::try_from(number.checked_sub(first)?).ok()?)
    }

    /// Handles a successful append.
    pub(super) fn appended(&mut self, number: u64, position: u64) -> AppendResult {
        let Some(sent) = self.sent(number) else { return AppendResult::Unknown };
        if position < sent.after {
            return AppendResult::OlderLog;
        }
        sent.place = AppendState::At(position);
        // The znode may come from an attempt before the rejection.
        if sent.emptied { AppendResult::Unknown } else { AppendResult::Known(Arc::clone(&sent.batch)) }
    }

    /// Whether this batch is a turn for which no client waits any more.
    pub(super) fn is_withdrawn_turn(&mut self, number: u64) -> bool {
        self.sent(number).is_some_and(|sent| sent.batch.turn().is_some() && sent.tickets == [None])
    }

    /// Handles ZooKeeper's rejection of a batch. Returns its tickets, and whether an earlier attempt may have
    /// appended it anyway. An empty batch takes its number, since batches leave this queue in numerical
    /// order.
    pub(super) fn refused(&mut self, number: u64) -> (Vec<Ticket>, bool) {
        let Some(sent) = self.sent(number) else { return (Vec::new(), false) };
        let batch = Arc::make_mut(&mut sent.batch);
        batch.requests.clear();
        sent.data = batch.encode();
        sent.emptied = true;
        sent.place = mutant!(RefusedBatchLeavesGap => AppendState::At(u64::MAX), else AppendState::Refused);
        (std::mem::take(&mut sent.tickets).into_iter().flatten().collect(), sent.in_doubt)
    }

    /// Whether this server created the batch, so that clients may be waiting for its results.
    pub(super) const fn is_local(&self, batch: &Batch) -> bool {
        batch.sender == self.sender
    }

    /// Whether this server has a write that is appended or in flight, but not yet executed.
    pub(super) fn has_writes(&self) -> bool {
        self.sent.iter().any(|sent| sent.batch.has_writes())
    }

    /// The ticket of one of this server's turns, while its client waits.
    pub(super) fn ticket(&mut self, turn: &Batch) -> Option<Ticket> {
        *self.sent(turn.number)?.tickets.first()?
    }

    /// Answers a request ahead of its execution, unless it is answered already. Returns its position, if known.
    pub(super) fn withdraw(
        &mut self,
        ticket: Ticket,
        answer: Answer,
        outputs: &mut Vec<Output>,
    ) -> Option<u64> {
        if let Some(at) = self.waiting.iter().position(|waiting| waiting.ticket == ticket) {
            self.waiting.remove(at);
            outputs.push(Output::Answer(ticket, answer));
            return None;
        }
        let sent = self.sent.iter_mut().find(|sent| sent.tickets == [Some(ticket)])?;
        sent.tickets[0] = None;
        outputs.push(Output::Answer(ticket, answer));
        let AppendState::At(position) = sent.place else { return None };
        Some(position)
    }

    /// Restarts all timeouts. Waiting for a turn is like waiting for a lock, and its holder has time limits.
    pub(super) const fn excuse(&mut self, now: i64) {
        self.excused_until = now;
    }

    /// Handles an executed batch. Returns its tickets, if it is one of this server's.
    pub(super) fn executed(&mut self, batch: &Batch) -> Vec<Option<Ticket>> {
        let is_first = self.sent.front().is_some_and(|first| first.batch.number == batch.number);
        if self.is_local(batch) && is_first {
            return self.sent.pop_front().expect("the queue is not empty").tickets;
        }
        Vec::new()
    }

    /// Handles the removal of the batch at this position, and notifies its waiting clients if it was one of
    /// this server's. It is then the oldest, since a batch is removed only once all servers have reached it.
    pub(super) fn removed(&mut self, position: u64, outputs: &mut Vec<Output>) {
        let Some(sent) = self.sent.pop_front_if(|sent| sent.place == AppendState::At(position)) else {
            return;
        };
        let reason = "an operator removed it from the log".to_owned();
        // An interrupted attempt may have left a duplicate.
        let answer = if sent.in_doubt { Answer::Unknown(reason) } else { Answer::NotOrdered(reason) };
        outputs
            .extend(sent.tickets.into_iter().flatten().map(|ticket| Output::Answer(ticket, answer.clone())));
    }

    /// Drops the batches up to this number, which the database has executed. Returns their tickets.
    pub(super) fn reopened(&mut self, last: u64) -> Vec<Ticket> {
        let mut tickets = Vec::new();
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.batch.number <= last) {
            tickets.extend(sent.tickets.into_iter().flatten());
        }
        tickets
    }

    /// Times out waiting requests, and schedules rejected batches for a retry.
    pub(super) fn expire(&mut self, now: i64, outputs: &mut Vec<Output>) {
        for sent in self.sent.iter_mut().filter(|sent| sent.place == AppendState::Refused) {
            sent.place = AppendState::None;
        }
        let excused_until = self.excused_until;
        let age = |since: i64| now - since.max(excused_until);
        while let Some(next) = self.waiting.pop_front_if(|next| age(next.since) > QUEUE_TIMEOUT) {
            let reason = if self.connected {
                "this server is not making progress"
            } else {
                "there is no connection to ZooKeeper"
            };
            outputs.push(Output::Answer(next.ticket, Answer::NotOrdered(reason.to_owned())));
        }
        for sent in self.sent.iter_mut().filter(|sent| age(sent.since) > RESULT_TIMEOUT) {
            for ticket in sent.tickets.iter_mut().filter_map(Option::take) {
                let reason = match sent.place {
                    AppendState::At(_) => "it is in the log, but this server did not finish it within 30 s",
                    _ => "ZooKeeper has not confirmed it",
                };
                outputs.push(Output::Answer(ticket, Answer::Unknown(reason.to_owned())));
            }
        }
    }
}

impl Sent {
    fn create(&mut self, end: u64) -> Output {
        self.place = AppendState::InFlight;
        self.after = end;
        Output::Append { batch: self.batch.number, end, data: self.data.clone() }
    }
}
