//! Turns a client's write into a request for the applier, and the result into the client's answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::BufMut;

use super::answers::{failed_barrier, put_result, refusal};
use super::group::{Group, Item, PendingEdit, query};
use super::locks::WriteOutcome;
use super::rights::Action;
use super::session::{Session, State};
use super::statements::Bound;
use crate::core::ownership::{LOGIN, belongs_to_other_login};
use crate::core::request::{Request, Work};
use crate::core::{Answer, Reply};
use crate::sql::{Catalog, Dialect, check_counters};
use crate::wire::{Message, empty, frontend};

/// The longest name of a request.
const MAX_NAME: usize = 200;

impl Session {
    /// Keeps the database's prepared statements a subset of the client's, when a group goes to the log instead.
    pub(super) fn bypass_database(&mut self, group: &mut Group) {
        for PendingEdit { edit, .. } in &mut group.edits {
            if self.statements.bypass_database(edit) {
                frontend::close(&mut self.to_database, b'S', &edit.name);
                self.unsynced = true;
            }
        }
    }

    /// Submits a group to the log, once everything that it needs is known.
    pub(super) fn prepare(&mut self, mut group: Group) {
        if self.unsynced {
            empty(&mut self.to_database, b'S');
            self.state = State::Closing(group);
            return;
        }
        let refusal = self.denial(Action::Order).or_else(|| group.not_one_transaction());
        if let Some(refusal) = refusal.or_else(|| self.sqlite_refusal(&group)) {
            return self.fail(&group, &refusal.bytes());
        }
        if !group.missing_descriptions.is_empty() {
            for (_, statement) in &group.missing_descriptions {
                statement.put_description_request(&mut self.to_database);
            }
            empty(&mut self.to_database, b'S');
            self.statements.mark_unnamed_unprepared();
            self.state = State::Querying(group, None);
            return;
        }
        if let Some(catalog) = self.catalog.clone().filter(|_| group.is_known != Some(true)) {
            if !self.is_plain(&group, &self.group_reach(&group, &catalog)) {
                return self.fail(&group, &needs_session().bytes());
            }
            if !std::mem::replace(&mut group.is_revalidated, true) && self.revalidate(&group, &catalog) {
                self.state = State::Querying(group, None);
                return;
            }
        }
        if self.settings.non_default.is_none() && self.dialect == Dialect::Postgres {
            self.to_database.put_slice(query(&self.settings.settings_query()).bytes());
            self.statements.mark_unnamed_unprepared();
            self.state = State::Querying(group, None);
            return;
        }
        let group = group.for_log();
        match self.request(&group) {
            Ok(request) => self.submit(group, request),
            Err(message) => self.fail(&group, &message.bytes()),
        }
    }

    /// Whether a group that needs its own session is a named write, whose retry has to get the first result.
    pub(super) fn must_look_up(&mut self, group: &Group) -> bool {
        let is_write = group.is_orderable() && group.not_one_transaction().is_none();
        if !group.needs_session || group.is_known.is_some() || !is_write || !self.may_step(group) {
            return false;
        }
        let names = |bound: &&Bound| bound.statement.own_setting().as_deref() == Some("request");
        group.executed.iter().filter(names).for_each(|bound| self.changes(bound));
        self.settings.request.is_some()
    }

    pub(super) fn look_up(&mut self, group: Group) {
        let work = Work::Write { statements: Vec::new(), definitions: 0 };
        self.order = Some(Request { name: self.settings.request.clone(), work, ..Request::default() });
        self.state = State::LookingUp(group);
    }

    /// Asks the database to describe again the prepared statements whose definitions may have changed. It
    /// rejects one whose columns have changed, with an error that drivers handle. Returns whether a query was
    /// sent.
    fn revalidate(&mut self, group: &Group, catalog: &Arc<Catalog>) -> bool {
        let stale: BTreeSet<&str> = group
            .executed
            .iter()
            .filter_map(|bound| self.statements.stale(&bound.statement, catalog))
            .collect();
        for name in &stale {
            frontend::describe(&mut self.to_database, b'S', name);
        }
        if !stale.is_empty() {
            empty(&mut self.to_database, b'S');
        }
        !stale.is_empty()
    }

    /// Whether a message waits for [`Self::on_catalog`].
    pub(super) fn awaits_catalog(&self) -> bool {
        matches!(self.state, State::Reclassifying(..) | State::Classifying(_)) || self.write_awaits_catalog()
    }

    /// Whether that message is classified as a read so far.
    pub(super) fn is_classifying(&self) -> bool {
        matches!(&self.state, State::Classifying(group) if !group.writes())
    }

    /// Handles the arrival of the current catalog.
    pub(super) fn on_catalog(&mut self, catalog: Arc<Catalog>) {
        let catalog = Arc::clone(self.catalog.insert(catalog));
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Classifying(mut group) => {
                self.classify(&mut group, &catalog);
                self.begin(group);
            }
            State::Reclassifying(group, mut request) => {
                if !self.is_plain(&group, &self.group_reach(&group, &catalog)) {
                    self.settings.request = request.name;
                    let error = Message::error(
                        "40001",
                        "nothing was executed, because definitions have changed meanwhile",
                    );
                    return self.fail(&group, &error.hint("Retry the statement.").bytes());
                }
                if let Work::Write { definitions, .. } = &mut request.work {
                    *definitions = catalog.edition();
                }
                self.submit(group, request);
            }
            other => {
                self.state = other;
                self.on_write_catalog();
            }
        }
    }

    fn submit(&mut self, group: Group, request: Request) {
        self.order = Some(request.clone());
        self.state = State::Ordered(group, request);
    }

    fn request(&mut self, group: &Group) -> Result<Request, Message> {
        let catalog = self.catalog.clone().unwrap_or_default();
        if self.dialect == Dialect::Sqlite {
            check_counters(group.executed.iter().map(|bound| bound.statement.tokens()))?;
        }
        let executed = group.executed.iter().filter(|_| group.is_known != Some(true));
        let statements = executed.map(|bound| bound.statement(&catalog)).collect::<Result<_, _>>()?;
        group.naming.iter().for_each(|bound| self.changes(bound));
        let checked = self.check_name();
        let mut request = Request {
            name: self.settings.request.take(),
            settings: self.settings.non_default.clone().unwrap_or_default(),
            work: Work::Write { statements, definitions: catalog.edition() },
        };
        if self.dialect == Dialect::Sqlite {
            self.sqlite.complete(&mut request);
        }
        if let Some(login) = self.settings.login.as_ref().filter(|_| request.name.is_some()) {
            request.settings.push((LOGIN.to_owned(), login.clone()));
            self.is_named = true;
        }
        checked.map(|()| request)
    }

    /// Checks the name of the next write.
    pub(super) fn check_name(&self) -> Result<(), Message> {
        if self.settings.request.as_ref().is_some_and(|name| name.len() > MAX_NAME) {
            return Err(Message::error("22023", format!("sequel.request is longer than {MAX_NAME} bytes")));
        }
        Ok(())
    }

    /// Handles the log's answer.
    pub(super) fn on_answer(&mut self, answer: Answer) {
        let is_named = std::mem::take(&mut self.is_named);
        let login = self.settings.login.as_ref().filter(|_| is_named);
        let is_taken = matches!((&answer, login), (Answer::Reply(reply), Some(login)) if belongs_to_other_login(reply, login));
        if matches!(self.state, State::Ordered(..)) {
            self.locks.last_write = WriteOutcome::of(&answer).filter(|_| !is_taken);
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Ordered(group, request) if answer == Answer::Reply(Reply::OUTDATED) => {
                (self.is_named, self.state) = (is_named, State::Reclassifying(group, request));
            }
            State::LookingUp(mut group) => match answer {
                Answer::Reply(reply) => {
                    group.is_known = Some(reply != Reply::default());
                    self.begin(group);
                }
                other => self.fail(&group, &failed_barrier(other).bytes()),
            },
            State::Ordered(group, _) if is_taken => {
                let error = Message::error(
                    "42710",
                    "another login has used this sequel.request; nothing was executed",
                );
                self.fail(&group, &error.hint("Choose names that are unique among all logins.").bytes());
            }
            State::Ordered(mut group, _) => match answer {
                Answer::Reply(reply) => {
                    self.put_reply(&mut group, &reply);
                    if reply.failed {
                        self.fail(&group, &[]);
                    } else {
                        self.repeat(group);
                    }
                }
                other => self.fail(&group, &refusal(other).bytes()),
            },
            State::Syncing(mut group) => match answer {
                // It was cancelled, or has timed out behind a turn.
                Answer::Reply(reply) if reply.failed => self.fail(&group, &reply.frames.concat()),
                // The definitions may have changed before the barrier.
                Answer::Reply(_) => {
                    (group.is_synced, group.hides_write) = (true, None);
                    self.begin(group);
                }
                other => self.fail(&group, &failed_barrier(other).bytes()),
            },
            other => self.state = other,
        }
    }

    /// Forwards the results of statements, and the final error if there is one.
    fn put_reply(&mut self, group: &mut Group, reply: &Reply) {
        let (results, error) = match reply.frames.split_last() {
            Some((error, results)) if reply.failed => (results, Some(error)),
            _ => (&reply.frames[..], None),
        };
        let mut results = results.iter();
        let (mut notices, mut sent) = (group.notices, 0);
        for item in &group.items {
            match item {
                // A deferred constraint fails after the last statement.
                Item::Frames(frames) if reply.failed && frames.ends_with(b"COMMIT\0") => break,
                Item::Frames(frames) => self.to_client.put_slice(frames),
                Item::Result => match results.next() {
                    Some(frames) => put_result(frames, group.simple, &mut notices, &mut self.to_client),
                    None => break,
                },
            }
            sent += 1;
        }
        group.acknowledge(sent);
        if let Some(error) = error {
            put_result(error, group.simple, &mut notices, &mut self.to_client);
        }
    }

    /// Runs the session-level statements in the client's own session.
    fn repeat(&mut self, mut group: Group) {
        if std::mem::take(&mut self.has_drawn) {
            group.after.extend(self.statements.simple("DISCARD SEQUENCES"));
        }
        (self.has_flushed_write, self.has_committed) = (true, true);
        group.after.iter().for_each(|bound| self.changes(bound));
        if group.after.is_empty() {
            self.finish(group.end);
        } else {
            let texts: Vec<&str> = group.after.iter().map(|bound| bound.statement.sql.as_str()).collect();
            self.to_database.put_slice(query(&texts.join(";")).bytes());
            self.statements.mark_unnamed_unprepared();
            self.state = State::Repeating(group);
        }
    }
}

/// The error for a write that is not executed in its own session, although the result could depend on that.
fn needs_session() -> Message {
    Message::error("0A000", "this write depends on its session or changes it, and so needs a transaction")
        .hint("Send BEGIN before it, in a message of its own.")
}
