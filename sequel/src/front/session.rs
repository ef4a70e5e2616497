//! One client's session, without IO: which messages its own database gets, and which go into the log.
//!
//! The database's transactions may only read. What is likely to write is ordered at once. What the database refuses because it writes is
//! ordered then, and the client notices nothing.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::answers::{is_notices, misunderstood, put_result, refusal};
use super::group::{End, Group, Item, query};
use super::relay::Relay;
use super::settings::{Reads, Settings};
use super::statements::{Bound, Statements};
use crate::core::{Answer, Reply};
use crate::request::{MAX_BATCH, Request, Work};
use crate::sql::{Catalog, Dialect, Kind, warning_of_parameters};
use crate::wire::{Bind, Frame, MAX_FRAME, Message, WireError, empty, ready};

/// The longest name of a request.
const MAX_NAME: usize = 200;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) dialect: Dialect,
    pub(super) statements: Statements,
    pub(super) settings: Settings,
    /// The catalog that the last write was checked with; `None` if there is nobody to ask for one.
    pub(super) catalog: Option<Arc<Catalog>>,
    /// `I` outside of transactions, `T` in one, `E` in one that has failed.
    pub(super) transaction: u8,
    /// Whether the open transaction may only read, if its client has said so.
    pub(super) only_reads: Option<bool>,
    /// Messages of the extended protocol since the last `Sync` or `Flush`.
    messages: Vec<Frame>,
    /// Their bytes.
    waiting: usize,
    /// A `Query` that has come after such messages.
    held: Option<Frame>,
    pub(super) state: State,
    /// Whether the database has got messages of the extended protocol and no `Sync` after them.
    pub(super) unsynced: bool,
    /// Whether the database skips everything up to the next `Sync`, because of an error.
    pub(super) skipping: bool,
    /// Whether this session does, because the log has answered with an error.
    discarding: bool,
    order: Option<Request>,
    ended: bool,
    pub(super) to_client: BytesMut,
    pub(super) to_database: BytesMut,
}

#[derive(Debug)]
pub(super) enum State {
    /// The client's next messages can be taken.
    Idle,
    /// The database answers.
    Relaying(Relay),
    /// The database closes what stood open before this goes into the log.
    Closing(Group),
    /// The database is asked for the settings that this needs. It may answer with an error.
    Asking(Group, Option<Frame>),
    /// This is checked as soon as the catalog is there.
    AwaitingCatalog(Group),
    /// This is in the log.
    Ordered(Group),
    /// Everything before this is being executed.
    Syncing(Group),
    /// The database does what concerns only the session, after the log has done the rest.
    Repeating(End),
}

impl Session {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            statements: Statements::new(dialect),
            settings: Settings::default(),
            catalog: None,
            transaction: b'I',
            only_reads: None,
            messages: Vec::new(),
            waiting: 0,
            held: None,
            state: State::Idle,
            unsynced: false,
            skipping: false,
            discarding: false,
            order: None,
            ended: false,
            to_client: BytesMut::new(),
            to_database: BytesMut::new(),
        }
    }

    /// Whether the client's next message can be taken.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Whether the client sees the same before and after a pause: it has no transaction open.
    pub(super) const fn is_between_transactions(&self) -> bool {
        self.is_idle() && self.transaction == b'I' && !self.unsynced
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Ends the session, when the client has got what it is told.
    pub(super) const fn end(&mut self) {
        self.ended = true;
    }

    /// What is to be ordered.
    pub(super) const fn take_order(&mut self) -> Option<Request> {
        self.order.take()
    }

    /// A message that the client has sent, and that waits for the end of those before it.
    pub(super) const fn take_held(&mut self) -> Option<Frame> {
        self.held.take()
    }

    /// What the client has set when it connected.
    pub(super) fn begun(&mut self, settings: &[(String, String)]) {
        self.settings.begun(settings);
        self.statements.only_reads = self.settings.only_reads;
    }

    /// Takes in a message of the client.
    pub(super) fn on_client(&mut self, message: Frame) {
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
            b'Q' => match Group::simple(message, &mut self.statements) {
                Ok(group) => self.begin(group),
                Err(error) => self.on_unreadable(b'Q', error),
            },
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
            // Copied data, which nobody has asked for.
            b'd' | b'c' | b'f' => {}
            _ => {
                Message::error("0A000", "sequeld does not know this message of the protocol")
                    .put(&mut self.to_client);
                ready(&mut self.to_client, self.transaction);
            }
        }
    }

    /// A message of this type, or one before it, cannot be read.
    pub(super) fn on_unreadable(&mut self, tag: u8, error: WireError) {
        if self.discarding {
            return;
        }
        misunderstood(error).put(&mut self.to_client);
        if tag == b'Q' {
            ready(&mut self.to_client, self.transaction);
        } else {
            self.messages.clear();
            self.waiting = 0;
            self.discarding = true;
        }
    }

    /// Messages of the extended protocol are whole with this one.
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

    fn begin(&mut self, group: Group) {
        let outside = self.transaction == b'I' && !self.skipping;
        if let Some(message) = group.refusal().filter(|_| outside) {
            let error = message.bytes();
            self.statements.withhold(&group.taught);
            self.fail(&group, &error);
        } else if outside && group.is_for_the_log() && !group.only_reads(self.settings.only_reads) {
            self.statements.withhold(&group.taught);
            self.prepare(group);
        } else if outside && self.settings.reads == Reads::Synced && group.looks() {
            self.order = Some(Request::barrier());
            self.state = State::Syncing(group);
        } else {
            self.relay(group);
        }
    }

    /// Has the database answer.
    fn relay(&mut self, group: Group) {
        group.executed.iter().for_each(|bound| self.changes(bound));
        for frame in &group.frames {
            self.to_database.put_slice(frame.bytes());
        }
        let outside = self.transaction == b'I';
        self.unsynced = group.end == End::Flush;
        if self.unsynced && group.open() > 0 {
            // The database says so at the next `Sync`.
            self.transaction = b'T';
        }
        if self.unsynced && (self.skipping || group.answers() == 0) {
            return;
        }
        let only_reads = self.only_reads.unwrap_or(self.settings.only_reads);
        self.state = State::Relaying(Relay::new(group, outside, only_reads));
    }

    /// Notes what a statement changes in the session.
    fn changes(&mut self, bound: &Bound) {
        let sql = &bound.statement.sql;
        let is_setting = matches!(bound.statement.kind, Kind::Setting | Kind::Session);
        if is_setting || bound.statement.may_set {
            let bind = bound.bind.as_ref().and_then(|bind| Bind::read(bind.body()).ok());
            self.settings.changed(sql, &bind.map(|bind| bind.values).unwrap_or_default());
        }
        if let Some(wish) = bound.statement.wish {
            let place = if wish.of_session {
                &mut self.settings.only_reads
            } else {
                self.only_reads.get_or_insert_default()
            };
            *place = wish.only_reads;
        }
        self.statements.only_reads = self.only_reads.unwrap_or(self.settings.only_reads);
        if is_setting && matches!(bound.statement.tag().as_str(), "DISCARD ALL" | "DEALLOCATE ALL") {
            self.statements.forget();
        }
    }

    /// Has a group ordered, when everything that it needs is known.
    pub(super) fn prepare(&mut self, group: Group) {
        if self.unsynced {
            empty(&mut self.to_database, b'S');
            self.state = State::Closing(group);
            return;
        }
        if self.settings.unusual.is_none() && self.dialect == Dialect::Postgres {
            self.settings.question(&mut self.to_database);
            self.statements.withhold_unnamed();
            self.state = State::Asking(group, None);
            return;
        }
        let group = group.for_log(self.dialect);
        if self.catalog.is_some() && group.executed.iter().any(|bound| bound.statement.needs_catalog) {
            self.state = State::AwaitingCatalog(group);
        } else {
            self.submit(group);
        }
    }

    /// Whether a write waits for [`Self::on_catalog`].
    pub(super) const fn awaits_catalog(&self) -> bool {
        matches!(self.state, State::AwaitingCatalog(_))
    }

    /// Takes in the definitions as they are now.
    pub(super) fn on_catalog(&mut self, catalog: Arc<Catalog>) {
        self.catalog = Some(catalog);
        match std::mem::replace(&mut self.state, State::Idle) {
            State::AwaitingCatalog(group) => self.submit(group),
            other => self.state = other,
        }
    }

    fn submit(&mut self, group: Group) {
        match self.request(&group) {
            Ok(request) => {
                self.order = Some(request);
                self.state = State::Ordered(group);
            }
            Err(message) => self.fail(&group, &message.bytes()),
        }
    }

    fn request(&mut self, group: &Group) -> Result<Request, Message> {
        // A text that cannot be ordered is not searched for warnings first.
        check_size(group.executed.iter().map(|bound| bound.statement.sql.len()).sum())?;
        let mut statements = Vec::with_capacity(group.executed.len());
        let catalog = self.catalog.clone().unwrap_or_default();
        for bound in &group.executed {
            let (statement, warning) = bound.order(self.dialect, &catalog)?;
            let is_refused = warning.is_some() && self.settings.is_strict();
            // A value is never refused, since it may be any text that somebody has typed.
            let of_value = warning_of_parameters(&statement.types, &statement.values)
                .filter(|_| self.dialect == Dialect::Postgres);
            if let Some(message) = warning.or_else(|| of_value.map(ToOwned::to_owned)) {
                if is_refused {
                    return Err(Message::error("0A000", message).hint("If it is the same everywhere, send SET sequel.strict = off before it, in a message of its own."));
                }
                let code = "01000".to_owned();
                Message { severity: "WARNING", code, message, ..Message::default() }.put(&mut self.to_client);
            }
            statements.push(statement);
        }
        let name = self.settings.request.take();
        if name.as_ref().is_some_and(|name| name.len() > MAX_NAME) {
            return Err(Message::error("22023", format!("sequel.request has more than {MAX_NAME} bytes")));
        }
        let mut request = Request {
            name,
            settings: self.settings.unusual.clone().unwrap_or_default(),
            work: Work::Statements(statements),
        };
        if self.settings.is_strict() && request.redefines() {
            request.settings.push(("sequel.strict".to_owned(), "on".to_owned()));
        }
        check_size(request.size())?;
        Ok(request)
    }

    /// Takes in the answer of the log.
    pub(super) fn on_answer(&mut self, answer: Answer) {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Ordered(group) => match answer {
                Answer::Reply(reply) => {
                    self.put_reply(&group, &reply);
                    if reply.failed {
                        self.fail(&group, &[]);
                    } else {
                        self.repeat(&group);
                    }
                }
                other => self.fail(&group, &refusal(other).bytes()),
            },
            State::Syncing(group) => match answer {
                Answer::Reply(_) => self.relay(group),
                other => self.fail(&group, &refusal(other).bytes()),
            },
            other => self.state = other,
        }
    }

    /// Passes on the results of statements, and the error at their end if there is one.
    fn put_reply(&mut self, group: &Group, reply: &Reply) {
        let (results, error) = match reply.frames.split_last() {
            Some((error, results)) if reply.failed => (results, Some(error)),
            _ => (&reply.frames[..], None),
        };
        let mut results = results.iter().skip(group.repeated);
        let mut notices = group.notices;
        for item in &group.items {
            match item {
                Item::Frames(frames) => self.to_client.put_slice(frames),
                Item::Result => match results.next() {
                    Some(frames) => put_result(frames, group.simple, &mut notices, &mut self.to_client),
                    None => break,
                },
            }
        }
        // Warnings about the whole request come after its statements.
        results.filter(|frames| is_notices(frames)).for_each(|frames| self.to_client.put_slice(frames));
        if let Some(error) = error {
            put_result(error, group.simple, &mut notices, &mut self.to_client);
        }
    }

    /// Has the session's own database do what concerns only the session.
    fn repeat(&mut self, group: &Group) {
        group.after.iter().for_each(|bound| self.changes(bound));
        if group.after.is_empty() {
            self.finish(group.end);
        } else {
            let texts: Vec<&str> = group.after.iter().map(|bound| bound.statement.sql.as_str()).collect();
            self.to_database.put_slice(query(&texts.join(";")).bytes());
            self.state = State::Repeating(group.end);
        }
    }

    /// Ends a group with an error.
    pub(super) fn fail(&mut self, group: &Group, error: &[u8]) {
        self.to_client.put_slice(error);
        self.discarding = group.end == End::Flush;
        self.finish(group.end);
    }

    /// The client can go on.
    pub(super) fn finish(&mut self, end: End) {
        if end == End::Ready {
            ready(&mut self.to_client, self.transaction);
        }
        self.statements.end_portals();
    }
}

fn check_size(bytes: usize) -> Result<(), Message> {
    if bytes > MAX_BATCH {
        let message = format!("a write of {bytes} bytes: the most are {MAX_BATCH}");
        return Err(Message::error("54000", message).hint("Send it in parts."));
    }
    Ok(())
}
