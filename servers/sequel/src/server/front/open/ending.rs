//! The end of an open transaction. One that has had the turn is rolled back locally, also at its `COMMIT`.

use bytes::BufMut;

use super::exchange::{Exchange, Role, Value};
use super::journal::Journal;
use super::writes::set_sequences;
use super::{Stage, Steps};
use crate::core::Answer;
use crate::core::request::{Request, Work};
use crate::core::turn::TurnScript;
use crate::server::front::answers::{is_notices, refusal};
use crate::server::front::locks::WriteOutcome;
use crate::server::front::session::Session;
use crate::server::front::settings::exact;
use crate::server::front::turns::Command;
use crate::sql::{Dialect, boundary_checks};
use crate::storage::postgres::MARKER_CHANNEL;
use crate::wire::{Message, command_complete};

impl Session {
    /// Ends the local transaction.
    pub(super) fn close(&mut self, steps: &mut Steps, commits: bool) {
        let has_written = self.open.turn.as_ref().is_some_and(|turn| turn.has_written);
        let is_postgres = self.dialect == Dialect::Postgres;
        if let Some(error) = self.unknown_scope().filter(|_| commits && self.open.has_turn()) {
            self.refuse(steps, &error);
            return self.push_own(steps, "ROLLBACK");
        }
        if commits && has_written && self.query_settings(steps) {
            return;
        }
        let mut exchange = self.exchange();
        exchange.messages(&steps.units[0].messages);
        if commits && !self.open.has_turn() {
            // The commit runs the queries of cursors WITH HOLD. The end of a savepoint would revert the mode.
            if self.transaction == b'T' && is_postgres {
                self.open.journal.releases().for_each(|sql| exchange.own(&sql));
                exchange.own("SET TRANSACTION READ ONLY");
            }
            exchange.own("COMMIT");
            return self.send(steps, exchange, Stage::Closing { commits, context: None });
        }
        let mut context = None;
        if commits && has_written && is_postgres {
            context = self.resume(&mut exchange);
            self.watch(&mut exchange, self.open.reach.clone().with_untraced(false), None, false);
            exchange.own("SET CONSTRAINTS ALL IMMEDIATE");
            exchange.unwatch();
        }
        // A statement that locks rows has no guard, so it can draw from sequences too.
        let may_have_drawn = self.open.has_turn() && is_postgres;
        if commits && may_have_drawn {
            exchange.query("SELECT sequel.touched()", &[], Role::Value(Value::Touched));
        }
        if commits {
            self.roll_back_writes(&mut exchange);
        } else {
            exchange.own("ROLLBACK");
        }
        if !commits && may_have_drawn {
            exchange.query("SELECT sequel.drawn(true)", &[], Role::Value(Value::Sequences));
        }
        self.send(steps, exchange, Stage::Closing { commits, context });
    }

    /// Hands the journal to the log, once the local transaction has ended.
    pub(super) fn on_closed(&mut self, steps: &mut Steps, commits: bool, exchange: &Exchange) {
        if !self.open.has_turn() {
            return self.complete_block(steps, commits);
        }
        if !commits {
            // Only the numbers that it has drawn remain, so that they are not given again.
            self.open.journal = Journal::default();
            exchange
                .texts(Value::Sequences)
                .for_each(|states| self.open.journal.push(set_sequences(states), None, None));
        }
        let journal = &mut self.open.journal;
        let (mut script, results) =
            (std::mem::take(&mut journal.script), std::mem::take(&mut journal.results));
        if let (Some(turn), Some(catalog), true) = (&mut self.open.turn, &self.catalog, commits) {
            turn.effects.add(&catalog.side_effects_of_new_functions(&script.statements));
            let mut settings = script.contexts.values().flat_map(|context| context.settings.iter().flatten());
            let has_own_path = settings.any(|(name, _)| name == "search_path");
            script.statements.extend(boundary_checks(
                &turn.effects,
                &script.statements,
                catalog,
                has_own_path,
            ));
        }
        let mut request = Request { work: Work::Script(script), ..Request::default() };
        self.open.channels.extend(exchange.texts(Value::Channels));
        let channel = self.listener.channel.clone().filter(|_| commits && self.hears_itself());
        request.settings.extend(channel.map(|name| (MARKER_CHANNEL.to_owned(), name)));
        request.settings.extend(exact(&self.open.reach));
        if commits
            && let Some(error) = self.complete_request(&mut request).err().or_else(|| self.unknown_scope())
        {
            // The withdrawal restores the sequences.
            return self.fail_commit(steps, error.bytes());
        }
        self.is_named = false;
        let touched = exchange.texts(Value::Touched).collect::<String>();
        let sequences = touched.split(['{', ',', '}']).filter_map(|oid| oid.parse().ok()).collect();
        self.turn_command = Some(Command::Fill(TurnScript { request, results, sequences }));
        steps.stage = Some(Stage::Replication { commits });
    }

    /// Handles the log's answer to a filled turn.
    pub(in crate::server::front) fn on_filled(&mut self, answer: Answer) {
        self.resume_steps(|session, steps, stage| {
            if !matches!(stage, Some(Stage::Replication { commits: true })) {
                return session.complete_block(steps, false);
            }
            session.locks.last_write = WriteOutcome::of(&answer);
            session.has_committed |= session.locks.last_write.is_some();
            match answer {
                Answer::Reply(reply) if reply.failed => {
                    session.fail_commit(steps, reply.frames.concat().into());
                }
                Answer::Reply(reply) => {
                    // The client has the results. Warnings about the whole transaction follow them.
                    let warnings = reply.frames.last().filter(|frames| is_notices(frames));
                    warnings.into_iter().for_each(|frames| session.to_client.put_slice(frames));
                    session.repeat_session_changes(steps);
                }
                Answer::ResultLost => session.repeat_session_changes(steps),
                Answer::NotOrdered(reason) => session.fail_commit(steps, aborted(&reason).bytes()),
                unknown @ Answer::Unknown(_) => session.fail_commit(steps, refusal(unknown).bytes()),
            }
        });
    }

    /// Answers the `COMMIT` or `ROLLBACK`.
    pub(super) fn complete_block(&mut self, steps: &mut Steps, is_committed: bool) {
        let execution = steps.units.pop_front().and_then(|unit| unit.execution);
        if let Some(tag) = steps.tag.take() {
            self.to_client.put_slice(tag.bytes());
        }
        let opening = std::mem::take(&mut self.open.opening);
        self.leave_block(steps, is_committed);
        if let Some(execution) = execution.filter(|execution| !execution.is_own) {
            command_complete(&mut self.to_client, if is_committed { "COMMIT" } else { "ROLLBACK" });
            if execution.bound.statement.chains() {
                opening.iter().rev().for_each(|sql| self.push_own(steps, sql));
            }
        }
    }

    /// Forgets a transaction that has ended.
    pub(super) fn leave_block(&mut self, steps: &Steps, is_committed: bool) {
        if !is_committed {
            self.open.journal.session_changes.clear();
        }
        self.replay_own_settings(false);
        let open = std::mem::take(&mut self.open);
        self.settings.non_default.take_if(|_| open.has_changed_settings);
        self.settings.request.take_if(|_| open.has_turn());
        self.has_drawn |= open.has_turn() && self.dialect == Dialect::Postgres;
        (self.read_only, self.statements.read_only) = (None, self.settings.read_only);
        self.turn_command = Some(Command::Withdraw);
        // The later units have bound their portals already.
        if steps.units.is_empty() {
            self.statements.end_portals();
        }
    }
}

/// The error for a transaction whose turn was aborted.
pub(in crate::server::front) fn aborted(reason: &str) -> Message {
    Message::error("40001", format!("the transaction is rolled back: {reason}"))
        .hint("Retry the transaction.")
}
