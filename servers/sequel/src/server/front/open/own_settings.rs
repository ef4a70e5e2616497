//! Gives the settings that sequeld implements the scopes of PostgreSQL's.

use crate::server::front::session::Session;
use crate::server::front::statements::Bound;
use crate::sql::Kind;

impl Session {
    /// Tracks a statement, and journals it if it may change the settings of sequeld.
    pub(super) fn track_own_settings(&mut self, bound: &Bound) {
        let before = self.settings.own();
        self.changes(bound);
        if bound.statement.kind == Kind::Setting || self.settings.own() != before {
            self.open.own_settings.get_or_insert(before);
            let is_local = bound.statement.is_local()
                || self
                    .reach(bound)
                    .setters
                    .iter()
                    .any(|setter| setter.is_local && setter.name.starts_with("sequel."));
            self.open.journal.own_settings.push((bound.clone(), is_local));
        }
    }

    /// Derives the settings of sequeld from the journal again.
    pub(super) fn replay_own_settings(&mut self, with_local: bool) {
        let Some(initial) = self.open.own_settings else { return };
        let request = self.settings.request.take();
        self.settings.restore(initial);
        for (bound, _) in
            self.open.journal.own_settings.iter().filter(|(_, is_local)| with_local || !is_local)
        {
            self.settings.apply(bound);
        }
        (self.settings.request, self.settings.complaint) = (request, None);
    }
}
