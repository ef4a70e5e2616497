//! Moves messages between a client, its session, its database and the log.

use std::io;

use bytes::{Buf, BufMut, BytesMut};
use quorumkv_secure::{Event, Record, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::connection::{CLOSE_TIMEOUT, Front, REPLAY_WAIT};
use super::locks::{self, Agent, Job};
use super::session::Session;
use super::startup;
use super::turns::{self, Command, Slot};
use super::waiting::cancellation;
use crate::core::request::Request;
use crate::core::{Answer, Reply};
use crate::server::migration;
use crate::storage::postgres::Connected;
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

    async fn order(&self, request: Request) -> Answer {
        if let Some(budget) = &self.budget
            && let Err(error) = budget.check(&request).await
        {
            return Answer::Reply(Reply { failed: true, frames: vec![error.bytes()] });
        }
        locks::explain_reply(self.orderer.order(request).await)
    }

    /// Relays messages until one side closes its connection.
    pub(super) async fn relay(
        &self,
        client: &mut Stream,
        mut received: BytesMut,
        connected: Connected,
        session: &mut Session,
        cancelled: &Notify,
    ) -> io::Result<()> {
        let Connected { stream: mut database, greeting } = connected;
        let agent = Agent::new(self, &greeting).await;
        let mut job = Job::default();
        frame(&mut session.to_client, b'R', |out| out.put_i32(0));
        for frame in greeting {
            // Between responses, the session forwards everything that it need not rewrite.
            if matches!(frame.tag(), b'K' | b'Z') {
                session.to_client.put_slice(frame.bytes());
            } else {
                session.on_database(&frame);
            }
        }
        let mut answers = BytesMut::with_capacity(DATABASE_BUFFER);
        // Polling a token takes its lock, so each session has its own.
        let mut draining = std::pin::pin!(self.draining.child_token().cancelled_owned());
        let description = std::mem::take(&mut session.client);
        let mut turn = Slot::Empty;
        // It lasts for a whole wait, so that no request falls between two ticks.
        let mut cancel = std::pin::pin!(cancelled.notified());
        loop {
            if let Some(agent) = &agent {
                job.follow(agent, session);
                if let Err(error) = agent.settle(session).await {
                    return startup::refuse(client, &error).await;
                }
            }
            // The status is shared between threads, so it is read once per burst of messages.
            let mut serves = false;
            while session.awaits_client()
                && let Some(message) = next(client, &mut received, session, &mut turn).await?
            {
                serves = serves || self.orderer.is_serving();
                if session.is_between_transactions() && !serves {
                    startup::send(client, &session.to_client).await?;
                    session.to_client.clear();
                    // The database has lost commits, so it may show older data than this client has seen.
                    if let Err(reason) = self.orderer.served_within(REPLAY_WAIT).await {
                        return startup::refuse(client, &Message::error("57P03", reason)).await;
                    }
                }
                migration::on_message(message.tag(), message.body().len()).await;
                session.on_client(message);
            }
            match session.turn_command.take() {
                Some(Command::Take) => {
                    cancel.set(cancelled.notified());
                    turn = Slot::take(&self.orderer, &description, session.locks.expected);
                }
                Some(Command::Fill(fill)) => {
                    if let Some(agent) = &agent
                        && !agent.may_commit(session).await
                    {
                        return startup::refuse(client, &locks::lost()).await;
                    }
                    session.on_filled(turn.fill(&self.orderer, fill).await);
                    continue;
                }
                Some(Command::Withdraw) => turn = Slot::Empty,
                None => {}
            }
            let limits = session.settings.turn_limits.unwrap_or_default();
            if let Some(catalog) = self.catalog.as_ref().filter(|_| session.awaits_catalog()) {
                let is_read = session.is_classifying();
                session.on_catalog(if is_read { catalog.for_reads().await } else { catalog.current().await });
                // After a rejection, the client's next message may already be buffered.
                continue;
            }
            if session.to_client.has_remaining() {
                for _ in 0..session.take_denials() {
                    self.audit_denial(client, session);
                }
                tokio::select! {
                    biased;
                    sent = startup::send(client, &session.to_client) => sent?,
                    // The client does not read, and has a part of a message.
                    _ = turn.event(limits, true), if turn.is_held() => return Err(io::ErrorKind::TimedOut.into()),
                }
                if session.to_client.len() > LARGE_ANSWER {
                    // Both buffers would keep the size of the largest row for as long as the session lasts.
                    session.to_client = BytesMut::new();
                    answers = BytesMut::from(&answers[..]);
                }
                session.to_client.clear();
            }
            if session.has_ended() {
                return Ok(());
            }
            if let Some(request) = session.take_order() {
                let answer = match self.hold_back(session, (&mut database, &mut answers), cancelled).await? {
                    Some(refusal) => refusal,
                    None => self.order(request).await,
                };
                session.on_answer(answer);
                continue;
            }
            if let Some(agent) = &agent {
                agent.before_statement(session);
            }
            let (works_in_turn, may_drain) =
                (turn.is_held() && !session.is_idle(), session.is_between_transactions());
            rewind(&mut received, CLIENT_BUFFER);
            rewind(&mut answers, DATABASE_BUFFER);
            let has_output = database.write.has_pending(&session.to_database);
            let (awaits_client, awaits_turn) = (session.awaits_client(), session.awaits_turn());
            tokio::select! {
                // Send a pending query before polling anything else, unless the session has lost its locks.
                biased;
                error = job.run(agent.as_ref(), &mut session.locks, works_in_turn) => match (error, &agent) {
                    (Some(error), _) => return timeout(CLOSE_TIMEOUT, startup::refuse(client, &error)).await?,
                    (None, Some(agent)) => agent.end_local_wait(session).await,
                    (None, None) => {}
                },
                // The database may have to send responses before it can read more.
                sent = database.write.send(&mut session.to_database), if has_output => sent?,
                event = turn.event(limits, awaits_client), if turn.is_held() || awaits_turn => {
                    match event {
                        turns::Event::Granted(grant) => session.on_grant(grant),
                        turns::Event::Refused(answer) => session.on_no_turn(answer),
                        turns::Event::Tick => if let Slot::Waiting(_, queued) = &mut turn {
                            self.supervise(session, (&mut database, &mut answers), queued).await?;
                        },
                        turns::Event::Ended(error) => {
                            tracing::info!(client = description, "{}", error.message);
                            drop(database);
                            return timeout(CLOSE_TIMEOUT, startup::refuse(client, &error)).await?;
                        }
                    }
                }
                () = &mut cancel, if awaits_turn => session.on_no_turn(cancellation()),
                () = &mut draining, if may_drain => {
                    let message = Message::error("57P01", "terminating connection because the server is stopping");
                    return startup::refuse(client, &message).await;
                }
                read = client.read_buf(&mut received), if received.len() < READ_AHEAD || awaits_client => {
                    if read? == 0 {
                        return Ok(());
                    }
                }
                read = database.read.receive(&mut answers) => {
                    if read? == 0 {
                        let message = Message::error("57P01", "the database has closed the connection");
                        return startup::refuse(client, &message).await;
                    }
                    if let Err(error) = forward(&mut answers, session) {
                        let message = Message::error("54000", format!("protocol violation by the database: {error}"));
                        return startup::refuse(client, &message).await;
                    }
                }
            }
        }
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
                let limits = session.settings.turn_limits.unwrap_or_default();
                tokio::select! {
                    skipped = skip(client, received, length) => skipped?,
                    _ = turn.event(limits, true), if turn.is_held() => return Err(io::ErrorKind::TimedOut.into()),
                }
                session.on_unreadable(tag, error);
            }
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
