//! Moves messages between a client, its session, its database and the log.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use quorumkv_secure::{Event, Record, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::timeout;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::connection::{CLOSE_TIMEOUT, Front};
use super::locks::{self, Agent, Job, WriteOutcome};
use super::session::Session;
use super::startup;
use super::turns::{self, Command, Slot};
use super::waiting::cancellation;
use crate::core::Answer;
use crate::core::request::Request;
use crate::core::turn::SKIPS;
use crate::server::migration;
use crate::storage::postgres::Connected;
use crate::storage::stream;
use crate::wire::{Frame, MAX_DATABASE_FRAME, Message, WireError, frame};

/// The number of bytes that a client may pipeline.
const READ_AHEAD: usize = 64 * 1024;

pub(super) const CLIENT_BUFFER: usize = 8 * 1024;
const DATABASE_BUFFER: usize = 16 * 1024;

/// Buffers are freed after a response larger than this.
const LARGE_ANSWER: usize = 16 << 20;

impl Front {
    /// Records that a session was denied a write.
    fn audit_denial(&self, client: &Stream, session: &Session) {
        self.security.audit(Record {
            event: Event::Refusal,
            user: session.settings.login.as_deref(),
            address: client.tcp().peer_addr().ok(),
            action: "write",
            succeeded: false,
        });
    }

    /// Relays messages until one side closes its connection.
    pub(super) async fn relay(
        &self,
        client: &mut Stream,
        received: BytesMut,
        connected: Connected,
        session: &mut Session,
        cancelled: &Notify,
    ) -> io::Result<()> {
        let Connected { stream: database, greeting } = connected;
        let agent = Agent::new(self, &greeting);
        frame(&mut session.to_client, b'R', |out| out.put_i32(0));
        for frame in greeting {
            // Between responses, the session forwards everything that it need not rewrite.
            if matches!(frame.tag(), b'K' | b'Z') {
                session.to_client.put_slice(frame.bytes());
            } else {
                session.on_database(&frame);
            }
        }
        let description = std::mem::take(&mut session.client);
        let mut pump = Pump {
            front: self,
            client,
            received,
            database,
            answers: BytesMut::with_capacity(DATABASE_BUFFER),
            replaced: Box::pin(session.replaced.clone().cancelled_owned()),
            session,
            description: &description,
            turn: Slot::Empty,
            agent: agent.as_ref(),
            job: Job::default(),
            cancelled,
            cancellation: Box::pin(cancelled.notified()),
            draining: Box::pin(self.draining.child_token().cancelled_owned()),
        };
        let Err(end) = pump.run().await;
        // The turn and the locks must not wait for a client that does not read.
        drop(pump);
        drop(agent);
        match end {
            Stop::Closed => Ok(()),
            Stop::Broken(error) => Err(error),
            Stop::Fatal(error) => {
                timeout(CLOSE_TIMEOUT, startup::refuse(client, &session.last_error(*error))).await?
            }
        }
    }
}

/// The IO state of one connection.
struct Pump<'a> {
    front: &'a Front,
    client: &'a mut Stream,
    received: BytesMut,
    database: stream::Stream,
    answers: BytesMut,
    replaced: Pin<Box<WaitForCancellationFutureOwned>>,
    session: &'a mut Session,
    description: &'a str,
    turn: Slot<'a>,
    agent: Option<&'a Agent<'a>>,
    job: Job<'a>,
    cancelled: &'a Notify,
    /// It lasts for a whole wait, so that no cancel request falls between two ticks.
    cancellation: Pin<Box<Notified<'a>>>,
    /// Polling a token takes its lock, so each session has its own.
    draining: Pin<Box<WaitForCancellationFutureOwned>>,
}

/// Why a connection ends.
enum Stop {
    Closed,
    Broken(io::Error),
    Fatal(Box<Message>),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Broken(error)
    }
}

impl From<Message> for Stop {
    fn from(error: Message) -> Self {
        Self::Fatal(Box::new(error))
    }
}

impl Pump<'_> {
    async fn run(&mut self) -> Result<Infallible, Stop> {
        loop {
            if let Some(agent) = self.agent {
                self.job.follow(agent, self.session);
                let limits = self.session.limits();
                self.turn.limit(limits, agent.settle(self.session)).await??;
            }
            self.take_messages().await?;
            if let Some(command) = self.session.turn_command.take() {
                self.obey(command).await?;
                continue;
            }
            if let Some(catalog) = self.front.catalog.as_ref().filter(|_| self.session.awaits_catalog()) {
                let is_read = self.session.is_classifying();
                self.session.on_catalog(if is_read {
                    catalog.for_reads().await
                } else {
                    catalog.current().await
                });
                // After a rejection, the client's next message may already be buffered.
                continue;
            }
            self.flush().await?;
            if self.session.has_ended() {
                return Err(Stop::Closed);
            }
            let Some(request) = self.session.take_order() else {
                self.await_event().await?;
                continue;
            };
            let answer = self.order(request).await?;
            self.session.on_answer(answer);
        }
    }

    /// A barrier can wait for ZooKeeper for longer than the session's locks last. A write has to await its outcome.
    async fn order(&mut self, request: Request) -> Result<Answer, Stop> {
        let agent = self.agent.filter(|_| self.session.locks.holds_any && request.is_barrier());
        let database = (&mut self.database, &mut self.answers);
        let ordered = self.front.order(self.session, database, self.cancelled, request);
        Ok(locks::explain_reply(match agent {
            Some(agent) => agent.unless_lost(ordered).await??,
            None => ordered.await?,
        }))
    }

    /// Passes the client's buffered messages to the session, as far as that is ready for them.
    async fn take_messages(&mut self) -> Result<(), Stop> {
        let Self { front, client, received, session, turn, .. } = self;
        // The status is shared between threads, so it is read once per burst of messages.
        let mut serves = false;
        while session.awaits_client()
            && let Some(message) = next(client, received, session, turn).await?
        {
            serves = serves || front.orderer.is_serving();
            if session.is_between_transactions() && !serves {
                startup::send(client, &session.to_client).await?;
                session.to_client.clear();
                // The database has lost commits, so it may show older data than this client has seen.
                front.wait_until_serving().await?;
            }
            if session.replaced.is_cancelled() {
                // `await_event` ends the session, after the answers to its earlier messages.
                break;
            }
            migration::on_message(message.tag(), message.body().len()).await;
            session.on_client(message);
        }
        Ok(())
    }

    async fn obey(&mut self, command: Command) -> Result<(), Stop> {
        match command {
            Command::Take => {
                self.session.locks.last_write = None;
                self.cancellation.set(self.cancelled.notified());
                let client =
                    [self.description, if self.session.locks.expected.skips { SKIPS } else { "" }].concat();
                self.turn = Slot::take(&self.front.orderer, client, self.session.locks.expected);
            }
            Command::Fill(filling) => {
                if let Some(agent) = self.agent {
                    agent.before_commit(self.session).await?;
                }
                let (turn, database) = (self.turn.release(), (&mut self.database, &mut self.answers));
                match turn {
                    // The future is large, and most sessions never need it.
                    Some(turn) => Box::pin(self.front.commit(self.session, database, turn, *filling)).await?,
                    None => self.session.on_not_committed(Answer::NotOrdered("it has no turn".to_owned())),
                }
            }
            Command::Withdraw => self.turn = Slot::Empty,
        }
        Ok(())
    }

    /// Sends the session's output to the client.
    async fn flush(&mut self) -> io::Result<()> {
        let Self { front, client, answers, session, turn, .. } = self;
        if session.to_client.is_empty() {
            return Ok(());
        }
        for _ in 0..session.take_denials() {
            front.audit_denial(client, session);
        }
        let limits = session.limits();
        tokio::select! {
            biased;
            sent = startup::send(client, &session.to_client) => sent?,
            // The client does not read, and has a part of a message.
            _ = turn.event(limits, true), if turn.is_held() => return Err(io::ErrorKind::TimedOut.into()),
        }
        if session.to_client.len() > LARGE_ANSWER {
            // Both buffers would keep the size of the largest row for as long as the session lasts.
            session.to_client = BytesMut::new();
            *answers = BytesMut::from(&answers[..]);
        }
        session.to_client.clear();
        Ok(())
    }

    async fn await_event(&mut self) -> Result<(), Stop> {
        let Self { client, received, database, answers, session, turn, .. } = self;
        rewind(received, CLIENT_BUFFER);
        rewind(answers, DATABASE_BUFFER);
        if let Some(agent) = self.agent {
            agent.before_statement(session);
        }
        let limits = session.limits();
        let has_output = database.write.has_pending(&session.to_database);
        let (awaits_client, awaits_turn) = (session.awaits_client(), session.awaits_turn());
        let (works_in_turn, may_drain) =
            (turn.is_held() && !session.is_idle(), session.is_between_transactions());
        tokio::select! {
            // Send a pending query before polling anything else, unless the session has lost its locks.
            biased;
            due = self.job.run(self.agent, &mut session.locks, works_in_turn) => {
                let write = session.is_repeating().then_some(WriteOutcome::Committed);
                let agent = due.map_err(|error| if write.is_some() { locks::fatal(error, write) } else { error })?;
                turn.limit(limits, agent.end_local_wait(session)).await?;
            }
            // The database may have to send responses before it can read more.
            sent = database.write.send(&mut session.to_database), if has_output => sent?,
            () = &mut self.replaced => return Err(session.closed_by_database().into()),
            event = turn.event(limits, awaits_client), if turn.is_held() || awaits_turn => {
                self.on_turn_event(event).await?;
            }
            () = &mut self.cancellation, if awaits_turn => session.on_no_turn(cancellation()),
            () = &mut self.draining, if may_drain => {
                return Err(Message::error("57P01", "terminating connection because the server is stopping").into());
            }
            read = client.read_buf(received), if received.len() < READ_AHEAD || awaits_client => {
                if read? == 0 {
                    return Err(Stop::Closed);
                }
            }
            read = database.read.receive(answers) => {
                if read? == 0 {
                    return Err(session.closed_by_database().into());
                }
                let violation = |error| Message::error("54000", format!("protocol violation by the database: {error}"));
                forward(answers, session).map_err(violation)?;
            }
        }
        Ok(())
    }

    async fn on_turn_event(&mut self, event: turns::Event) -> Result<(), Stop> {
        match event {
            turns::Event::Granted(grant) => self.session.on_grant(grant),
            turns::Event::Refused(answer) => self.session.on_no_turn(answer),
            turns::Event::Tick => {
                // The turn may be granted while the database hangs, and its timer would not start.
                let limit = Some(self.session.settings.turn_limits.unwrap_or_default().total)
                    .filter(|limit| !limit.is_zero())
                    .unwrap_or(Duration::MAX);
                if let Slot::Waiting(_, queued) = &mut self.turn {
                    let database = (&mut self.database, &mut self.answers);
                    let check = timeout(limit, self.front.supervise(self.session, database, queued));
                    check.await.map_err(|_| turns::unanswered(limit))??;
                }
            }
            turns::Event::Ended(error) => {
                tracing::info!(client = self.description, "{}", error.message);
                return Err(error.into());
            }
        }
        Ok(())
    }
}

/// Rewinds an empty buffer to its start, which is more likely to be in the CPU cache.
fn rewind(buffer: &mut BytesMut, size: usize) {
    if buffer.is_empty() {
        // This has no effect while frames still reference the buffer.
        let _ = buffer.try_reclaim(size);
    }
}

/// Passes the database's responses to the session.
pub(super) fn forward(answers: &mut BytesMut, session: &mut Session) -> Result<(), WireError> {
    while let Some(message) = Frame::take_within(answers, MAX_DATABASE_FRAME)? {
        session.on_database(&message);
    }
    Ok(())
}

/// The client's next message, if it is complete. An oversized one is discarded with an error.
async fn next(
    client: &mut Stream,
    received: &mut BytesMut,
    session: &mut Session,
    turn: &mut Slot<'_>,
) -> io::Result<Option<Frame>> {
    if let Some(message) = session.take_held() {
        return Ok(Some(message));
    }
    loop {
        match Frame::take(received) {
            Err(error @ WireError::Length(length)) if length > 0 => {
                let tag = received[0];
                // The length excludes the type byte.
                let length = usize::try_from(length).map_err(io::Error::other)? + 1;
                let limits = session.limits();
                tokio::select! {
                    skipped = skip(client, received, length) => skipped?,
                    _ = turn.event(limits, true), if turn.is_held() => return Err(io::ErrorKind::TimedOut.into()),
                }
                session.on_unreadable(tag, error);
            }
            // Without this `Flush`, the pipeline may be one request.
            Ok(Some(message)) if message.tag() == b'H' && received.starts_with(b"S\0\0\0\x04") => {}
            other => return other.map_err(invalid),
        }
    }
}

/// Discards this many bytes of the client's input.
async fn skip(client: &mut Stream, received: &mut BytesMut, mut left: usize) -> io::Result<()> {
    loop {
        let here = left.min(received.len());
        received.advance(here);
        left -= here;
        if left == 0 {
            return Ok(());
        }
        if client.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

fn invalid(error: WireError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
