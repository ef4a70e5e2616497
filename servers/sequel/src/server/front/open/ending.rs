//! The end of an open transaction. One that has had the turn is rolled back locally, also at its `COMMIT`.

use bytes::BufMut;

use super::exchange::{Exchange, Role, Value};
use super::journal::Journal;
use super::writes::set_sequences;
use super::{Stage, Steps};
use crate::core::Answer;
use crate::core::request::{Request, Work};
use crate::core::turn::Fill;
use crate::server::front::answers::{is_notices, refusal, repetition_failed};
use crate::server::front::session::Session;
use crate::server::front::turns::Command;
use crate::sql::{COMPUTED, Dialect, boundary_checks};
use crate::wire::{Frame, Message, command_complete};

/// Returns the statement that gives a session the current value of a setting.
const HANDOVER: &str = "SELECT pg_catalog.format('SELECT pg_catalog.set_config(%L, %L, false)', $1::text, value) \
    FROM pg_catalog.current_setting($1::text, true) value WHERE value IS NOT NULL";

impl Session {
    /// Ends the local transaction.
    pub(super) fn close(&mut self, steps: &mut Steps, commits: bool) {
        let has_written = self.open.turn.as_ref().is_some_and(|turn| turn.has_written);
        let is_postgres = self.dialect == Dialect::Postgres;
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
            exchange.own("SET CONSTRAINTS ALL IMMEDIATE");
        }
        // A statement that locks rows has no guard, so it can draw from sequences too.
        let may_have_drawn = self.open.has_turn() && is_postgres;
        if commits && may_have_drawn {
            exchange.query("SELECT sequel.touched()", &[], Role::Value(Value::Touched));
        }
        if commits {
            self.query_session_settings(&mut exchange);
        }
        exchange.own("ROLLBACK");
        if !commits && may_have_drawn {
            exchange.query("SELECT sequel.drawn(true)", &[], Role::Value(Value::Sequences));
        }
        self.send(steps, exchange, Stage::Closing { commits, context });
    }

    fn query_session_settings(&mut self, exchange: &mut Exchange) {
        let mut names = Vec::from_iter(std::mem::take(&mut self.open.session_settings));
        // The role may not be permitted to set the others.
        names.sort_by_key(|name| name == "role");
        for name in names.iter().filter(|name| !name.ends_with("transaction_read_only")) {
            if name == COMPUTED {
                self.warn_of_computed_setting();
                continue;
            }
            self.pause(exchange);
            exchange.query(HANDOVER, &[Some(name)], Role::Value(Value::Handover));
        }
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
        journal.session_changes.extend(exchange.texts(Value::Handover));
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
        if commits && let Err(error) = self.complete_request(&mut request) {
            // The withdrawal restores the sequences.
            return self.fail_steps(steps, &error.bytes());
        }
        self.is_named = false;
        let touched = exchange.texts(Value::Touched).collect::<String>();
        let sequences = touched.split(['{', ',', '}']).filter_map(|oid| oid.parse().ok()).collect();
        self.turn_command = Some(Command::Fill(Fill { request, results, sequences }));
        steps.stage = Some(Stage::Replication { commits });
    }

    /// Handles the log's answer to a filled turn.
    pub(in crate::server::front) fn on_filled(&mut self, answer: Answer) {
        self.resume_steps(|session, steps, stage| {
            if !matches!(stage, Some(Stage::Replication { commits: true })) {
                return session.complete_block(steps, false);
            }
            match answer {
                Answer::Reply(reply) if reply.failed => session.fail_steps(steps, &reply.frames.concat()),
                Answer::Reply(reply) => {
                    // The client has the results. Warnings about the whole transaction follow them.
                    let warnings = reply.frames.last().filter(|frames| is_notices(frames));
                    warnings.into_iter().for_each(|frames| session.to_client.put_slice(frames));
                    session.repeat_session_changes(steps);
                }
                Answer::ResultLost => session.repeat_session_changes(steps),
                Answer::NotOrdered(reason) => session.fail_steps(steps, &aborted(&reason).bytes()),
                unknown @ Answer::Unknown(_) => session.fail_steps(steps, &refusal(unknown).bytes()),
            }
        });
    }

    fn repeat_session_changes(&mut self, steps: &mut Steps) {
        if self.open.journal.session_changes.is_empty() {
            return self.complete_block(steps, true);
        }
        let mut exchange = self.exchange();
        self.open.journal.session_changes.iter().for_each(|sql| exchange.own(sql));
        self.send(steps, exchange, Stage::Repetition);
    }

    pub(super) fn on_repetition_failed(&mut self, steps: &mut Steps, error: &Frame) {
        repetition_failed(error).put(&mut self.to_client);
        self.complete_block(steps, true);
    }

    /// Answers the `COMMIT` or `ROLLBACK`.
    pub(super) fn complete_block(&mut self, steps: &mut Steps, is_committed: bool) {
        let execution = steps.units.pop_front().and_then(|unit| unit.execution);
        if let Some(tag) = steps.tag.take() {
            self.to_client.put_slice(tag.bytes());
        }
        let opening = std::mem::take(&mut self.open.opening);
        self.leave_block(steps);
        if let Some(execution) = execution.filter(|execution| !execution.is_own) {
            command_complete(&mut self.to_client, if is_committed { "COMMIT" } else { "ROLLBACK" });
            if execution.bound.statement.chains() {
                opening.iter().rev().for_each(|sql| self.push_own(steps, sql));
            }
        }
    }

    /// Forgets a transaction that has ended.
    pub(super) fn leave_block(&mut self, steps: &Steps) {
        let open = std::mem::take(&mut self.open);
        self.settings.non_default.take_if(|_| open.has_changed_settings);
        self.settings.request.take_if(|_| open.has_turn());
        self.has_drawn |= open.has_turn() && self.dialect == Dialect::Postgres;
        self.settings.turn_limits = open.limits.or(self.settings.turn_limits);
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
