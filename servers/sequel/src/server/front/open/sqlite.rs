//! The rules of SQLite's transactions that differ from PostgreSQL's.
//!
//! The turn stands for SQLite's write lock. The local session owns the pragmas, and reports their changes, so that
//! writes can carry them.

use std::time::Duration;

use super::{Block, Class, Steps};
use crate::core::request::{PRAGMAS, Request, SQLITE_CHECKS};
use crate::server::front::group::Group;
use crate::server::front::session::Session;
use crate::sql::{Control, Dialect, Kind};
use crate::storage::sqlite::{Pragmas, TIMEOUTS, check_session_statement};
use crate::wire::{Body, Frame, Message};

/// What the front end knows about a session of SQLite.
#[derive(Debug, Default)]
pub(in crate::server::front) struct SqliteState {
    pragmas: Pragmas,
    /// How long a write may wait for another transaction, and how long it may take; `None` is no limit.
    pub(in crate::server::front) timeouts: [Option<Duration>; 2],
    /// Whether a `SAVEPOINT` has begun the transaction, so that its `RELEASE` commits.
    began_with_savepoint: bool,
    /// Whether nothing was written since an error. That may have ended a transaction which SQLite would have left
    /// open, so the client's `ROLLBACK` is no mistake.
    pub(in crate::server::front) expects_rollback: bool,
}

impl SqliteState {
    /// Handles a `ParameterStatus`. Returns whether it was meant for the front end.
    pub(in crate::server::front) fn on_parameter(&mut self, message: &Frame) -> bool {
        let mut body = Body(message.body());
        match (body.text(), body.text()) {
            (Ok(PRAGMAS), Ok(value)) => self.pragmas = Pragmas::decode(value),
            (Ok(TIMEOUTS), Ok(value)) => {
                let mut limits = value.split(',').map(|limit| limit.parse().ok().map(Duration::from_millis));
                self.timeouts = [limits.next().flatten(), limits.next().flatten()];
            }
            _ => return false,
        }
        true
    }

    /// Adds the settings of a request.
    pub(in crate::server::front) fn complete(&mut self, request: &mut Request) {
        self.expects_rollback = false;
        request.settings.extend(self.pragmas.setting());
        request.settings.push((SQLITE_CHECKS.to_owned(), String::new()));
    }

    /// Whether only the client's own session can give a group SQLite's meaning.
    pub(super) fn needs_steps(&self, group: &Group) -> bool {
        // The end of the write has to reset this pragma.
        let is_deferred = self.pragmas.defers_foreign_keys();
        let mut settings = group.executed.iter().filter(|bound| bound.statement.kind == Kind::Setting);
        let sets_timeout = settings.any(|bound| bound.statement.tokens().have(&["statement_timeout"]));
        !is_plain(group) || (is_deferred || sets_timeout) && group.is_orderable()
    }
}

impl Class {
    /// The class of a statement about a savepoint, whose name follows SQLite's rules.
    pub(in crate::server::front) fn of_savepoint(control: &Control) -> Option<Self> {
        match control {
            Control::Savepoint(name) => Some(Self::Savepoint(name.clone())),
            Control::Release(name) => Some(Self::Release(name.clone())),
            Control::RollbackTo(name) => Some(Self::RollbackTo(name.clone())),
            _ => None,
        }
    }
}

fn is_for_session(kind: &Kind) -> bool {
    matches!(kind, Kind::Setting | Kind::Session)
}

/// Whether a group has no control statement, except a `BEGIN` and a `COMMIT` around all of its work.
fn is_plain(group: &Group) -> bool {
    let statements = group.executed.iter().map(|bound| &bound.statement);
    let mut controls = statements.filter(|own| !is_for_session(&own.kind)).map(|own| own.control.as_ref());
    let ends = (controls.next().flatten(), controls.next_back().flatten());
    matches!(ends, (None, None) | (Some(Control::Begin | Control::BeginImmediate), Some(Control::Commit)))
        && controls.all(|control| control.is_none())
}

impl Session {
    /// The error for a group that is about to become one request, if that would ignore a part of it.
    pub(in crate::server::front) fn sqlite_refusal(&self, group: &Group) -> Option<Message> {
        if self.dialect != Dialect::Sqlite {
            return None;
        }
        if self.sqlite.needs_steps(group) {
            let message =
                "this write needs a turn, because of a pragma, a savepoint, or a misplaced BEGIN or COMMIT";
            let hint = "This server has --turn-timeout 0s. Send each pragma and each transaction by itself.";
            return Some(Message::error("0A000", message).hint(hint));
        }
        // These run after the commit, when it is too late for an error.
        let mut later = group.executed.iter().filter(|bound| is_for_session(&bound.statement.kind));
        later.find_map(|bound| check_session_statement(&bound.statement.sql).err())
    }

    /// Takes the next step of a control statement. Returns false if that is the same as with PostgreSQL.
    pub(super) fn start_control(&mut self, steps: &mut Steps, control: &Control, is_own: bool) -> bool {
        let (block, has_failed) = (self.open.block, self.transaction == b'E');
        let is_excused =
            *control == Control::Rollback && block == Block::None && self.sqlite.expects_rollback;
        if block == Block::Implicit && !is_own && ends_implicit_block(control) {
            self.push_own(steps, "COMMIT");
            return true;
        }
        if let Some(error) = control.error(block == Block::Explicit).filter(|_| !is_own && !is_excused) {
            self.refuse(steps, &error);
            return true;
        }
        if block == Block::None && !is_own {
            self.sqlite.began_with_savepoint = matches!(control, Control::Savepoint(_));
        }
        match control {
            Control::Commit if has_failed => {
                let message =
                    "cannot commit: the transaction is rolled back, because a statement of it has failed";
                let hint =
                    "To continue after an error, set a SAVEPOINT before the statement, and roll back to it.";
                self.fail_steps(steps, &Message::error("25P02", message).hint(hint).bytes());
                self.push_own(steps, "ROLLBACK");
            }
            _ if has_failed => return false,
            Control::Commit => self.close(steps, true),
            Control::BeginImmediate => self.begin_immediately(steps),
            Control::Savepoint(name) if name == "sequel_guard" => {
                self.refuse(steps, &Message::error("42939", "the savepoint sequel_guard belongs to sequeld"));
            }
            Control::Savepoint(_) if block == Block::None => self.push_own(steps, "BEGIN"),
            Control::Release(name)
                if self.sqlite.began_with_savepoint && self.open.journal.find(name) == Some(0) =>
            {
                self.open.opening.clear();
                self.close(steps, true);
            }
            Control::Pragma(..) | Control::BusyTimeout(_) => self.forward(steps, false, false),
            _ => return false,
        }
        true
    }

    /// Takes the turn before the transaction begins, so that a refusal leaves none open.
    fn begin_immediately(&mut self, steps: &mut Steps) {
        let Some(mut execution) = steps.units[0].execution.clone() else { return };
        if execution.bound.statement.access_mode.map_or(self.settings.read_only, |mode| mode.read_only) {
            self.refuse(
                steps,
                &Message::error("25006", "a read-only transaction cannot take the write lock"),
            );
        } else if self.open.has_turn() {
            // The local session refuses the client's text, since it cannot exclude other writers by itself.
            let text = execution.bound.statement.sql.clone();
            execution.bound = self.statements.simple("BEGIN READ WRITE").remove(0);
            self.set_modes(steps, &execution);
            self.open.opening = vec![text];
        } else {
            self.request_turn(steps);
        }
    }
}

/// Whether the statements before this one in its message have to be committed first, as they are in SQLite.
const fn ends_implicit_block(control: &Control) -> bool {
    !matches!(control, Control::Rollback | Control::RollbackTo(_) | Control::Release(_) | Control::Invalid(_))
}
