//! Relays the answers of a client's local database.

use bytes::BufMut;

use super::answers::{interactive_write, is_fatal, repetition_failed, rolled_back, rows_before_write};
use super::group::{End, Group};
use super::rights::Action;
use super::session::{Session, State};
use super::statements::EditKind;
use crate::sql::Dialect;
use crate::wire::{Frame, Message, empty, error_field, parameter_status};

/// The SQLSTATE for a write in a read-only transaction.
const READ_ONLY: &str = "25006";

/// A group that the database answers.
#[derive(Debug)]
pub(super) struct Relay {
    group: Group,
    /// The number of messages to answer, if no `ReadyForQuery` follows.
    awaited: usize,
    /// Whether it can go into the log if the database refuses it.
    orderable: bool,
    /// Whether the client requested read-only mode.
    read_only: bool,
    /// The number of messages that are answered.
    answered: usize,
    /// The number of the group's items that the client has received.
    sent: usize,
    /// Statements whose parameters are described, and whether the columns of the last one come next.
    descriptions: usize,
    awaits_columns: bool,
    /// The number of completed statements.
    done: usize,
    /// What the client has received of the next statement's response: description, rows, and the number of
    /// notices.
    described: bool,
    rows: bool,
    notices: usize,
    /// Whether the database reports that the next statement writes.
    writes: bool,
}

impl Relay {
    /// `outside` means that no transaction is open, and `read_only` that the client requested read-only
    /// mode.
    pub(super) fn new(group: Group, outside: bool, read_only: bool) -> Self {
        Self {
            awaited: group.answers(),
            orderable: outside && !read_only && !group.begins() && !group.copies() && !group.copies_in(),
            read_only,
            group,
            answered: 0,
            sent: 0,
            descriptions: 0,
            awaits_columns: false,
            done: 0,
            described: false,
            rows: false,
            notices: 0,
            writes: false,
        }
    }

    /// Whether the group can be ordered instead of returning this error.
    fn can_be_ordered(&self, code: Option<&str>) -> bool {
        code == Some(READ_ONLY) && self.orderable && !self.rows && self.done < self.group.executed.len()
    }

    /// Records that the database has answered a message. Returns whether that was sequeld's own.
    fn confirm(&mut self) -> bool {
        let mut is_own = false;
        while let Some(pending) = self.group.edits.pop_front_if(|pending| pending.frame == self.answered) {
            is_own |= pending.edit.kind == EditKind::Injection;
        }
        self.answered += 1;
        is_own
    }

    /// Records that this message is forwarded to the client.
    fn pass(&mut self, message: &Frame) {
        let tag = message.tag();
        self.descriptions += usize::from(tag == b't');
        let follows_parameters = std::mem::replace(&mut self.awaits_columns, tag == b't');
        if (tag == b't' || tag == b'T' && follows_parameters)
            && let Some(Some(statement)) = self.group.described.get(self.descriptions - 1)
        {
            statement.on_description(message);
        }
        self.sent += usize::from(matches!(tag, b'1' | b'2' | b'3' | b't' | b'C' | b'I' | b's'));
        match tag {
            b'T' | b'n' => self.described |= !follows_parameters,
            b'D' => self.rows = true,
            b'N' => self.notices += 1,
            b'C' | b'I' | b's' => {
                self.done += 1;
                (self.described, self.rows, self.notices) = (false, false, 0);
            }
            _ => {}
        }
    }

    /// A replacement for a PostgreSQL error that would be misleading behind sequeld.
    fn explain(&self, error: &Frame) -> Option<Message> {
        let field = |field| error_field(error.body(), field);
        match field(b'C')? {
            // The PostgreSQL routine that raised the error.
            "55000" if matches!(field(b'R'), Some("lastval" | "currval_oid")) => {
                let message = field(b'M').unwrap_or_default();
                Some(Message::error("55000", message).hint(
                    "Another session writes for all clients. Use INSERT … RETURNING, or send both \
                     statements in one message.",
                ))
            }
            READ_ONLY if self.read_only => None,
            READ_ONLY if self.group.copies() => Some(
                Message::error("0A000", "COPY … TO cannot write, or share a message with a write")
                    .hint("Write first, or use INSERT, UPDATE or DELETE with RETURNING."),
            ),
            READ_ONLY if self.orderable => Some(rows_before_write()),
            READ_ONLY if self.group.rolls_back() => Some(rolled_back()),
            READ_ONLY => Some(interactive_write()),
            _ => None,
        }
    }
}

impl Session {
    /// Handles a message from the database.
    pub(super) fn on_database(&mut self, message: &Frame) {
        if self.on_lock_message(message) {
            return;
        }
        let invites_retry =
            || error_field(message.body(), b'C').is_some_and(|code| self.invites_repetition(code));
        if is_fatal(message) && (self.is_repeating() || invites_retry()) {
            Message { severity: "FATAL", ..self.closed_by_database() }.put(&mut self.to_client);
            return self.end();
        }
        if message.tag() == b'Z' && !matches!(self.state, State::Stepping(_)) {
            self.transaction = message.body().first().copied().unwrap_or(b'I');
            (self.unsynced, self.skipping) = (false, false);
            if self.transaction == b'I' {
                self.statements.end_portals();
                self.read_only = None;
            }
        }
        if message.tag() == b'A' {
            return self.to_client.put_slice(message.bytes());
        }
        if message.tag() == b'S' {
            self.on_parameter(message);
            return;
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Relaying(relay) => self.on_relayed(relay, message),
            State::Stepping(steps) => self.on_stepped(steps, message),
            State::Closing(group) if message.tag() == b'Z' => self.prepare(group),
            State::Querying(group, error) => self.on_settings(group, error, message),
            State::Repeating(group) if message.tag() == b'Z' => self.finish(group.end),
            State::Repeating(group) if message.tag() == b'E' => {
                repetition_failed(message).put(&mut self.to_client);
                self.statements.not_executed(&group.after);
                self.state = State::Repeating(group);
            }
            other => {
                let is_expected = matches!(other, State::Closing(_) | State::Repeating(_));
                if matches!(message.tag(), b'N' | b'E') && !is_expected {
                    self.to_client.put_slice(message.bytes());
                }
                self.state = other;
            }
        }
    }

    /// The error for a client whose database has closed the connection.
    pub(super) fn closed_by_database(&self) -> Message {
        if self.is_repeating() {
            Message::error("08006", "the write is committed, but the database has closed the connection")
        } else {
            self.last_error(Message::error("57P01", "the database has closed the connection"))
        }
    }

    /// The form in which an error ends this session.
    pub(super) fn last_error(&self, error: Message) -> Message {
        if !self.invites_repetition(&error.code) {
            return error;
        }
        Message::error("08006", error.message + "; the transactions that have ended stay committed")
    }

    /// Whether a client would retry after this SQLSTATE, and so repeat a committed write.
    fn invites_repetition(&self, code: &str) -> bool {
        self.has_committed && matches!(code, "57P01" | "57P03")
    }

    /// Whether the database finishes, for the session, a write that is committed in the log.
    pub(super) fn is_repeating(&self) -> bool {
        match &self.state {
            State::Stepping(steps) => steps.is_committed(),
            state => matches!(state, State::Repeating(_)),
        }
    }

    /// The local session is read-only. That is hidden from the client, which can still write through the log.
    fn on_parameter(&mut self, message: &Frame) {
        self.settings.non_default = None;
        if self.dialect == Dialect::Postgres && message.body() == b"default_transaction_read_only\0off\0" {
            let error = Message::error(
                "0A000",
                "terminating connection because the session could write to the local database directly",
            )
            .hint("Write without changing default_transaction_read_only: sequeld replicates every write.");
            Message { severity: "FATAL", ..error }.put(&mut self.to_client);
            self.end();
        } else if message.body().starts_with(b"default_transaction_read_only\0") {
            parameter_status(&mut self.to_client, "default_transaction_read_only", "off");
        } else if !self.sqlite.on_parameter(message) {
            self.to_client.put_slice(message.bytes());
        }
    }

    /// Handles the settings and the descriptions that a write needs. If the client has cancelled the query for
    /// them, nothing is written.
    fn on_settings(&mut self, mut group: Group, error: Option<Frame>, message: &Frame) {
        let error = match message.tag() {
            b'E' => Some(message.clone()),
            b'D' => {
                self.settings.answer(message);
                error
            }
            b't' | b'T' | b'n' => {
                group.on_description(message);
                error
            }
            b'Z' => {
                match error {
                    Some(error) => self.fail(&group, error.bytes()),
                    None => self.prepare(group),
                }
                return;
            }
            _ => error,
        };
        self.state = State::Querying(group, error);
    }

    fn on_relayed(&mut self, mut relay: Relay, message: &Frame) {
        let mut is_last = false;
        match message.tag() {
            b'Z' if relay.writes => {
                let Relay { mut group, done, sent, described, notices, .. } = relay;
                self.bypass_database(&mut group);
                self.prepare(group.from(done, sent, described, notices));
                return;
            }
            b'Z' => {
                self.put_ready();
                return;
            }
            _ if relay.writes => {}
            b'E' => {
                let code = error_field(message.body(), b'C');
                if relay.can_be_ordered(code) {
                    relay.writes = true;
                    if relay.group.end == End::Flush {
                        empty(&mut self.to_database, b'S');
                    }
                } else {
                    let denial = if code == Some(READ_ONLY) { self.denial(Action::Order) } else { None };
                    match denial.or_else(|| relay.explain(message)) {
                        Some(error) => error.put(&mut self.to_client),
                        None => self.to_client.put_slice(message.bytes()),
                    }
                    relay.group.undo_edits(&mut self.statements);
                    self.statements.not_executed(relay.group.executed.get(relay.done..).unwrap_or_default());
                    self.on_error();
                    self.skipping = !relay.group.simple;
                    is_last = true;
                }
            }
            tag => {
                let is_final = matches!(tag, b'1' | b'2' | b'3' | b'T' | b'n' | b'C' | b'I' | b's');
                let is_own = is_final && relay.confirm();
                is_last = is_final && relay.answered >= relay.awaited;
                if !is_own {
                    self.to_client.put_slice(message.bytes());
                    relay.pass(message);
                }
            }
        }
        if relay.group.end == End::Flush && is_last && !relay.writes {
            return;
        }
        self.state = State::Relaying(relay);
    }
}
