//! The IO of a session's advisory locks: it answers the wrappers, and keeps the cluster's table in step with the
//! session's database.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{Question, Subject, errors};
use crate::core::locks::{Denial, Lock};
use crate::server::Orderer;
use crate::server::front::connection::Front;
use crate::server::front::session::Session;
use crate::server::locks::LockClient;
use crate::storage::postgres::{LockMonitor, Signal};
use crate::wire::{Body, Frame, Message};

/// How long a session may wait for a lock while all writes wait for its turn.
const MAX_WAIT_IN_TURN: Duration = Duration::from_secs(2);

/// The interval at which an answer is given again, since the monitor's connection may have been lost with it.
const ANSWER_AGAIN: Duration = Duration::from_secs(1);

/// How long a server at first keeps a lock that its client cannot have yet, because the database lacks earlier writes.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The part of that which even a shorter `lock_timeout` allows, so that the usual lag does not fail a free lock.
const MIN_CATCH_UP: Duration = Duration::from_millis(250);

/// How long the database may hang while a session has a lock, and waits for the monitor.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

const NO_ZOOKEEPER: &str = "there is no connection to ZooKeeper";

/// Acts for one session on PostgreSQL. Dropping it releases the session's locks.
pub(in crate::server::front) struct Agent<'a> {
    client: LockClient<'a>,
    monitor: &'a LockMonitor,
    orderer: &'a Orderer,
    process: i32,
    has_answered: AtomicBool,
    /// The held locks that unwrapped calls have taken in a turn.
    adopted: Mutex<BTreeSet<Lock>>,
}

/// The work for the session's current statement.
#[derive(Default)]
pub(in crate::server::front) struct Job<'a> {
    question: Option<Question>,
    verdict: Option<BoxFuture<'a, Verdict>>,
    answer: Option<BoxFuture<'a, Message>>,
    watchdog: Option<BoxFuture<'a, Message>>,
}

/// What a session can do about a lock that is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stance {
    Waits,
    YieldsTurn,
    HoldsTurn,
}

enum Verdict {
    Answer(bool),
    Yield(Lock),
    Fail(Message),
}

impl<'a> Agent<'a> {
    /// The agent of the session with this greeting; `None` on SQLite.
    pub(in crate::server::front) fn new(front: &'a Front, greeting: &[Frame]) -> Option<Self> {
        let (locks, monitor) = front.locks.as_ref()?;
        let process = Body(greeting.iter().find(|frame| frame.tag() == b'K')?.body()).i32().ok()?;
        Some(Self {
            client: locks.client(),
            monitor,
            orderer: &front.orderer,
            process,
            has_answered: AtomicBool::new(false),
            adopted: Mutex::default(),
        })
    }

    /// Releases what the last statement has released, before its client learns that it has ended. An error ends
    /// the session.
    pub(in crate::server::front) async fn settle(&self, session: &mut Session) -> Result<(), Message> {
        if session.is_idle() {
            session.locks.position = None;
            let last_write = session.locks.last_write.take();
            if std::mem::take(&mut session.locks.is_unsettled) {
                let holds_any = tokio::select! {
                    biased;
                    holds_any = self.follow_database() => holds_any,
                    error = self.database_hangs() => Err(error),
                };
                session.locks.holds_any = holds_any.map_err(|error| errors::fatal(error, last_write))?;
            }
        }
        Ok(())
    }

    /// Awaits work that can be abandoned. An error ends the session.
    pub(in crate::server::front) async fn unless_lost<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Message> {
        tokio::select! {
            biased;
            () = self.client.lost() => Err(errors::lost()),
            done = work => Ok(done),
        }
    }

    /// Notes the position of the database, before it gets a statement that may lock without asking.
    pub(in crate::server::front) fn before_statement(&self, session: &mut Session) {
        if session.locks.needs_check() {
            session.locks.position.get_or_insert_with(|| self.orderer.position());
        }
    }

    /// Checks that the session may commit its turn. An error ends the session.
    pub(in crate::server::front) async fn before_commit(&self, session: &Session) -> Result<(), Message> {
        let may_hold = session.locks.holds_any || session.locks.is_unsettled;
        if may_hold && !self.client.cover_turn().await { Err(errors::lost()) } else { Ok(()) }
    }

    /// Cancels a statement that holds up all writes while it waits for a lock which only its database knows of.
    pub(in crate::server::front) async fn end_local_wait(&self, session: &mut Session) {
        if self.monitor.end_wait(self.process).await == Ok(true) {
            session.locks.failure = Some(errors::blocks_writes());
        }
    }

    /// Makes the session's locks in the cluster those in its database. Returns whether there are any.
    async fn follow_database(&self) -> Result<bool, Message> {
        let held = self.monitor.held(self.process).await.map_err(errors::unavailable)?;
        self.adopted.lock().retain(|lock| held.contains(lock));
        self.client.retain(&held).await;
        for lock in held.difference(&self.client.held()) {
            self.acquire(*lock, false).await?.map_err(errors::denied)?;
        }
        Ok(!held.is_empty())
    }

    async fn acquire(&self, lock: Lock, waits: bool) -> Result<Result<u64, Denial>, Message> {
        let result = self.client.acquire(lock, waits).await;
        result.ok_or_else(|| errors::unavailable(NO_ZOOKEEPER))
    }

    async fn decide(&self, question: Question, stance: Stance, position: u64) -> Result<Verdict, Message> {
        let (Subject::Try(lock) | Subject::Wait(lock) | Subject::Reserve(lock)) = question.subject else {
            return self.adopt(stance, position).await;
        };
        let (started, was_held) = (Instant::now(), self.client.held().contains(&lock));
        let time_left = || question.lock_timeout.map(|limit| limit.saturating_sub(started.elapsed()));
        let mut patience = CATCH_UP;
        loop {
            let position = match (self.acquire(lock, false).await?, question.subject) {
                (Err(Denial::Busy), Subject::Try(_)) => return Ok(Verdict::Answer(false)),
                (Err(Denial::Busy), _) if stance == Stance::YieldsTurn => return Ok(Verdict::Yield(lock)),
                (Err(Denial::Busy), subject) => {
                    if stance == Stance::Waits && matches!(subject, Subject::Wait(_)) {
                        // The holder may wait for a lock that this message has released.
                        self.follow_database().await?;
                    }
                    self.wait(lock, stance, time_left()).await?
                }
                (result, _) => result.map_err(errors::denied)?,
            };
            let limit = time_left().map_or(patience, |left| left.clamp(MIN_CATCH_UP, patience));
            if timeout(limit, self.orderer.reached(position)).await.is_ok() {
                return Ok(Verdict::Answer(true));
            }
            if !was_held {
                // This server may be stuck, and the clients of the others must not wait for it.
                let mut others = self.client.held();
                others.remove(&lock);
                self.client.retain(&others).await;
            }
            let caught_up = timeout(time_left().unwrap_or(Duration::MAX), self.orderer.reached(position));
            caught_up.await.map_err(|_| errors::timed_out())?;
            if was_held {
                return Ok(Verdict::Answer(true));
            }
            // It makes progress. With a constant lag, its client would otherwise starve.
            patience = patience.saturating_mul(2);
        }
    }

    async fn wait(&self, lock: Lock, stance: Stance, lock_timeout: Option<Duration>) -> Result<u64, Message> {
        let (limit, error) = match lock_timeout.unwrap_or(Duration::MAX) {
            limit if stance == Stance::Waits || limit <= MAX_WAIT_IN_TURN => (limit, errors::timed_out()),
            _ => (MAX_WAIT_IN_TURN, errors::blocks_writes()),
        };
        timeout(limit, self.acquire(lock, true)).await.map_err(|_| error)??.map_err(errors::denied)
    }

    /// Claims the locks that a statement has taken without asking. That is as good as asking first if the
    /// statement has seen the writes of all earlier holders, as one in a turn has.
    async fn adopt(&self, stance: Stance, position: u64) -> Result<Verdict, Message> {
        let held = self.monitor.held(self.process).await.map_err(errors::unavailable)?;
        for lock in held.difference(&self.client.held()) {
            if stance != Stance::Waits {
                self.adopted.lock().insert(*lock);
                self.wait(*lock, stance, None).await?;
            } else if self.acquire(*lock, false).await?.map_err(errors::denied)? > position {
                return Err(errors::unwrapped());
            }
        }
        Ok(Verdict::Answer(true))
    }

    /// Returns only if the database hangs while the session has a lock, which other servers' clients may await.
    async fn database_hangs(&self) -> Message {
        loop {
            sleep(ANSWER_AGAIN).await;
            if !self.client.held().is_empty() && timeout(DATABASE_TIMEOUT, self.monitor.ping()).await.is_err()
            {
                return errors::hung(DATABASE_TIMEOUT);
            }
        }
    }

    /// Returns only if the answer cannot be given.
    async fn answer(&self, id: i32, signal: Signal) -> Message {
        self.has_answered.store(true, Ordering::Relaxed);
        loop {
            if let Err(error) = self.monitor.answer(self.process, id, signal).await {
                return errors::unavailable(error);
            }
            sleep(ANSWER_AGAIN).await;
        }
    }
}

impl Drop for Agent<'_> {
    fn drop(&mut self) {
        if *self.has_answered.get_mut() {
            self.monitor.forget(self.process);
        }
    }
}

impl<'a> Job<'a> {
    /// Starts or ends the work, according to the session's question.
    pub(in crate::server::front) fn follow(&mut self, agent: &'a Agent<'a>, session: &Session) {
        let locks = &session.locks;
        if self.question == locks.question {
            return;
        }
        let stance = match (session.open.has_turn(), locks.can_yield && !session.has_sent_rows()) {
            (false, _) => Stance::Waits,
            (true, true) => Stance::YieldsTurn,
            (true, false) => Stance::HoldsTurn,
        };
        let position = locks.position.unwrap_or_default();
        let decide = |question| async move {
            agent.decide(question, stance, position).await.unwrap_or_else(Verdict::Fail)
        };
        let verdict = locks.question.map(|question| decide(question).boxed());
        let watchdog = locks.question.map(|_| agent.database_hangs().boxed());
        *self = Self { question: locks.question, verdict, answer: None, watchdog };
    }

    /// Does the work, until [`Agent::end_local_wait`] is due. An error ends the session. This is cancel-safe.
    pub(in crate::server::front) async fn run(
        &mut self,
        agent: Option<&'a Agent<'a>>,
        locks: &mut super::SessionLocks,
        is_in_turn: bool,
    ) -> Result<&'a Agent<'a>, Message> {
        let is_involved = locks.holds_any || locks.is_unsettled || locks.needs_check();
        let Some(agent) = agent.filter(|_| is_involved) else { return pending().await };
        let work = async {
            if let (Some(verdict), Some(question)) = (&mut self.verdict, self.question) {
                let signal = match verdict.await {
                    Verdict::Answer(true) => Signal::Yes,
                    Verdict::Answer(false) => Signal::No,
                    Verdict::Yield(lock) => {
                        locks.yields_for = Some(lock);
                        Signal::Error
                    }
                    Verdict::Fail(error) => {
                        locks.failure = Some(error);
                        Signal::Error
                    }
                };
                (self.verdict, self.answer) = (None, Some(agent.answer(question.id, signal).boxed()));
            }
            match &mut self.answer {
                Some(answer) => answer.await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = agent.client.lost() => Err(errors::lost()),
            error = work => Err(error),
            Some(error) = OptionFuture::from(self.watchdog.as_mut()) => Err(error),
            () = sleep(MAX_WAIT_IN_TURN), if is_in_turn => Ok(agent),
        }
    }
}
