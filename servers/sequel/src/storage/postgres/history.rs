//! Keeps the history of the applier's session out of the outcomes of requests.
//!
//! A session caches what it has derived from definitions: compiled functions with their `%TYPE` variables,
//! prepared statements, the settings of `ALTER DATABASE`. A transaction remembers new enum values and
//! constraints. Servers restart and batch at different positions, so a transaction that changes definitions
//! has one batch, begins in a new session, and is the last of that session.
//!
//! First words announce most such transactions. PostgreSQL reports the others before the commit
//! (`sequel.has_redefined`), and they are repeated.

use crate::core::Step;
use crate::core::request::Request;
use crate::sql::begins_with;

/// What the current session has executed.
#[derive(Debug, Default)]
pub(super) struct History {
    session: Session,
    /// Whether the current transaction is the first of the session to execute requests.
    began_fresh: bool,
    /// The positions of its first and its last request.
    positions: Option<(u64, u64)>,
    /// Whether one of them is executed by every server.
    has_replay: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Session {
    /// It has executed no request.
    #[default]
    Fresh,
    Used,
    /// It has changed definitions, even if that was rolled back.
    Redefined,
}

impl History {
    /// Whether these steps begin a transaction that needs a new session.
    pub(super) fn needs_new_session(&self, steps: &[Step]) -> bool {
        let defines = |step: &Step| matches!(step, Step::Execute { request, .. } if is_definition(request));
        matches!(steps.first(), Some(Step::Begin { .. }))
            && match self.session {
                Session::Fresh => false,
                Session::Used => steps.iter().any(defines),
                Session::Redefined => true,
            }
    }

    pub(super) fn begin(&mut self) {
        (self.began_fresh, self.positions, self.has_replay) = (self.session == Session::Fresh, None, false);
    }

    pub(super) fn execute(&mut self, request: &Request, position: u64) {
        self.positions.get_or_insert((position, position)).1 = position;
        self.has_replay |= request.may_be_recorded();
        // PostgreSQL reports no definitions if `track_counts` is off.
        self.note(is_definition(request));
        if self.session == Session::Fresh {
            self.session = Session::Used;
        }
    }

    /// Records whether the session has changed definitions.
    pub(super) const fn note(&mut self, has_redefined: bool) {
        if has_redefined {
            self.session = Session::Redefined;
        }
    }

    pub(super) const fn began_fresh(&self) -> bool {
        self.began_fresh
    }

    /// Whether the current transaction executes any request.
    pub(super) const fn has_requests(&self) -> bool {
        self.positions.is_some()
    }

    /// Whether the current transaction has the same outcomes everywhere, even if it changes definitions.
    pub(super) fn may_redefine(&self) -> bool {
        !self.has_replay || self.began_fresh && self.positions.is_none_or(|(first, last)| first == last)
    }

    pub(super) fn has_redefined(&self) -> bool {
        self.session == Session::Redefined
    }
}

fn is_definition(request: &Request) -> bool {
    request
        .statements()
        .iter()
        .any(|statement| begins_with(&statement.sql, &["alter", "create", "drop", "import"]))
}
