//! Turns a client's write into a request for the log, and the result into the client's answer.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::BufMut;

use super::answers::{self, failed_barrier, is_notices, put_result, refusal};
use super::effects::{check_request, isolation};
use super::group::{Group, Item, PendingEdit, done, query};
use super::handover::Handover;
use super::locks::SessionLocks;
use super::locks::WriteOutcome;
use super::resets;
use super::rights::Action;
use super::session::{Session, State};
use super::settings::{exact, sent_value};
use super::statements::Bound;
use crate::core::ownership::{LOGIN, belongs_to_other_login};
use crate::core::request::{MAX_BATCH, Request, Work};
use crate::core::{Answer, Reply};
use crate::sql::{
    Catalog, Dialect, Kind, Reaches, SideEffects, Statement, Write, boundary_checks, check_boundaries,
    check_counters, check_escaped_quotes,
};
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
        // Reject an oversized text before analysing it.
        if let Err(refusal) = check_size(group.executed.iter().map(|bound| bound.statement.sql.len()).sum()) {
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
        if let Some(catalog) = self.catalog.clone() {
            let needs_catalog = |bound: &Bound| {
                matches!(bound.statement.kind, Kind::Read | Kind::Write) && bound.statement.needs_catalog
            };
            if !group.has_catalog && group.executed.iter().any(needs_catalog) {
                self.state = State::AwaitingCatalog(group);
                return;
            }
            self.learn_settings(&group.executed, &catalog);
            if !std::mem::replace(&mut group.is_revalidated, true) && self.revalidate(&group, &catalog) {
                self.state = State::Querying(group, None);
                return;
            }
        }
        let after_reset = !std::mem::replace(&mut group.has_reset_values, true) && self.learn_resets(&group);
        if (after_reset || self.settings.non_default.is_none()) && self.dialect == Dialect::Postgres {
            self.to_database.put_slice(query(&self.settings.settings_query(after_reset)).bytes());
            self.statements.mark_unnamed_unprepared();
            self.state = State::Querying(group, None);
            return;
        }
        self.submit(group.for_log(self.dialect));
    }

    /// Registers with the session all settings that a write may read.
    pub(super) fn learn_settings(&mut self, executed: &[Bound], catalog: &Arc<Catalog>) {
        self.settings.learn_from(catalog);
        for Bound { statement, .. } in executed {
            if ["current_setting", "CURRENT_SETTING"].iter().any(|name| statement.sql.contains(name)) {
                let read = catalog.side_effects(&statement.tokens()).read_settings;
                read.iter().for_each(|name| self.settings.learn(name, catalog));
            }
        }
    }

    /// Whether a group resets settings. Then the session has to know those that the group sets.
    fn learn_resets(&mut self, group: &Group) -> bool {
        let settings =
            || group.executed.iter().map(|bound| &bound.statement).filter(|own| own.kind == Kind::Setting);
        let has_reset = settings().any(|statement| resets::target(&statement.tokens()).is_some());
        if let Some(catalog) = self.catalog.as_ref().filter(|_| has_reset) {
            for reach in settings().map(|statement| statement.reach(catalog, &Reaches::default())) {
                reach.setters.iter().for_each(|setter| self.settings.learn(&setter.name, catalog));
            }
        }
        has_reset
    }

    /// Asks the database to describe again the prepared statements whose definitions may have changed. It
    /// rejects one whose columns have changed, with an error that drivers handle. Returns whether a query was
    /// sent.
    fn revalidate(&mut self, group: &Group, catalog: &Arc<Catalog>) -> bool {
        // The database has not seen what such a statement changes for those after it.
        let changes_meaning =
            |bound: &Bound| bound.statement.kind == Kind::Setting || !bound.statement.needs_catalog;
        let stale = group.executed.iter().take_while(|bound| !changes_meaning(bound));
        let stale: BTreeSet<&str> =
            stale.filter_map(|bound| self.statements.stale(&bound.statement, catalog)).collect();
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
        matches!(self.state, State::AwaitingCatalog(_) | State::Classifying(_)) || self.write_awaits_catalog()
    }

    /// Whether that message is classified as a read so far.
    pub(super) const fn is_classifying(&self) -> bool {
        matches!(self.state, State::Classifying(_))
    }

    /// Handles the arrival of the current catalog.
    pub(super) fn on_catalog(&mut self, catalog: Arc<Catalog>) {
        let catalog = Arc::clone(self.catalog.insert(catalog));
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Classifying(mut group) => {
                self.classify(&mut group, &catalog);
                self.begin(group);
            }
            State::AwaitingCatalog(mut group) => {
                group.has_catalog = true;
                self.prepare(group);
            }
            other => {
                self.state = other;
                self.on_write_catalog();
            }
        }
    }

    fn submit(&mut self, mut group: Group) {
        match self.request(&mut group) {
            Ok(request) => {
                self.order = Some(request);
                self.state = State::Ordered(group);
            }
            Err(message) => self.fail(&group, &message.bytes()),
        }
    }

    /// The statements of a group for the log, and their side effects. The client gets their warnings.
    fn checked(
        &mut self,
        group: &Group,
        catalog: &Arc<Catalog>,
    ) -> Result<(Vec<Statement>, SideEffects), Message> {
        if self.dialect == Dialect::Sqlite {
            check_counters(group.executed.iter().map(|bound| bound.statement.tokens()))?;
        }
        let mut statements = Vec::with_capacity(group.executed.len());
        let mut effects = SideEffects::default();
        for bound in &group.executed {
            let (statement, own) = self.check_statement(bound, catalog)?;
            effects.add(&own);
            statements.push(statement);
        }
        Ok((statements, effects))
    }

    /// Checks one statement, and returns it with its side effects.
    pub(super) fn check_statement(
        &mut self,
        bound: &Bound,
        catalog: &Arc<Catalog>,
    ) -> Result<(Statement, SideEffects), Message> {
        let (statement, Write { warning, effects, .. }) = bound.order(catalog)?;
        if let Some(message) = warning {
            if self.settings.is_strict() {
                let hint = "If it is deterministic, send SET sequel.strict = off before it, in a message of its own.";
                return Err(Message::error("0A000", message).hint(hint));
            }
            answers::warning(message).put(&mut self.to_client);
        }
        Ok((statement, effects))
    }

    fn request(&mut self, group: &mut Group) -> Result<Request, Message> {
        let catalog = self.catalog.clone().unwrap_or_default();
        let (mut statements, mut effects) = self.checked(group, &catalog)?;
        let mut settings = self.settings.non_default.clone().unwrap_or_default();
        if self.dialect == Dialect::Postgres {
            let reach = group.reach(&catalog);
            self.check_reach(&reach)?;
            check_request(&reach, &statements)?;
            for (at, bound) in group.executed.iter().enumerate() {
                if bound.statement.kind == Kind::Setting
                    && let Some(target) = resets::target(&bound.statement.tokens())
                    && let Some(sql) = resets::replacement(&target, &self.settings.reset_values)
                {
                    statements[at] = Statement { sql, ..Statement::default() };
                    group.resets.push(at);
                }
            }
            if sent_value(&settings, "standard_conforming_strings") == "off" {
                statements.iter().try_for_each(|statement| check_escaped_quotes(&statement.sql))?;
            }
            effects.add(&catalog.side_effects_of_new_functions(&statements));
            check_boundaries(&effects, &statements, &catalog, &sent_value(&settings, "search_path"))?;
            let has_own_path = settings.iter().any(|(name, _)| name == "search_path");
            statements.extend(boundary_checks(&effects, &statements, &catalog, has_own_path));
            group.handover = Handover::plan(&reach, &settings, &mut statements);
            statements.extend(isolation(&reach, &statements));
            group.define_settings(&catalog, &mut settings);
            settings.extend(exact(&reach));
        }
        group.naming.iter().for_each(|bound| self.changes(bound));
        let mut request = Request { name: None, settings, work: Work::Statements(statements) };
        self.complete_request(&mut request)?;
        check_size(request.size())?;
        Ok(request)
    }

    /// Gives a request its name, and the settings of sequeld.
    pub(super) fn complete_request(&mut self, request: &mut Request) -> Result<(), Message> {
        if self.dialect == Dialect::Postgres {
            SessionLocks::mark(request);
        }
        request.name = self.settings.request.take();
        if request.name.as_ref().is_some_and(|name| name.len() > MAX_NAME) {
            return Err(Message::error("22023", format!("sequel.request is longer than {MAX_NAME} bytes")));
        }
        if self.dialect == Dialect::Sqlite {
            self.sqlite.complete(request);
        }
        if self.settings.is_strict() && request.redefines() {
            request.settings.push(("sequel.strict".to_owned(), "on".to_owned()));
        }
        if let Some(login) = self.settings.login.as_ref().filter(|_| request.name.is_some()) {
            request.settings.push((LOGIN.to_owned(), login.clone()));
            self.is_named = true;
        }
        Ok(())
    }

    /// Handles the log's answer.
    pub(super) fn on_answer(&mut self, answer: Answer) {
        let is_named = std::mem::take(&mut self.is_named);
        let login = self.settings.login.as_ref().filter(|_| is_named);
        let is_taken = matches!((&answer, login), (Answer::Reply(reply), Some(login)) if belongs_to_other_login(reply, login));
        if matches!(self.state, State::Ordered(_)) {
            self.locks.last_write = WriteOutcome::of(&answer).filter(|_| !is_taken);
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Ordered(group) if is_taken => {
                let error = Message::error(
                    "42710",
                    "another login has used this sequel.request; nothing was executed",
                );
                self.fail(&group, &error.hint("Choose names that are unique among all logins.").bytes());
            }
            State::Ordered(mut group) => match answer {
                Answer::Reply(reply) => {
                    self.put_reply(&mut group, &reply);
                    if reply.failed {
                        self.fail(&group, &[]);
                    } else {
                        self.repeat(group, &reply);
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
        let mut results = results.iter().enumerate().skip(group.repeated);
        let (mut notices, mut sent) = (group.notices, 0);
        for item in &group.items {
            match item {
                // A deferred constraint fails after the last statement.
                Item::Frames(frames) if reply.failed && frames.ends_with(b"COMMIT\0") => break,
                Item::Frames(frames) => self.to_client.put_slice(frames),
                Item::Result => match results.next() {
                    Some((at, _)) if group.resets.contains(&at) => {
                        self.to_client.put_slice(&done(&group.executed[at], group.simple));
                    }
                    Some((_, frames)) => put_result(frames, group.simple, &mut notices, &mut self.to_client),
                    None => break,
                },
            }
            sent += 1;
        }
        group.acknowledge(sent);
        // Warnings about the whole request come after its statements.
        results
            .map(|(_, frames)| frames)
            .filter(|frames| is_notices(frames))
            .for_each(|frames| self.to_client.put_slice(frames));
        if let Some(error) = error {
            put_result(error, group.simple, &mut notices, &mut self.to_client);
        }
    }

    /// Runs the session-level statements in the client's own session.
    fn repeat(&mut self, mut group: Group, reply: &Reply) {
        // A repeated `SET` may overwrite a value that the request has restored.
        if let Some(sql) =
            group.handover.as_ref().and_then(|handover| handover.query(reply, !group.after.is_empty()))
        {
            group.after.extend(self.statements.simple(&sql));
        }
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

fn check_size(bytes: usize) -> Result<(), Message> {
    if bytes > MAX_BATCH {
        let message = format!("write of {bytes} bytes exceeds the maximum of {MAX_BATCH}");
        return Err(Message::error("54000", message).hint("Split it into smaller messages."));
    }
    Ok(())
}
