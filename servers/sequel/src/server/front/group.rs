//! Messages of a client that are handled together: a `Query`, or the messages of the extended protocol up to
//! a `Sync` or a `Flush`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::answers::{interactive_write, rolled_back};
use super::statements::{Bound, Edit, Prepared, Statements};
use crate::sql::{Kind, begins_with};
use crate::wire::{Body, Frame, Message, WireError, command_complete, empty, frame, put_text};

/// The response to one client message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Item {
    /// These frames.
    Frames(Bytes),
    /// The result of the next statement.
    Result,
}

/// How the client terminates a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// It waits for `ReadyForQuery`.
    Ready,
    /// It wants the responses so far.
    Flush,
}

/// An edit whose message is not answered yet, with the indexes of that in its group.
#[derive(Clone, Debug)]
pub(super) struct PendingEdit {
    pub(super) frame: usize,
    item: usize,
    pub(super) edit: Edit,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    /// The frames to send if the group goes to the database.
    pub(super) frames: Vec<Frame>,
    /// The response to each message if the group goes to the log.
    pub(super) items: Vec<Item>,
    /// The statements that are executed, in order.
    pub(super) executed: Vec<Bound>,
    pub(super) end: End,
    /// Whether the group is a `Query`.
    pub(super) simple: bool,
    pub(super) edits: VecDeque<PendingEdit>,
    /// Whether the client requests a statement description, which only the database can provide.
    needs_description: bool,
    /// Whether such a request follows a definition, on which the description may depend.
    describes_after_definition: bool,
    /// The descriptions that are still missing from the items, each with the index of its item.
    pub(super) missing_descriptions: VecDeque<(usize, Arc<Prepared>)>,
    /// Why the log cannot execute its messages.
    obstacle: Option<Message>,
    /// The indexes of the frames that execute an unknown portal, and of those that execute one again.
    pub(super) unknown_portals: Vec<usize>,
    pub(super) resumed_portals: Vec<usize>,
    /// The number of leading statements that are re-executed, and whose results the client already has.
    pub(super) repeated: usize,
    /// The number of the next statement's notices that the client has already.
    pub(super) notices: usize,
    /// The statement that names its request.
    pub(super) naming: Option<Bound>,
    /// The statements to run in the client's own session after the log has executed the rest.
    pub(super) after: Vec<Bound>,
    /// The statements that the client wants described, in order.
    pub(super) described: Vec<Option<Arc<Prepared>>>,
    /// Whether the group calls a function that hides its write from a read-only transaction, once that is known.
    pub(super) hides_write: Option<bool>,
    /// Whether only the client's own session can execute it.
    pub(super) needs_session: bool,
    /// Whether a write with its name was executed before, once that was looked up.
    pub(super) is_known: Option<bool>,
    /// The statement of its last `Bind`, which a later group may execute.
    pub(super) last_bound: Option<Arc<Prepared>>,
    /// Whether the group has passed a read barrier.
    pub(super) is_synced: bool,
    /// Whether the database was asked if its prepared statements still return the same columns.
    pub(super) is_revalidated: bool,
}

impl Group {
    fn new(simple: bool, end: End) -> Self {
        Self {
            frames: Vec::new(),
            items: Vec::new(),
            executed: Vec::new(),
            end,
            simple,
            edits: VecDeque::new(),
            needs_description: false,
            describes_after_definition: false,
            missing_descriptions: VecDeque::new(),
            obstacle: None,
            unknown_portals: Vec::new(),
            resumed_portals: Vec::new(),
            naming: None,
            repeated: 0,
            notices: 0,
            after: Vec::new(),
            described: Vec::new(),
            hides_write: None,
            needs_session: false,
            is_known: None,
            last_bound: None,
            is_synced: false,
            is_revalidated: false,
        }
    }

    /// The statements of a `Query`.
    pub(super) fn simple(message: Frame, statements: &mut Statements) -> Result<Self, WireError> {
        let sql = Body(message.body()).text()?;
        let mut group = Self::new(true, End::Ready);
        group.executed = statements.simple(sql);
        group.items = vec![Item::Result; group.executed.len()];
        // A statement may have been rewritten, so that it cannot write locally.
        let rest = group.executed.iter().try_fold(sql, |rest, Bound { statement, .. }| {
            Some(rest.split_once(&statement.sql).filter(|_| statement.original.is_none())?.1)
        });
        group.frames = if rest.is_none() {
            let texts: Vec<&str> = group.executed.iter().map(|bound| bound.statement.sql.as_str()).collect();
            vec![query(&texts.join(";"))]
        } else {
            vec![message]
        };
        Ok(group)
    }

    /// Messages of the extended protocol, the last of which is a `Sync` or a `Flush`.
    pub(super) fn extended(messages: Vec<Frame>, statements: &mut Statements) -> Result<Self, WireError> {
        let mut group = Self::new(false, End::Flush);
        group.read(messages, statements).inspect_err(|_| group.undo_edits(statements))?;
        Ok(group)
    }

    fn read(&mut self, messages: Vec<Frame>, statements: &mut Statements) -> Result<(), WireError> {
        let mut described: Option<String> = None;
        let mut has_definition = false;
        for message in messages {
            let mut body = Body(message.body());
            match message.tag() {
                b'P' => {
                    self.check_duplicate(body.text()?, statements);
                    let (parse, edit) = statements.parse(message.body())?;
                    self.push_edit(edit);
                    self.items.push(Item::Frames(complete(b'1')));
                    self.frames.push(parse);
                    continue;
                }
                b'B' => {
                    let _portal = body.text()?;
                    let name = body.text()?;
                    self.ensure_prepared(name, statements);
                    self.last_bound = statements.named(name);
                    statements.bind(&message)?;
                    self.items.push(Item::Frames(complete(b'2')));
                }
                b'D' => match (body.byte()?, body.text()?) {
                    (b'S', name) => {
                        self.push_description(name, statements);
                        self.describes_after_definition |= has_definition;
                    }
                    (_, portal) => described = Some(portal.to_owned()),
                },
                b'E' => {
                    let portal = body.text()?;
                    if let Some((bound, was_executed)) = statements.execute(portal) {
                        let describe = described.take().is_some_and(|described| described == portal);
                        let bound = Bound { describe, ..bound.clone() };
                        has_definition |= bound.statement.kind == Kind::Write
                            && !begins_with(
                                &bound.statement.sql,
                                &["delete", "insert", "merge", "update", "with"],
                            );
                        if bound.statement.deallocates_all() {
                            statements.close_all().into_iter().for_each(|edit| self.push_edit(edit));
                        }
                        self.executed.push(bound);
                        self.items.push(Item::Result);
                        // The log executes a portal to completion, so only the database can resume one.
                        if was_executed {
                            self.resumed_portals.push(self.frames.len());
                            let error = Message::error(
                                "0A000",
                                "a batch that writes cannot resume a suspended portal; nothing was executed",
                            );
                            self.obstacle = Some(error.hint("Execute each portal once."));
                        }
                    } else {
                        self.unknown_portals.push(self.frames.len());
                        self.obstacle = Some(Message::error(
                            "34000",
                            format!("portal {portal:?} does not exist, or its statement does not"),
                        ));
                    }
                }
                b'C' => {
                    if let Some(edit) = statements.close(message.body())? {
                        self.push_edit(edit);
                    }
                    self.items.push(Item::Frames(complete(b'3')));
                }
                b'S' => self.end = End::Ready,
                _ => {}
            }
            self.frames.push(message);
        }
        Ok(())
    }

    /// Records the edit of the next message.
    fn push_edit(&mut self, edit: Edit) {
        self.edits.push_back(PendingEdit { frame: self.frames.len(), item: self.items.len(), edit });
    }

    fn ensure_prepared(&mut self, name: &str, statements: &mut Statements) {
        if let Some((parse, edit)) = statements.ensure_prepared(name) {
            self.push_edit(edit);
            self.frames.push(parse);
        }
    }

    fn push_description(&mut self, name: &str, statements: &mut Statements) {
        self.ensure_prepared(name, statements);
        let statement = statements.named(name);
        if let Some(statement) = &statement {
            self.missing_descriptions.push_back((self.items.len(), Arc::clone(statement)));
        } else {
            self.obstacle =
                Some(Message::error("26000", format!("prepared statement {name:?} does not exist")));
        }
        self.items.push(Item::Frames(Bytes::new()));
        self.described.push(statement);
        self.needs_description = true;
    }

    /// Adds a response of the database to the first missing description: its parameters, and then its columns.
    pub(super) fn on_description(&mut self, message: &Frame) {
        let Some((item, statement)) = self.missing_descriptions.front() else { return };
        if let Item::Frames(frames) = &mut self.items[*item] {
            *frames = [&frames[..], &message.bytes()[..]].concat().into();
        }
        if message.tag() != b'n' {
            statement.on_description(message);
        }
        if message.tag() != b't' {
            self.missing_descriptions.pop_front();
        }
    }

    /// Makes the database reject a `Parse` whose name is taken.
    fn check_duplicate(&mut self, name: &str, statements: &mut Statements) {
        if !name.is_empty() && statements.named(name).is_some() {
            self.ensure_prepared(name, statements);
            self.obstacle =
                Some(Message::error("42P05", format!("prepared statement {name:?} already exists")));
        }
    }

    /// Undoes the edits of the messages that are not answered.
    pub(super) fn undo_edits(&self, statements: &mut Statements) {
        self.edits.iter().rev().for_each(|pending| statements.undo(&pending.edit));
    }

    /// Removes the first items, which the client has received.
    pub(super) fn acknowledge(&mut self, items: usize) {
        self.items.drain(..items);
        self.edits.retain(|pending| pending.item >= items);
        self.edits.iter_mut().for_each(|pending| pending.item -= items);
        self.missing_descriptions.retain(|(item, _)| *item >= items);
        self.missing_descriptions.iter_mut().for_each(|(item, _)| *item -= items);
    }

    /// How many transactions it begins and does not end.
    pub(super) fn open(&self) -> i32 {
        self.executed.iter().fold(0, |open, bound| match bound.statement.kind {
            Kind::Begin => open + 1,
            Kind::Commit | Kind::Rollback => open - 1,
            _ => open,
        })
    }

    /// Whether the group can be ordered: it writes, and ends each transaction that it begins.
    pub(super) fn is_orderable(&self) -> bool {
        let kinds = || self.executed.iter().map(|bound| &bound.statement.kind);
        let writes = self.hides_write == Some(true) || kinds().any(|kind| matches!(kind, Kind::Write));
        self.open() == 0 && !self.needs_description && writes && !self.copies() && !self.copies_in()
    }

    /// Whether the log could not complete it, if the database reported a write.
    pub(super) fn cannot_fall_back(&self) -> bool {
        let may_write = |Bound { statement, .. }: &Bound| statement.kind == Kind::Write || statement.may_set;
        self.describes_after_definition || self.obstacle.is_some() && self.executed.iter().any(may_write)
    }

    /// The error, if it cannot be one atomic request.
    pub(super) fn not_one_transaction(&self) -> Option<Message> {
        if self.obstacle.is_some() {
            return self.obstacle.clone();
        }
        let (mut has_work, mut has_committed, mut is_open) = (false, false, false);
        for Bound { statement, .. } in &self.executed {
            match statement.kind {
                Kind::Rollback => return Some(rolled_back()),
                Kind::Begin => is_open = true,
                Kind::Commit => (has_committed, is_open) = (has_work, statement.chains()),
                Kind::Read | Kind::Write | Kind::Setting if has_committed => {
                    let error = Message::error(
                        "0A000",
                        "a batch that writes has several transactions; nothing was executed",
                    );
                    return Some(error.hint("Send each transaction by itself."));
                }
                Kind::Read | Kind::Write => has_work = true,
                Kind::Setting | Kind::Session | Kind::Copy | Kind::Refused(_) => {}
            }
        }
        is_open.then(interactive_write)
    }

    /// Whether the group rolls back a transaction.
    pub(super) fn rolls_back(&self) -> bool {
        self.executed.iter().any(|bound| matches!(bound.statement.kind, Kind::Rollback))
    }

    /// Whether the group depends on the database's state. Even a `Parse` needs all its tables to exist.
    pub(super) fn depends_on_state(&self) -> bool {
        let is_for_session = |bound: &Bound| matches!(bound.statement.kind, Kind::Setting | Kind::Session);
        !self.executed.iter().all(is_for_session) || self.frames.iter().any(|frame| frame.tag() == b'P')
    }

    /// Whether the group begins a transaction.
    pub(super) fn begins(&self) -> bool {
        self.executed.iter().any(|bound| matches!(bound.statement.kind, Kind::Begin))
    }

    /// Whether the group is read-only, given the session's default `default`.
    pub(super) fn read_only(&self, default: bool) -> bool {
        let wishes = self.executed.iter().filter_map(|bound| bound.statement.access_mode);
        wishes.last().map_or(default, |access_mode| access_mode.read_only)
    }

    /// Whether a statement of it sends rows as `COPY` does.
    pub(super) fn copies(&self) -> bool {
        self.executed.iter().any(|bound| matches!(bound.statement.kind, Kind::Copy))
    }

    /// Whether a statement of it is a `COPY … FROM STDIN`.
    pub(super) fn copies_in(&self) -> bool {
        self.executed.iter().any(|bound| bound.statement.copies_in)
    }

    /// The size of its statements and their values.
    pub(super) fn size(&self) -> usize {
        let values = |bound: &Bound| bound.bind.as_ref().map_or(0, |bind| bind.body().len());
        self.executed.iter().map(|bound| bound.statement.sql.len() + values(bound) + 16).sum()
    }

    /// The error for a group that cannot be executed at all.
    pub(super) fn refusal(&self) -> Option<&Message> {
        self.executed.iter().find_map(|bound| match &bound.statement.kind {
            Kind::Refused(message) => Some(message.as_ref()),
            _ => None,
        })
    }

    /// The number of responses that precede `ReadyForQuery`.
    pub(super) fn answers(&self) -> usize {
        self.frames.iter().filter(|frame| matches!(frame.tag(), b'P' | b'B' | b'D' | b'E' | b'C')).count()
    }

    /// The remainder of the group from statement `first` on. The client has the first `sent` items, and may have
    /// that statement's description and some of its notices.
    ///
    /// The database has rolled back the earlier statements, so their settings are reapplied.
    pub(super) fn from(mut self, first: usize, sent: usize, described: bool, notices: usize) -> Self {
        self.acknowledge(sent.min(self.items.len()));
        let rest = self.executed.split_off(first);
        self.executed.retain(|bound| matches!(bound.statement.kind, Kind::Setting | Kind::Session));
        self.repeated = self.executed.len();
        self.executed.extend(rest);
        self.notices = notices;
        if let Some(bound) = self.executed.get_mut(self.repeated).filter(|_| described) {
            bound.describe = false;
        }
        self
    }

    /// Removes what is not part of a request: transaction control, since a request is a transaction itself,
    /// and session-level statements, which run in the client's own session afterwards.
    pub(super) fn for_log(mut self) -> Self {
        let (mut tags, mut kept) = (Vec::new(), Vec::new());
        for (at, bound) in std::mem::take(&mut self.executed).into_iter().enumerate() {
            let statement = &bound.statement;
            let (stays, is_for_session) = match statement.kind {
                Kind::Begin | Kind::Commit => (false, false),
                Kind::Session => (false, true),
                Kind::Setting => match statement.own_setting().as_deref() {
                    Some("request") => {
                        self.naming = Some(bound.clone());
                        (false, false)
                    }
                    _ => (false, !statement.is_local()),
                },
                _ => (true, false),
            };
            if is_for_session {
                self.after.push(bound.clone());
            }
            if at >= self.repeated {
                tags.push((!stays).then(|| done(&bound, self.simple)));
            }
            if stays {
                kept.push(bound);
            }
        }
        let results = self.items.iter_mut().filter(|item| **item == Item::Result);
        for (item, tag) in results.zip(tags) {
            if let Some(frames) = tag {
                *item = Item::Frames(frames);
            }
        }
        (self.executed, self.repeated) = (kept, 0);
        self
    }
}

/// A `Query`.
pub(super) fn query(sql: &str) -> Frame {
    let mut out = BytesMut::new();
    frame(&mut out, b'Q', |out| put_text(out, sql));
    Frame::take(&mut out).ok().flatten().unwrap_or_else(|| unreachable!("it was just written"))
}

/// The synthesized response to a statement without rows that has not been executed yet.
pub(super) fn done(bound: &Bound, simple: bool) -> Bytes {
    let mut out = BytesMut::new();
    if bound.describe && !simple {
        empty(&mut out, b'n');
    }
    command_complete(&mut out, &bound.statement.tag());
    out.freeze()
}

fn complete(tag: u8) -> Bytes {
    let mut out = BytesMut::new();
    empty(&mut out, tag);
    out.freeze()
}
