//! The sans-IO state of a client session, which routes each message to the local database or to the log.
//!
//! Local transactions are read-only. A statement that is likely to write is ordered immediately. One that the
//! database rejects as a write is ordered then, transparently to the client. Transactions that are held open,
//! and other groups that are no single request, are executed by `open`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use tokio_util::sync::CancellationToken;

use super::answers::{hidden_write, interactive_write, malformed_message, warning};
use super::group::{End, Group, query};
use super::locks::SessionLocks;
use super::open::{Open, SqliteState, Steps};
use super::relay::Relay;
use super::rights::{Action, Rights, permission_denied};
use super::settings::{Reads, Settings};
use super::statements::{Bound, Statements};
use super::turns::Command;
use crate::core::request::Request;
use crate::sql::{Catalog, Dialect, Kind, transactions};
use crate::wire::{Body, Frame, MAX_FRAME, Message, WireError, empty, ready};

#[derive(Debug)]
pub(super) struct Session {
    pub(super) dialect: Dialect,
    pub(super) rights: Rights,
    /// Cancelled when its PostgreSQL no longer gets the writes.
    pub(super) replaced: CancellationToken,
    /// The number of denied writes that are not audited yet.
    denials: usize,
    pub(super) statements: Statements,
    pub(super) settings: Settings,
    /// The process id that the client was told.
    pub(super) process: i32,
    /// Whether it has created temporary objects.
    pub(super) has_temporaries: bool,
    /// The catalog against which the last write was checked; `None` if the backend provides none.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// `I` outside of transactions, `T` in one, `E` in one that has failed.
    pub(super) transaction: u8,
    /// Whether the open transaction is read-only, if the client has specified it.
    pub(super) read_only: Option<bool>,
    /// Messages of the extended protocol since the last `Sync` or `Flush`.
    messages: Vec<Frame>,
    /// Their total size in bytes.
    waiting: usize,
    /// A `Query` that arrived after such messages.
    held: Option<Frame>,
    /// The rest of a `Query` that has several transactions. Each is a request of its own, and an error ends
    /// them.
    pub(super) later_transactions: VecDeque<Frame>,
    pub(super) state: State,
    /// Whether the database has received messages of the extended protocol and no `Sync` after them.
    pub(super) unsynced: bool,
    /// Whether the database skips everything up to the next `Sync`, because of an error.
    pub(super) skipping: bool,
    /// Whether this session does the same, because the log returned an error.
    pub(super) discarding: bool,
    /// Whether a write was committed at a `Flush`, and its client may believe that it waits for the next
    /// `Sync`.
    pub(super) has_flushed_write: bool,
    /// Whether a write may have been committed since the last `ReadyForQuery`.
    pub(super) has_committed: bool,
    pub(super) order: Option<Request>,
    /// Whether the request in the log has a name and a login.
    pub(super) is_named: bool,
    pub(super) open: Open,
    pub(super) locks: SessionLocks,
    pub(super) sqlite: SqliteState,
    pub(super) turn_command: Option<Command>,
    /// Whether its turn ends without another message of the client, and so has no time limit.
    pub(super) is_turn_unlimited: bool,
    /// Whether the next transaction takes its turn before it reads.
    pub(super) takes_turn_early: bool,
    /// Whether the local session may have a `lastval()` from a turn, which a later write would not update.
    pub(super) has_drawn: bool,
    /// The description of the client, for its turns.
    pub(super) client: String,
    ended: bool,
    pub(super) to_client: BytesMut,
    pub(super) to_database: BytesMut,
}

#[derive(Debug)]
pub(super) enum State {
    /// Ready for the client's next messages.
    Idle,
    /// Relaying the database's response.
    Relaying(Relay),
    /// The database finishes its pending work before this group is ordered.
    Closing(Group),
    /// The database is queried for the settings or prepared statements that this group needs. It may return
    /// an error.
    Querying(Group, Option<Frame>),
    /// Waiting for the catalog, to decide whether this group is a read.
    Classifying(Group),
    /// Waiting for the catalog, to check this write again after a change of definitions.
    Reclassifying(Group, Request),
    /// Waiting for the log's answer to this request.
    Ordered(Group, Request),
    /// Waiting to learn whether a write with this group's name was executed before.
    LookingUp(Group),
    /// Waiting for a read barrier.
    Syncing(Group),
    /// The database runs the session-level statements, after the log has executed the rest.
    Repeating(Group),
    /// A group is executed unit by unit.
    Stepping(Box<Steps>),
}

impl Session {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            rights: Rights::ReadWrite,
            replaced: CancellationToken::new(),
            denials: 0,
            statements: Statements::new(dialect),
            settings: Settings::default(),
            process: 0,
            has_temporaries: false,
            catalog: None,
            transaction: b'I',
            read_only: None,
            messages: Vec::new(),
            waiting: 0,
            held: None,
            later_transactions: VecDeque::new(),
            state: State::Idle,
            unsynced: false,
            skipping: false,
            discarding: false,
            has_flushed_write: false,
            has_committed: false,
            order: None,
            is_named: false,
            open: Open::default(),
            locks: SessionLocks::default(),
            sqlite: SqliteState::default(),
            turn_command: None,
            takes_turn_early: false,
            is_turn_unlimited: false,
            has_drawn: false,
            client: String::new(),
            ended: false,
            to_client: BytesMut::new(),
            to_database: BytesMut::new(),
        }
    }

    /// Whether the session is ready for the client's next message.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Whether no transaction is open, so that a pause is invisible to the client.
    pub(super) const fn is_between_transactions(&self) -> bool {
        self.is_idle() && self.transaction == b'I' && !self.unsynced
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Ends the session once the pending output is sent.
    pub(super) const fn end(&mut self) {
        self.ended = true;
    }

    /// Takes the request that is to be ordered.
    pub(super) const fn take_order(&mut self) -> Option<Request> {
        self.order.take()
    }

    /// The error for an action, unless the session's rights permit it.
    pub(super) fn denial(&mut self, action: Action<'_>) -> Option<Message> {
        if self.rights.permit(action) {
            return None;
        }
        self.denials += 1;
        Some(permission_denied())
    }

    /// Takes the number of denials since the last call.
    pub(super) fn take_denials(&mut self) -> usize {
        std::mem::take(&mut self.denials)
    }

    /// Takes a client message that was waiting for its predecessors to finish.
    pub(super) fn take_held(&mut self) -> Option<Frame> {
        if self.is_copying() {
            return None;
        }
        self.held.take().or_else(|| self.later_transactions.pop_front())
    }

    /// Applies the client's startup parameters.
    pub(super) fn on_startup(&mut self, settings: &[(String, String)]) {
        self.settings.on_startup(settings);
        self.statements.read_only = self.settings.read_only;
    }

    /// Handles a message from the client.
    pub(super) fn on_client(&mut self, message: Frame) {
        if self.is_copying() {
            return self.on_copy_message(&message);
        }
        if self.discarding && !matches!(message.tag(), b'S' | b'X') {
            return;
        }
        self.discarding = false;
        match message.tag() {
            b'Q' if !self.messages.is_empty() => {
                let mut flush = BytesMut::new();
                empty(&mut flush, b'H');
                self.held = Some(message);
                if let Ok(Some(flush)) = Frame::take(&mut flush) {
                    self.on_end(flush);
                }
            }
            b'Q' => self.on_query(message),
            b'P' | b'B' | b'D' | b'E' | b'C' => {
                self.waiting += message.bytes().len();
                if self.waiting > MAX_FRAME {
                    let length = i64::try_from(self.waiting).unwrap_or(i64::MAX);
                    self.on_unreadable(message.tag(), WireError::Length(length));
                } else {
                    self.messages.push(message);
                }
            }
            b'S' | b'H' => self.on_end(message),
            b'X' => self.ended = true,
            // Unsolicited `COPY` data.
            b'd' | b'c' | b'f' => {}
            _ => {
                Message::error("0A000", "unsupported frontend message type").put(&mut self.to_client);
                self.fail_block();
                ready(&mut self.to_client, self.transaction);
            }
        }
    }

    fn on_query(&mut self, message: Frame) {
        let parts = transactions(self.dialect, Body(message.body()).text().unwrap_or_default());
        self.later_transactions.extend(parts.iter().skip(1).map(|part| query(part)));
        let first = parts.first().map(|part| query(part));
        match Group::simple(first.unwrap_or(message), &mut self.statements) {
            Ok(group) => self.begin(group),
            Err(error) => self.on_unreadable(b'Q', error),
        }
    }

    /// Handles a malformed message of this type, or a malformed predecessor.
    pub(super) fn on_unreadable(&mut self, tag: u8, error: WireError) {
        if self.discarding {
            return;
        }
        malformed_message(error).put(&mut self.to_client);
        if self.is_copying() {
            // The data has a gap.
            return self.end();
        }
        self.fail_block();
        if tag == b'Q' {
            ready(&mut self.to_client, self.transaction);
        } else {
            self.messages.clear();
            self.waiting = 0;
            self.discarding = true;
        }
    }

    /// Handles the message that completes a group of the extended protocol.
    fn on_end(&mut self, message: Frame) {
        let mut messages = std::mem::take(&mut self.messages);
        self.waiting = 0;
        messages.push(message.clone());
        match Group::extended(messages, &mut self.statements) {
            Ok(group) => self.begin(group),
            Err(error) => {
                self.on_unreadable(message.tag(), error);
                if message.tag() == b'S' {
                    self.on_client(message);
                }
            }
        }
    }

    pub(super) fn begin(&mut self, mut group: Group) {
        let outside = self.transaction == b'I' && !self.skipping;
        // During a turn, the catalog stays the same.
        if group.needs_classifying()
            && !self.skipping
            && !self.open.has_turn()
            && let Some(catalog) = self.catalog.clone()
        {
            if group.needs_catalog() {
                self.state = State::Classifying(group);
                return;
            }
            self.classify(&mut group, &catalog);
        }
        let must_sync = outside && self.settings.reads == Reads::Synced && !group.is_synced;
        self.expect_locks(&group);
        if self.open.is_open() {
            self.step(group);
        } else if must_sync && self.may_step(&group) {
            self.order = Some(Request::barrier());
            self.state = State::Syncing(group);
        } else if outside && self.must_look_up(&group) {
            self.look_up(group);
        } else if outside && self.may_step(&group) && group.is_known != Some(true) {
            self.step(group);
        } else if let Some(message) = group.refusal().filter(|_| outside) {
            self.fail(&group, &message.bytes());
        } else if self.has_flushed_write && group.rolls_back() {
            self.fail(
                &group,
                &Message::error("0A000", "ROLLBACK cannot undo a write whose result was fetched").bytes(),
            );
        } else if outside && group.is_orderable() && !group.read_only(self.settings.read_only) {
            self.bypass_database(&mut group);
            self.prepare(group);
        } else if !self.skipping
            && let Some(denial) = self.denial(Action::Relay(&group)).or_else(|| self.locks.relay_refusal())
        {
            self.fail(&group, &denial.bytes());
        } else if !self.skipping && group.executed.iter().any(|bound| bound.statement.bypasses_read_only) {
            self.fail(&group, &interactive_write().bytes());
        } else if group.hides_write == Some(true) {
            let error = self.denial(Action::Order).unwrap_or_else(hidden_write);
            self.fail(&group, &error.bytes());
        } else if must_sync && group.depends_on_state() {
            self.order = Some(Request::barrier());
            self.state = State::Syncing(group);
        } else {
            self.relay(group);
        }
    }

    /// Whether a group begins a transaction in which this session may take a turn.
    pub(super) fn may_step(&self, group: &Group) -> bool {
        if self.settings.turn_limits.is_none() {
            return group.needs_session && group.is_orderable() && self.rights == Rights::ReadWrite;
        }
        group.needs_session || group.needs_block() || self.needs_steps(group) || self.locks_need_steps(group)
    }

    /// Sends a group to the local database.
    pub(super) fn relay(&mut self, group: Group) {
        if self.skipping {
            self.not_executed(&group);
        } else {
            group.executed.iter().for_each(|bound| self.changes(bound));
        }
        for frame in &group.frames {
            self.to_database.put_slice(frame.bytes());
        }
        let outside = self.transaction == b'I';
        self.unsynced = group.end == End::Flush;
        if self.unsynced && group.open() > 0 {
            // The database confirms this at the next `Sync`.
            self.transaction = b'T';
        }
        if self.unsynced && (self.skipping || group.answers() == 0) {
            return;
        }
        let read_only = self.read_only.unwrap_or(self.settings.read_only);
        self.state = State::Relaying(Relay::new(group, outside, read_only));
    }

    /// Tracks a statement's changes to the session.
    pub(super) fn changes(&mut self, bound: &Bound) {
        let is_setting = matches!(bound.statement.kind, Kind::Setting | Kind::Session);
        if is_setting || bound.statement.may_set {
            self.settings.apply(bound);
            if let Some(complaint) = self.settings.complaint.take() {
                warning(complaint).put(&mut self.to_client);
            }
        }
        if let Some(mode) = bound.statement.access_mode.filter(|mode| !mode.of_session) {
            self.read_only = Some(mode.read_only);
        }
        self.statements.read_only = self.read_only.unwrap_or(self.settings.read_only);
        if bound.statement.deallocates_all() {
            self.statements.forget(bound);
        }
    }

    /// Ends a group with an error.
    pub(super) fn fail(&mut self, group: &Group, error: &[u8]) {
        self.to_client.put_slice(error);
        self.not_executed(group);
        self.on_error();
        self.discarding = group.end == End::Flush;
        self.finish(group.end);
    }

    /// Undoes what a group has done to the prepared statements when it was read.
    fn not_executed(&mut self, group: &Group) {
        group.undo_edits(&mut self.statements);
        self.statements.not_executed(&group.executed);
        self.statements.not_executed(&group.after);
    }

    /// Handles an error sent to the client, which in PostgreSQL rolls back everything since the last `Sync`.
    pub(super) fn on_error(&mut self) {
        self.later_transactions.clear();
        self.sqlite.expects_rollback = true;
        if std::mem::take(&mut self.has_flushed_write) {
            let text = "the writes whose results were fetched before this error stay committed";
            warning(text.to_owned()).put(&mut self.to_client);
        }
    }

    /// Completes a group.
    pub(super) fn finish(&mut self, end: End) {
        if end == End::Ready {
            self.put_ready();
        }
        self.statements.end_portals();
    }

    /// Sends `ReadyForQuery`, unless more of the message remains.
    pub(super) fn put_ready(&mut self) {
        self.has_flushed_write = false;
        if self.later_transactions.is_empty() {
            self.has_committed = false;
            ready(&mut self.to_client, self.transaction);
        }
    }
}
