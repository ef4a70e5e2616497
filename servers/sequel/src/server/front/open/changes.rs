//! Carries what a transaction has changed in its session over the local rollback that precedes its commit.

use bytes::Bytes;

use super::exchange::{Exchange, Role, Value};
use super::{Stage, Steps};
use crate::server::front::session::Session;
use crate::server::front::settings::set_for_session;
use crate::server::front::statements::Bound;
use crate::sql::{Kind, begins_with};
use crate::wire::{Frame, Message, error_field};

/// Returns the statements that restore the channels of a session.
const CHANNELS: &str = "SELECT 'UNLISTEN *' UNION ALL \
    SELECT pg_catalog.format('LISTEN %I', name) FROM pg_catalog.pg_listening_channels() name";

/// A change to the session.
#[derive(Debug)]
pub(super) enum Change {
    /// This statement repeats it.
    Setting(String),
    /// The same for a `LISTEN` or an `UNLISTEN`.
    Listen(String),
    /// This setting may have changed, and only a commit would show in which scope.
    Unknown(String),
    /// This statement has changed a setting that sequeld implements.
    Own { bound: Bound, is_local: bool },
}

impl Change {
    pub(super) fn setting(name: &str, value: &str) -> Self {
        Self::Setting(format!("SELECT {}", set_for_session(name, value)))
    }
}

impl Session {
    /// Journals a `SET`, a `RESET` or a `LISTEN`.
    pub(super) fn journal_command(&mut self, bound: &Bound, is_transactional: bool) {
        let (sql, reach) = (bound.statement.sql.clone(), self.reach(bound));
        self.open.locals.extend(reach.names(true).map(ToOwned::to_owned));
        let copied = reach.names(false).find(|_| bound.statement.tokens().have(&["from"]));
        self.open.journal.session_changes.extend(is_transactional.then(|| match copied {
            Some(name) if self.open.locals.contains(name) => Change::Unknown(name.to_owned()),
            _ if begins_with(&sql, &["listen", "unlisten"]) => Change::Listen(sql),
            _ => Change::Setting(sql),
        }));
    }

    /// Tracks a statement, and journals it if it may change the settings of sequeld.
    pub(super) fn track_own_settings(&mut self, bound: &Bound) {
        let before = self.settings.own();
        self.changes(bound);
        if bound.statement.kind == Kind::Setting || self.settings.own() != before {
            self.open.own_settings.get_or_insert(before);
            let is_local = bound.statement.is_local()
                || self.reach(bound).names(true).any(|name| name.starts_with("sequel."));
            self.open.journal.session_changes.push(Change::Own { bound: bound.clone(), is_local });
        }
    }

    /// Derives the settings of sequeld from the journal again.
    pub(super) fn replay_own_settings(&mut self, with_local: bool) {
        let Some(initial) = self.open.own_settings else { return };
        let request = self.settings.request.take();
        self.settings.restore(initial);
        for change in &self.open.journal.session_changes {
            if let Change::Own { bound, is_local } = change
                && (with_local || !is_local)
            {
                self.settings.apply(bound);
            }
        }
        (self.settings.request, self.settings.complaint) = (request, None);
    }

    /// At the start of a turn. If the reads before it have changed a setting in an unknown scope, they will be
    /// committed locally, and only what follows this savepoint is rolled back.
    pub(super) fn keep_earlier_reads(&mut self) {
        if self.unknown_scope().is_some() && !self.open.journal.has_savepoints() {
            self.open.journal.session_changes.retain(|change| matches!(change, Change::Own { .. }));
            self.open.pending.push("SAVEPOINT sequel_turn");
            self.open.commits_reads = true;
        }
    }

    /// The error for a transaction whose changes cannot be repeated.
    pub(super) fn unknown_scope(&self) -> Option<Message> {
        let name = self.open.journal.session_changes.iter().find_map(|change| match change {
            Change::Unknown(name) => Some(name),
            _ => None,
        })?;
        let message =
            format!("the transaction is rolled back: it is not known whether its session keeps {name}");
        Some(Message::error("0A000", message).hint(
            "Change it before the first write and savepoint, or by set_config() without a schema, in a function \
             without a search_path of its own.",
        ))
    }

    /// Undoes the writes of a transaction that is about to be committed by the log.
    pub(super) fn roll_back_writes(&mut self, exchange: &mut Exchange) {
        if self.open.commits_reads {
            exchange.own("ROLLBACK TO sequel_turn");
            exchange.own("COMMIT");
        } else {
            exchange.own("ROLLBACK");
        }
        let Some(turn) = self.open.turn.as_ref().filter(|_| self.hears_itself()) else { return };
        // In PostgreSQL, the channels of a transaction apply to its own notifications.
        exchange.query(CHANNELS, &[], Role::Value(Value::Channels));
        for change in &self.open.journal.session_changes {
            if let Change::Listen(sql) = change {
                exchange.own(sql);
            }
        }
        let channel = self.listener.channel.get_or_insert_with(|| format!("sequel_{:x}", turn.grant.seed));
        exchange.own(&format!("LISTEN {channel}"));
        self.open.journal.session_changes.retain(|change| !matches!(change, Change::Listen(_)));
        self.open.journal.session_changes.push(Change::Listen(format!("UNLISTEN {channel}")));
    }

    pub(super) const fn hears_itself(&self) -> bool {
        self.listener.is_listening && self.open.reach.may_notify()
    }

    /// Repeats the changes, after the commit.
    pub(super) fn repeat_session_changes(&mut self, steps: &mut Steps) {
        let mut exchange = self.exchange();
        exchange.mutes_notices = true;
        for change in &self.open.journal.session_changes {
            if let Change::Setting(sql) | Change::Listen(sql) = change {
                exchange.own(sql);
            }
        }
        if exchange.out.is_empty() {
            return self.complete_block(steps, true);
        }
        self.send(steps, exchange, Stage::Repetition);
    }

    pub(super) fn on_repetition_failed(&mut self, steps: &mut Steps, error: &Frame) {
        self.complete_block(steps, true);
        let reason = error_field(error.body(), b'M').unwrap_or_default();
        self.terminate(&format!(
            "its transaction is committed, but its settings could not be kept: {reason}"
        ));
    }

    /// Fails a commit after [`Self::roll_back_writes`].
    pub(super) fn fail_commit(&mut self, steps: &mut Steps, error: Bytes) {
        if self.open.commits_reads {
            self.fail_steps(steps, &error);
            self.terminate("it has the settings of a transaction that has failed");
        } else if self.open.channels.is_empty() {
            self.fail_steps(steps, &error);
        } else {
            let mut exchange = self.exchange();
            self.open.channels.iter().for_each(|sql| exchange.own(sql));
            self.send(steps, exchange, Stage::Restoration(error));
        }
    }

    /// Ends a session that would otherwise continue with wrong settings.
    fn terminate(&mut self, reason: &str) {
        let error = Message::error("08006", format!("terminating connection because {reason}"));
        Message { severity: "FATAL", ..error }.put(&mut self.to_client);
        self.end();
    }
}
