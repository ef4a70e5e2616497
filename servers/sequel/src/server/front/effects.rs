//! Chooses the route of a group by what its statements may do besides reading and writing rows.
//!
//! A relayed read commits on one server, and a request runs in another session than the client's. A group for
//! which that could make a difference is executed by `open`, where the database is asked what it has done.

use std::sync::Arc;

use super::group::{End, Group};
use super::session::Session;
use super::statements::{Bound, Prepared};
use crate::sql::{COMPUTED, Catalog, ClockWord, Kind, Reach, Reaches, Statement, begins_with, check_setters};
use crate::storage::postgres::DEFINED;
use crate::wire::{Bind, Message};

/// Gives a request its own transaction, on servers of all versions (`Request::needs_own_transaction`).
/// PostgreSQL would merge the identical notifications of requests that share one.
const ISOLATION: &str = "SELECT /* may call pg_notify */";

/// The types `bytea`, `text`, `json`, `bpchar`, `varchar` and `jsonb`.
const TEXTS: &[u32] = &[17, 25, 114, 1042, 1043, 3802];

/// How a group outside of a transaction block is executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Route {
    /// It is relayed, or ordered as a request.
    #[default]
    Direct,
    /// It is one watched read, and is ordered as a request if it writes or notifies.
    Watched,
    /// It is executed unit by unit, and takes a turn if it writes.
    Stepped,
}

impl Group {
    /// Whether its route depends on the definitions.
    pub(super) fn needs_classifying(&self) -> bool {
        self.hides_write.is_none() && self.executed.iter().any(|bound| bound.statement.accesses_tables())
    }

    /// Whether the group's route needs a current catalog. A migration need not wait for one after each step.
    pub(super) fn needs_catalog(&self) -> bool {
        self.executed.iter().any(|bound| bound.statement.accesses_tables() && bound.statement.needs_catalog)
    }

    /// Whether its transaction continues after it, or changes its access mode midway.
    pub(super) fn needs_block(&self) -> bool {
        let statements = || self.executed.iter().map(|bound| &bound.statement).chain(&self.last_bound);
        let mut later = statements().skip_while(|own| !own.accesses_tables());
        let sets_default = statements().any(|own| own.access_mode.is_some_and(|mode| mode.of_session));
        let continues = self.end == End::Flush && statements().next().is_some();
        let refuses_block =
            |own: &Arc<Prepared>| begins_with(&own.sql, &["cluster", "discard", "reindex", "vacuum"]);
        (continues
            || sets_default && later.clone().next().is_some()
            || later.any(|own| own.access_mode.is_some()))
            && !statements().any(refuses_block)
    }

    /// Adds the settings that its own commands define to those that its request carries.
    pub(super) fn define_settings(&self, catalog: &Arc<Catalog>, sent: &mut Vec<(String, String)>) {
        let commands = self.executed.iter().filter(|bound| bound.statement.kind == Kind::Setting);
        for setter in commands.flat_map(|bound| bound.statement.reach(catalog, &Reaches::default()).setters) {
            match sent.iter_mut().find(|(name, _)| name == DEFINED) {
                Some((_, list)) => *list = format!("{list},{}", setter.name),
                None => sent.push((DEFINED.to_owned(), setter.name)),
            }
        }
    }

    /// What its statements may do, without what the client's session repeats after a request.
    pub(super) fn reach(&self, catalog: &Arc<Catalog>) -> Reach {
        let (mut reach, mut new) = (Reach::default(), Reaches::default());
        for Bound { statement, .. } in
            self.executed.iter().filter(|bound| bound.statement.kind != Kind::Session)
        {
            let mut own = statement.reach(catalog, &new);
            own.setters.retain(|setter| setter.is_local || statement.kind != Kind::Setting);
            own.resets &= statement.kind != Kind::Setting;
            reach.add(&own);
            if self.executed.len() > 1 {
                catalog.define(&statement.sql, &mut new);
            }
        }
        reach
    }
}

impl Session {
    /// Decides the route of a group.
    pub(super) fn classify(&mut self, group: &mut Group, catalog: &Arc<Catalog>) {
        let has = |test: fn(&Prepared) -> bool| group.executed.iter().any(|bound| test(&bound.statement));
        let writes = has(|own| own.kind == Kind::Write);
        let may_write = writes || has(|own| own.may_set);
        let reach = if may_write || catalog.has_reaches() { group.reach(catalog) } else { Reach::default() };
        let needs_session = reach.has_unclear_scope()
            || reach.resets
            || reach.listens
            || reach.names(false).next().is_some() && has(|own| own.kind == Kind::Setting)
            || reach.notifies
                && (self.listener.is_listening || has(|own| begins_with(&own.sql, &["listen"])))
            || may_write && group.executed.iter().any(has_clock_word);
        let is_single = group.executed.len() == 1;
        // A request would lack the settings of the reads before the write.
        let needs_watch =
            reach.may_notify() || reach.sets(COMPUTED) || reach.may_set() && may_write && !is_single;
        group.route = match (needs_session, needs_watch && !writes) {
            (false, false) => Route::Direct,
            (false, true) if reach.is_silent_write() => Route::Direct,
            (false, true) if is_single && group.end == End::Ready => Route::Watched,
            _ => Route::Stepped,
        };
        let is_unwatched = reach.notifies && self.settings.turn_limits.is_none();
        let is_writable = !group.read_only(self.read_only.unwrap_or(self.settings.read_only));
        let has_query = has(|own| matches!(own.kind, Kind::Read | Kind::Copy));
        group.hides_write = Some(has_query && (reach.is_silent_write() && is_writable || is_unwatched));
        if !writes {
            self.note_reach(&reach);
        }
    }

    /// Tracks what a statement in the client's own session may have done.
    pub(super) fn note_reach(&mut self, reach: &Reach) {
        self.settings.is_seeded |= reach.seeds;
        self.listener.is_listening |= reach.listens;
        if let Some(catalog) = self.catalog.as_ref().filter(|_| reach.may_set()) {
            reach.setters.iter().for_each(|setter| self.settings.learn(&setter.name, catalog));
            self.settings.non_default = None;
        }
    }

    /// Refuses a write that would not do on all servers what it does in one database.
    pub(super) fn check_reach(&mut self, reach: &Reach) -> Result<(), Message> {
        check_setters(reach)?;
        if let Some(name) = &reach.clock_reader {
            let message =
                format!("{name} converts a literal such as 'now' to a time, by the clock of each server");
            return Err(Message::error("0A000", message).hint(
                "Define it with now() or CURRENT_DATE. If the literal is no time, write 'now'::text.",
            ));
        }
        if reach.draws && !reach.seeds && std::mem::take(&mut self.settings.is_seeded) {
            return Err(Message::error(
                "0A000",
                "random() in a write cannot continue after an earlier setseed()",
            )
            .hint("Call setseed() and the write in one DO block. A retry draws without that seed."));
        }
        self.settings.is_seeded |= reach.seeds;
        Ok(())
    }
}

/// The statement to append to a request that may notify.
pub(super) fn isolation(reach: &Reach, statements: &[Statement]) -> Option<Statement> {
    // These fire event triggers. Other definitions have their own transaction anyway.
    let defines = |own: &Statement| {
        begins_with(&own.sql, &["comment", "grant", "import", "refresh", "revoke", "security"])
    };
    (reach.may_notify() || statements.iter().any(defines))
        .then(|| Statement { sql: ISOLATION.to_owned(), ..Statement::default() })
}

/// Refuses a request that needs a turn, which its session could not take.
pub(super) fn check_request(reach: &Reach, statements: &[Statement]) -> Result<(), Message> {
    let may_be_time = |statement: &Statement| {
        let its_type = |word: &ClockWord| statement.types.get(word.parameter?);
        ClockWord::all(statement).iter().any(|word| its_type(word).is_none_or(|oid| !TEXTS.contains(oid)))
    };
    let (what, hint) = if reach.has_unclear_scope() {
        ("computes the name or the scope of a setting", "Change the setting in a message of its own.")
    } else if reach.listens {
        ("has LISTEN or UNLISTEN in a function", "Send that command by itself.")
    } else if statements.iter().any(may_be_time) {
        (
            "has a value such as 'now'",
            "Write now() for a time, or send a text as a parameter of the type text.",
        )
    } else {
        return Ok(());
    };
    Err(Message::error("0A000", format!("a write that {what} needs a turn, and has none")).hint(hint))
}

fn has_clock_word(bound: &Bound) -> bool {
    let bind = bound.bind.as_ref().and_then(|bind| Bind::read(bind.body()).ok());
    let mut values = bind.iter().flat_map(|bind| bind.values.iter().flatten());
    values.any(|value| !ClockWord::in_value(value).is_empty()) || bound.statement.has_clock_word()
}
