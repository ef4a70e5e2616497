//! Chooses the route of a group by what its statements may do besides reading and writing rows.
//!
//! A relayed read commits on one server, and the applier writes in another session than the client's. A group for
//! which that could make a difference is executed by `open`, in the client's own session.

use std::sync::Arc;

use super::group::{End, Group};
use super::session::Session;
use super::statements::{Bound, Prepared};
use crate::sql::{Catalog, Kind, Reach, Reaches, begins_with};

impl Group {
    /// Whether its route depends on the definitions.
    pub(super) fn needs_classifying(&self) -> bool {
        self.hides_write.is_none() && self.executed.iter().any(|bound| bound.statement.accesses_tables())
    }

    /// Whether the group's route needs a current catalog. A migration need not wait for one after each step.
    pub(super) fn needs_catalog(&self) -> bool {
        self.executed.iter().any(|bound| bound.statement.accesses_tables() && !bound.statement.is_definition)
    }

    /// Whether a statement of it is known to write.
    pub(super) fn writes(&self) -> bool {
        self.executed.iter().any(|bound| bound.statement.kind == Kind::Write)
    }

    /// Whether its transaction continues after it, or changes its access mode midway.
    pub(super) fn needs_block(&self) -> bool {
        let statements = || self.executed.iter().map(|bound| &bound.statement).chain(&self.last_bound);
        let mut later = statements().skip_while(|own| !own.accesses_tables());
        let sets_default = statements().any(|own| own.access_mode.is_some_and(|mode| mode.of_session));
        let continues = self.end == End::Flush && statements().next().is_some();
        (continues
            || sets_default && later.clone().next().is_some()
            || later.any(|own| own.access_mode.is_some()))
            && !statements().any(|own| own.refuses_block())
    }
}

impl Session {
    /// What a statement may do. `new` has the definitions of its own transaction.
    pub(super) fn reach_of(&self, statement: &Prepared, catalog: &Arc<Catalog>, new: &Reaches) -> Reach {
        let mut reach = statement.reach(catalog, new);
        // No catalog has the temporary functions and triggers of this session.
        let has_unknown_code = self.has_temporaries || catalog.is_outdated();
        let runs_code = statement.kind == Kind::Write || statement.may_set && statement.accesses_tables();
        reach.is_dynamic |=
            has_unknown_code && runs_code && !statement.is_definition && !statement.refuses_block();
        reach
    }

    /// What the statements of a group may do.
    pub(super) fn group_reach(&self, group: &Group, catalog: &Arc<Catalog>) -> Reach {
        let (mut reach, mut new) = (Reach::default(), Reaches::default());
        for Bound { statement, .. } in &group.executed {
            if statement.kind != Kind::Session && statement.own_setting().is_none() {
                reach.add(&self.reach_of(statement, catalog, &new));
            }
            if group.executed.len() > 1 {
                catalog.define(&statement.sql, &mut new);
            }
        }
        reach
    }

    /// Whether the applier gives a group the result that its own session would.
    pub(super) fn is_plain(&self, group: &Group, reach: &Reach) -> bool {
        let is_plain = |Bound { statement, .. }: &Bound| match statement.kind {
            Kind::Begin | Kind::Commit => true,
            Kind::Setting => statement.own_setting().is_some(),
            _ => {
                let verbs =
                    ["call", "delete", "insert", "merge", "select", "table", "update", "values", "with"];
                begins_with(statement.executed_sql(), &verbs) || statement.sql.is_empty()
            }
        };
        reach.is_plain() && !self.settings.is_seeded && group.executed.iter().all(is_plain)
    }

    /// Decides the route of a group.
    pub(super) fn classify(&mut self, group: &mut Group, catalog: &Arc<Catalog>) {
        let has = |test: fn(&Prepared) -> bool| group.executed.iter().any(|bound| test(&bound.statement));
        let reach = self.group_reach(group, catalog);
        let is_local = has(Prepared::refuses_block) && !group.writes();
        let may_write =
            group.writes() || !is_local && (reach.writes || reach.is_silent_write() || reach.may_notify());
        let is_unwatched = reach.notifies && self.settings.turn_limits.is_none();
        let is_writable = !group.read_only(self.read_only.unwrap_or(self.settings.read_only));
        let has_query = has(|own| matches!(own.kind, Kind::Read | Kind::Copy));
        group.hides_write = Some(has_query && (reach.is_silent_write() && is_writable || is_unwatched));
        group.needs_session = may_write && !self.is_plain(group, &reach);
        if !group.writes() {
            self.note_reach(&reach);
        }
    }

    /// Tracks what a statement in the client's own session may have done.
    pub(super) fn note_reach(&mut self, reach: &Reach) {
        self.settings.is_seeded |= reach.seeds;
        if reach.may_set() {
            reach.setters.iter().for_each(|setter| self.settings.learn(&setter.name));
            self.settings.non_default = None;
        }
    }
}
