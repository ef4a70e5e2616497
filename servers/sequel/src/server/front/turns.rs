//! Takes turns for a session, and enforces their time limits.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use super::open::aborted;
use super::session::Session;
use super::waits::Wait;
use crate::core::Answer;
use crate::core::changes::Changes;
use crate::core::turn::Grant;
use crate::server::Orderer;
use crate::server::orderer::Turn;
use crate::sql::Locking;
use crate::wire::Message;

/// The interval at which a session that waits for its turn checks its limits.
pub(super) const TICK: Duration = Duration::from_millis(25);

/// How often a turn is ordered again, if the other servers have aborted it before this one has reached it.
const RETRIES: usize = 2;

/// How long a transaction may hold up all other writes. Zero is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TurnLimits {
    /// From its first write to its end.
    pub total: Duration,
    /// While it waits for its client.
    pub idle: Duration,
}

impl Default for TurnLimits {
    fn default() -> Self {
        Self { total: Duration::from_secs(60), idle: Duration::from_secs(5) }
    }
}

impl Session {
    /// The limits of the session's current turn.
    pub(super) fn limits(&self) -> TurnLimits {
        let limits = self.settings.turn_limits.unwrap_or_default();
        TurnLimits { total: if self.is_turn_unlimited { Duration::ZERO } else { limits.total }, ..limits }
    }
}

/// What a session wants done with its turn.
#[derive(Debug)]
pub(super) enum Command {
    Take,
    Fill(Box<Filling>),
    /// Give it up, if there is one.
    Withdraw,
}

/// What a session is about to commit.
#[derive(Debug)]
pub(super) struct Filling {
    pub(super) changes: Changes,
    /// The channels that it may have notified.
    pub(super) channels: Vec<String>,
    pub(super) is_redefined: bool,
}

pub(super) enum Event {
    Granted(Grant),
    Refused(Answer),
    /// The session has been waiting for another while.
    Tick,
    /// The turn has ended, and the connection has to be closed with this error.
    Ended(Message),
}

/// The turn of one connection. Dropping it withdraws the turn.
#[derive(Default)]
pub(super) enum Slot<'a> {
    #[default]
    Empty,
    Waiting(BoxFuture<'a, Result<(Grant, Turn), Answer>>, Box<Queued<'a>>),
    /// With its beginning, and the means to find out whether writes wait if its client may pause until then.
    Held(Turn, Instant, Option<&'a Orderer>),
}

/// The state of a wait for a turn.
pub(super) struct Queued<'a> {
    lenience: Option<&'a Orderer>,
    pub(super) since: Instant,
    /// When it was last checked for a deadlock.
    pub(super) probed: Instant,
    /// Its limits, from the first tick on.
    pub(super) wait: Option<Wait>,
}

impl<'a> Slot<'a> {
    /// Orders a turn for the client with this description.
    pub(super) fn take(orderer: &'a Orderer, client: String, locking: Locking) -> Self {
        let granted = async move {
            // Clients that poll during a long turn would fill the log with turns that they give up.
            if locking.has_nowait
                && let Some(turn) = orderer.open_turn().filter(|turn| turn.seconds > 0)
            {
                orderer.reached(turn.position + 1).await;
            }
            let mut retries = RETRIES;
            loop {
                match orderer.take_turn(client.clone()).await {
                    Err(Answer::NotOrdered(_)) if retries > 0 && orderer.is_healthy() => retries -= 1,
                    result => return result,
                }
            }
        };
        // A worker pauses while it does the job whose row it has locked.
        let (now, lenience) = (Instant::now(), locking.locks_rows.then_some(orderer));
        Self::Waiting(granted.boxed(), Box::new(Queued { lenience, since: now, probed: now, wait: None }))
    }

    pub(super) const fn is_held(&self) -> bool {
        matches!(self, Self::Held(..))
    }

    /// Takes the turn out, to commit it.
    pub(super) fn release(&mut self) -> Option<Turn> {
        if let Self::Held(turn, ..) = std::mem::take(self) { Some(turn) } else { None }
    }

    /// Awaits work that needs the database. That may hang, so the limit of a held turn applies meanwhile.
    pub(super) async fn limit<T>(
        &mut self,
        limits: TurnLimits,
        work: impl Future<Output = T>,
    ) -> Result<T, Message> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            Event::Ended(error) = self.event(limits, false), if self.is_held() => Err(error),
        }
    }

    /// Waits for the next event. `is_idle` says whether the session waits for its client. This is cancel-safe.
    pub(super) async fn event(&mut self, limits: TurnLimits, is_idle: bool) -> Event {
        let event = match self {
            Self::Empty => std::future::pending().await,
            Self::Waiting(granted, queued) => match tokio::time::timeout(TICK, granted).await {
                Ok(Ok((grant, turn))) => {
                    *self = Self::Held(turn, Instant::now(), queued.lenience);
                    return Event::Granted(grant);
                }
                Ok(Err(answer)) => Event::Refused(answer),
                Err(_) => return Event::Tick,
            },
            Self::Held(turn, since, lenience) => {
                let pause = async {
                    sleep(limits.idle).await;
                    if let Some(orderer) = lenience {
                        orderer.turn_contended().await;
                    }
                };
                let deadline = since.checked_add(limits.total).filter(|_| !limits.total.is_zero());
                Event::Ended(tokio::select! {
                    biased;
                    answer = turn.revoked() => match answer {
                        Answer::NotOrdered(reason) | Answer::Unknown(reason) => aborted(&reason),
                        Answer::Reply(_) | Answer::ResultLost => aborted("its turn has ended"),
                    },
                    () = sleep_until(deadline.unwrap_or(*since)), if deadline.is_some() => overdue(limits.total),
                    () = pause, if is_idle && !limits.idle.is_zero() => idle(limits.idle),
                })
            }
        };
        *self = Self::Empty;
        event
    }
}

/// The error of a session whose database has not answered while its turn may have begun.
pub(super) fn unanswered(limit: Duration) -> Message {
    let limit = humantime::format_duration(limit);
    Message::error(
        "25P04",
        format!("terminating connection because its database has not answered for {limit}"),
    )
    .hint("Nothing was written. Retry on another server.")
}

fn overdue(limit: Duration) -> Message {
    let limit = humantime::format_duration(limit);
    let message =
        format!("terminating connection because its transaction has held up all other writes for {limit}");
    Message::error("25P04", message)
        .hint("Nothing was written. A migration can raise the limit: SET sequel.turn_timeout = '10min'.")
}

fn idle(limit: Duration) -> Message {
    let limit = humantime::format_duration(limit);
    let message = format!(
        "terminating connection because it was idle for {limit} in a transaction that has written or locked"
    );
    Message::error("25P03", message).hint(
        "Nothing was written. All other writes wait for such a transaction, also those of the same program on \
         another connection. SET sequel.turn_idle_timeout = '1min' raises the limit.",
    )
}
