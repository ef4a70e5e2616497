//! The IO of a wait for the turns of others (`waits`).

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connection::Front;
use super::session::Session;
use super::turns::{Queued, TICK};
use super::waits::{Surrender, Wait};
use crate::core::Answer;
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
            Some(Surrender::Skips(tag)) => session.skip_all_rows(tag),
            Some(Surrender::Fails(error)) => session.on_no_turn(refused(&error)),
            None if queued.probed.elapsed() >= PROBE_EVERY => {
                queued.probed = Instant::now();
                session.check_deadlock();
            }
            None => {}
        }
        Ok(())
    }

    /// Holds back a request whose wait is limited until the known turns have ended, since the log cannot take it
    /// back. Returns its answer if it gives up.
    pub(super) async fn hold_back(
        &self,
        session: &mut Session,
        database: Database<'_>,
        cancelled: &Notify,
    ) -> io::Result<Option<Answer>> {
        let Some(last) = self.orderer.last_turn().filter(|_| !session.unsynced) else { return Ok(None) };
        let (since, mut cancelled) = (Instant::now(), std::pin::pin!(cancelled.notified()));
        let mut wait = match begin_wait(session, database).await? {
            Ok(wait) if wait.has_limit() => wait,
            other => return Ok(other.err()),
        };
        while self.orderer.is_healthy() {
            tokio::select! {
                () = self.orderer.reached(last + 1) => break,
                () = &mut cancelled => return Ok(Some(cancellation())),
                () = sleep(TICK) => {}
            }
            if let Some(Surrender::Fails(error)) =
                wait.check(since.elapsed(), self.orderer.open_turn().as_ref())
            {
                return Ok(Some(refused(&error)));
            }
        }
        Ok(None)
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
        return Ok(Ok(Wait::new(session.locks.expected, [session.sqlite.lock_timeout, None], None)));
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
    Ok(timeouts.map(|timeouts| Wait::new(session.locks.expected, timeouts, session.skipping_tag())))
}
