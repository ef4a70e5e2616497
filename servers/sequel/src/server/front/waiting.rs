//! The IO of a wait for the turns of others (`waits`).

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connection::Front;
use super::session::Session;
use super::turns::{Queued, TICK};
use super::waits::Wait;
use crate::core::Answer;
use crate::core::request::{Request, Work};
use crate::server::orderer::refused;
use crate::sql::{Dialect, parse_timeout};
use crate::storage::stream::Stream;
use crate::wire::{Body, Frame, MAX_DATABASE_FRAME, Message, empty, frontend};

/// The interval at which a session that waits for its turn looks for a deadlock.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// A session's connection to its database, and the responses that are not handled yet.
pub(super) type Database<'a> = (&'a mut Stream, &'a mut BytesMut);

pub(super) fn cancellation() -> Answer {
    refused(&Message::error("57014", "canceling statement due to user request"))
}

impl Front {
    /// Checks on a session that waits for its own turn.
    pub(super) async fn supervise(
        &self,
        session: &mut Session,
        database: Database<'_>,
        queued: &mut Queued<'_>,
    ) -> io::Result<()> {
        if queued.wait.is_none() {
            match begin_wait(session, database).await? {
                Ok(wait) => queued.wait = Some(wait),
                Err(error) => session.on_no_turn(error),
            }
        }
        let Some(wait) = &mut queued.wait else { return Ok(()) };
        match wait.check(queued.since.elapsed(), self.orderer.open_turn().as_ref()) {
            Some(error) => session.on_no_turn(refused(&error)),
            None if queued.probed.elapsed() >= PROBE_EVERY => {
                queued.probed = Instant::now();
                session.check_deadlock();
            }
            None => {}
        }
        Ok(())
    }

    /// Awaits the answer to a write or a barrier, which is withdrawn if it is cancelled or times out.
    pub(super) async fn order(
        &self,
        session: &mut Session,
        (stream, answers): Database<'_>,
        cancelled: &Notify,
        mut request: Request,
    ) -> io::Result<Answer> {
        let (since, mut cancelled) = (Instant::now(), std::pin::pin!(cancelled.notified()));
        if let Some(budget) = &self.budget
            && let Err(error) = budget.check(&request).await
        {
            return Ok(refused(&error));
        }
        // 0.3.0 cannot apply rows to SQLite, so all servers execute the write.
        if session.dialect == Dialect::Sqlite && self.orderer.has_older_servers() {
            request.work = match request.work {
                Work::Write { statements, .. } => Work::Statements(statements),
                other => other,
            };
        }
        let (is_barrier, count) = (request.is_barrier(), request.statements().len());
        let is_final = matches!(request.work, Work::Statements(_));
        let (mut pending, mut wait) = (self.orderer.submit(request).await, None);
        let surrender = loop {
            tokio::select! {
                biased;
                answer = pending.answer() => return Ok(answer),
                () = &mut cancelled, if !is_final => break cancellation(),
                () = sleep(TICK), if !is_final && !session.unsynced => {}
            }
            let wait = match &mut wait {
                Some(wait) => wait,
                // The write may have failed by then, with the database.
                None => match begin_wait(session, (stream, answers)).await {
                    Ok(Ok(begun)) => wait.insert(begun.for_statements(count)),
                    Ok(Err(error)) => break error,
                    Err(error) if is_barrier => return Err(error),
                    Err(_) => return Ok(pending.answer().await),
                },
            };
            if let Some(error) = wait.check(since.elapsed(), self.orderer.open_turn().as_ref()) {
                break refused(&error);
            }
        };
        if is_barrier {
            return Ok(surrender);
        }
        pending.withdraw().await;
        Ok(match pending.answer().await {
            Answer::NotOrdered(_) => surrender,
            // It was too late.
            answer => answer,
        })
    }
}

/// Begins a wait. A database that was replaced counts as closed, since it may never respond.
async fn begin_wait(session: &mut Session, database: Database<'_>) -> io::Result<Result<Wait, Answer>> {
    let replaced = session.replaced.clone();
    let asked = replaced.run_until_cancelled(ask_timeouts(session, database)).await;
    asked.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
}

/// Asks the idle database for the session's timeouts, which a role or a function may have set too.
async fn ask_timeouts(
    session: &mut Session,
    (stream, answers): Database<'_>,
) -> io::Result<Result<Wait, Answer>> {
    const NAME: &str = "sequeld";
    if session.dialect == Dialect::Sqlite {
        return Ok(Ok(Wait::new(session.locks.expected, session.sqlite.timeouts)));
    }
    let mut out = BytesMut::new();
    // Unlike a query, these take no snapshot.
    for sql in ["SHOW lock_timeout", "SHOW statement_timeout"] {
        frontend::close(&mut out, b'S', NAME);
        frontend::parse(&mut out, NAME, sql, &[]);
        frontend::bind(&mut out, NAME, NAME, &[], std::iter::empty(), &[]);
        frontend::execute(&mut out, NAME);
        frontend::close(&mut out, b'P', NAME);
    }
    empty(&mut out, b'S');
    stream.write.send(&mut out).await?;
    let mut timeouts = Vec::new();
    loop {
        match Frame::take_within(answers, MAX_DATABASE_FRAME).map_err(io::Error::other)? {
            Some(message) if message.tag() == b'Z' => break,
            Some(message) if message.tag() == b'D' => {
                let values = Body(message.body()).list(Body::value).map_err(io::Error::other)?;
                timeouts.extend(
                    values.iter().flatten().map(|value| parse_timeout(&String::from_utf8_lossy(value))),
                );
            }
            Some(message) if matches!(message.tag(), b'A' | b'S') => session.on_database(&message),
            None if stream.read.receive(answers).await? == 0 => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Some(_) | None => {}
        }
    }
    // A notification may follow.
    super::pump::forward(answers, session).map_err(io::Error::other)?;
    // Only a cancel request makes `SHOW` fail.
    let timeouts = timeouts.try_into().map_err(|_| cancellation());
    Ok(timeouts.map(|timeouts| Wait::new(session.locks.expected, timeouts)))
}
