//! The advisory locks of a session.
//!
//! A wrapper (`storage/postgres/advisory.sql`) asks this server for a lock in the middle of its statement, and then
//! takes PostgreSQL's own. So PostgreSQL decides how long the session holds it. After each statement, the `agent`
//! releases in the cluster what the session no longer holds in its database.

mod agent;
mod calls;
mod errors;

use std::time::Duration;

use bytes::BytesMut;

pub(super) use agent::{Agent, Job};
pub(super) use errors::{explain_reply, fatal, timed_out};

use super::group::Group;
use super::session::Session;
use super::statements::Bound;
use crate::core::locks::Lock;
use crate::core::{Answer, Reply};
use crate::sql::{Kind, Locking, Reach, begins_with, parse_timeout};
use crate::wire::{Frame, Message, error_field};
use calls::Calls;

/// The setting that tells the wrappers who calls them.
pub(super) const CALLER: &str = "sequel.locks";

/// The sans-IO part of a session's locks.
#[derive(Debug, Default)]
pub(super) struct SessionLocks {
    /// How the current statement may lock.
    pub(super) expected: Locking,
    /// Whether it executes code that cannot be read.
    is_dynamic: bool,
    /// The calls of wrappers in the current attempt at that statement.
    pub(super) calls: Calls,
    /// Whether the session has taken its turn for that statement, and whether it can still give it back.
    pub(super) has_new_turn: bool,
    pub(super) can_yield: bool,
    /// The lock for which it does so.
    pub(super) yields_for: Option<Lock>,
    pub(super) holds_any: bool,
    /// Whether its locks may have changed since the agent has compared them with the cluster's.
    is_unsettled: bool,
    /// A position that the database had reached before the current statement.
    position: Option<u64>,
    /// The question that the database waits at.
    question: Option<Question>,
    /// The error that replaces the database's next one.
    failure: Option<Message>,
    /// The outcome of the current message's last write, which the client may not have been told yet.
    pub(super) last_write: Option<WriteOutcome>,
}

/// What became of a write that has not failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteOutcome {
    Committed,
    Unknown,
}

impl WriteOutcome {
    pub(super) const fn of(answer: &Answer) -> Option<Self> {
        match answer {
            Answer::Reply(Reply { failed: true, .. }) | Answer::NotOrdered(_) => None,
            Answer::Reply(_) => Some(Self::Committed),
            Answer::ResultLost | Answer::Unknown(_) => Some(Self::Unknown),
        }
    }
}

/// A call of `sequel.ask()`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Question {
    id: i32,
    lock_timeout: Option<Duration>,
    subject: Subject,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Subject {
    Try(Lock),
    Wait(Lock),
    /// The same between two attempts at a statement, which keeps the locks of the first.
    Reserve(Lock),
    /// The session may have locks that no wrapper has asked for.
    Check,
}

impl Question {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (id, lock_timeout) = (words.next()?.parse().ok()?, parse_timeout(words.next()?));
        let subject = match (words.next()?, words.next().and_then(Lock::parse)) {
            ("try", Some(lock)) => Subject::Try(lock),
            ("wait", Some(lock)) => Subject::Wait(lock),
            ("reserve", Some(lock)) => Subject::Reserve(lock),
            _ => Subject::Check,
        };
        Some(Self { id, lock_timeout, subject })
    }
}

impl SessionLocks {
    /// Notes what the next statements may do.
    pub(super) fn predict(&mut self, reach: &Reach, statements: &[Bound]) {
        (self.expected, self.is_dynamic) = (reach.locking, reach.is_dynamic);
        // The text that a function executes may be any literal or parameter.
        let mentions_lock = |Bound { statement, bind, .. }: &Bound| {
            statement.sql.contains("_advisory_")
                || bind
                    .as_ref()
                    .is_some_and(|bind| String::from_utf8_lossy(bind.body()).contains("_advisory_"))
        };
        self.expected.is_advisory |= reach.is_dynamic && statements.iter().any(mentions_lock);
    }

    /// The error for relaying them, if a lock could end before it is noticed.
    pub(super) fn relay_refusal(&self) -> Option<Message> {
        self.expected.is_unwrapped.then(errors::unchecked)
    }

    /// Whether the current statement may take locks without asking.
    pub(super) const fn needs_check(&self) -> bool {
        self.expected.is_unwrapped || self.is_dynamic
    }
}

impl Session {
    /// Predicts the locking of a group that begins.
    pub(super) fn expect_locks(&mut self, group: &Group) {
        let Some(catalog) = &self.catalog else { return };
        let reach = self.group_reach(group, catalog);
        self.locks.predict(&reach, &group.executed);
    }

    /// Whether a group needs a transaction of this session because of locks. The applier can neither take one nor
    /// give up a wait, and only a turn keeps out the write of a session that has lost its locks.
    pub(super) fn locks_need_steps(&self, group: &Group) -> bool {
        let Locking { is_advisory, locks_tables, has_nowait, skips, .. } = self.locks.expected;
        let accesses = |Bound { statement, .. }: &Bound| {
            let queries = ["copy", "execute", "explain", "select", "table", "values", "with"];
            statement.kind == Kind::Write
                || begins_with(&statement.sql, &queries)
                || statement.sql.starts_with('(')
        };
        (is_advisory || has_nowait || skips || self.locks.holds_any || locks_tables && !group.is_orderable())
            && group.executed.iter().any(accesses)
    }

    /// Handles a message from the database if it comes from a wrapper. Returns whether it does.
    pub(super) fn on_lock_message(&mut self, message: &Frame) -> bool {
        let locks = &mut self.locks;
        locks.is_unsettled |= locks.holds_any || locks.needs_check();
        let field = |field| error_field(message.body(), field).unwrap_or_default();
        match message.tag() {
            b'N' if field(b'C') == "QLASK" => {
                (locks.question, locks.is_unsettled) = (Question::parse(field(b'M')), true);
            }
            b'N' if field(b'C') == "QLDID" => {
                if self.open.is_open() && !locks.calls.push(field(b'M')) && !self.has_ended() {
                    Message { severity: "FATAL", ..errors::too_many_calls() }.put(&mut self.to_client);
                    self.end();
                }
            }
            b'E' if locks.failure.is_some() && matches!(field(b'C'), "P0004" | "57014") => {
                let mut bytes = BytesMut::new();
                locks.failure.take().unwrap_or_default().put(&mut bytes);
                Frame::take(&mut bytes).into_iter().flatten().for_each(|error| self.on_database(&error));
            }
            b'E' | b'Z' => {
                (locks.question, locks.failure) = (None, None);
                return false;
            }
            _ => return false,
        }
        true
    }
}
