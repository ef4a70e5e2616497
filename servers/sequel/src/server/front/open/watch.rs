//! Asks the database what a statement has done to its session (`storage/postgres/sessions.sql`).
//!
//! A *watched* statement runs between two snapshots of the settings that it may change. Meanwhile, calls of
//! `set_config()` are recorded, and PostgreSQL reports each `NOTIFY` and `LISTEN` in a debug message.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, BytesMut};
use serde::Deserialize;

use super::changes::Change;
use super::exchange::{Exchange, Role, Value};
use crate::server::front::session::Session;
use crate::server::front::settings::{is_on_demand, unquoted};
use crate::server::front::statements::Bound;
use crate::sql::{COMPUTED, Reach, Setter, begins_with};
use crate::wire::{Bind, Body, Frame, Message, error_field};

/// How much of a read's result is held back, so that the read can still be repeated as a write. The rest is
/// forwarded as it arrives, and a later notification is an error.
const MAX_HELD: usize = 1 << 20;

/// The number of a statement's values that are tried as the names of settings, and their length.
const MAX_ARGUMENTS: usize = 64;
const MAX_ARGUMENT_BYTES: usize = 128;

/// The severities that `client_min_messages` can hide, from the lowest.
const LEVELS: &[&str] = &["debug", "log", "notice", "warning", "error"];

#[derive(Debug, Default)]
pub(super) struct Watch {
    reach: Reach,
    /// The names in the snapshots, as JSON.
    names: String,
    /// The values of the statement that may name a setting.
    arguments: BTreeSet<String>,
    /// Before the statement, and after it.
    snapshots: Vec<Snapshot>,
    /// Its `LISTEN` and `UNLISTEN` commands.
    listens: Vec<String>,
    is_read: bool,
    /// Whether it is a read, and has sent a notification.
    pub(super) has_notified: bool,
    /// The result so far, while the client has none of it.
    held: Option<BytesMut>,
}

#[derive(Deserialize, Debug)]
struct Snapshot {
    values: BTreeMap<String, String>,
    #[serde(default)]
    calls: BTreeMap<String, Calls>,
    /// Whether the statement has switched the debug messages off, and so may have notified unnoticed.
    #[serde(default)]
    is_muted: bool,
}

/// The values of the last `set_config()` for one setting, and of the last one for the session.
#[derive(Deserialize, Debug)]
struct Calls {
    last: String,
    kept: Option<String>,
}

/// The error for a notification by a statement that cannot be repeated as a write.
pub(super) fn local_notification() -> Message {
    Message::error("0A000", "a cursor, a COPY or a read-only transaction cannot send notifications")
        .hint("They would reach one server only. Use a plain SELECT in a transaction that may write.")
}

impl Watch {
    /// Handles a response. Returns false if it is left to the exchange.
    pub(super) fn takes(&mut self, response: &Frame, role: &Role, to_client: &mut BytesMut) -> bool {
        match (response.tag(), role, self.held.as_ref().map(BytesMut::len)) {
            (b'D', Role::Value(Value::Snapshot), _) => {
                let json = Body(response.body()).list(Body::value).ok().and_then(|values| *values.first()?);
                self.snapshots.extend(serde_json::from_slice::<Snapshot>(json.unwrap_or_default()));
                self.has_notified |= self.is_read && self.snapshots.iter().any(|own| own.is_muted);
                true
            }
            (b'N', ..) if self.hides_notice(response) => true,
            (b'E', ..) => false,
            (_, Role::Result, _) if self.has_notified => true,
            // Notices may report the progress of a long function.
            (b'N', _, Some(0)) => false,
            (_, Role::Result, Some(length)) if length + response.bytes().len() <= MAX_HELD => {
                self.held.get_or_insert_default().put_slice(response.bytes());
                true
            }
            (_, Role::Result, _) => {
                self.release(to_client);
                false
            }
            _ => false,
        }
    }

    /// Whether the client has a part of the result.
    pub(super) const fn is_released(&self) -> bool {
        self.held.is_none()
    }

    /// Gives the client what was held back.
    pub(super) fn release(&mut self, to_client: &mut BytesMut) {
        to_client.unsplit(self.held.take().unwrap_or_default());
    }

    fn hides_notice(&mut self, notice: &Frame) -> bool {
        let field = |field| error_field(notice.body(), field).unwrap_or_default();
        // The message is `Async_Listen(channel,process)`.
        let channel = || {
            let channel = field(b'M').split_once('(').and_then(|(_, rest)| rest.rsplit_once(','));
            channel.unwrap_or_default().0.replace('"', "\"\"")
        };
        match field(b'R') {
            "Async_Notify" => self.has_notified = self.is_read,
            "Async_Listen" => self.listens.push(format!("LISTEN \"{}\"", channel())),
            "Async_Unlisten" => self.listens.push(format!("UNLISTEN \"{}\"", channel())),
            "Async_UnlistenAll" => self.listens.push("UNLISTEN *".to_owned()),
            _ => {
                let rank =
                    |level: &str| LEVELS.iter().position(|own| level.to_ascii_lowercase().starts_with(own));
                let wanted =
                    self.snapshots.first().and_then(|before| before.values.get("client_min_messages"));
                let wanted = wanted.map_or(0, |level| rank(level).unwrap_or(2));
                return rank(field(b'V')).is_some_and(|own| own < wanted);
            }
        }
        true
    }

    /// What the session keeps of the statement's settings. `locals` has the settings that may have a value for
    /// the transaction only.
    fn changes(&self, before: &Snapshot, after: &Snapshot, locals: &mut BTreeSet<String>) -> Vec<Change> {
        let mut names = Vec::from_iter(BTreeSet::from_iter(after.values.keys().chain(after.calls.keys())));
        names.retain(|name| !name.ends_with("transaction_read_only") && !name.starts_with("sequel.lock"));
        // The role may not be permitted to set the others.
        names.sort_by_key(|name| *name == "role");
        let mut changes = Vec::new();
        for name in names {
            let (old, calls) = (before.values.get(name), after.calls.get(name));
            let value = after.values.get(name).or(calls.map(|calls| &calls.last));
            let is_unexplained = value != old && value != calls.map(|calls| &calls.last);
            let applies = |setter: &&Setter| {
                let is_named = setter.name == *name
                    || setter.name == COMPUTED && (is_unexplained || self.arguments.contains(name));
                is_named && (setter.is_untraced || is_unexplained)
            };
            let may_have =
                |is_local| self.reach.setters.iter().filter(applies).any(|own| own.is_local == is_local);
            let (traced, was_local) = (calls.and_then(|calls| calls.kept.as_ref()), locals.contains(name));
            let kept = match (may_have(false), may_have(true), is_unexplained) {
                (false, true, _) | (false, false, false) => Some(traced),
                (true, false, true) => Some(value),
                (true, false, false) if traced == value || calls.is_none() && !was_local => Some(traced),
                _ => None,
            };
            match kept {
                Some(Some(kept)) if Some(kept) != old || was_local => {
                    changes.push(Change::setting(name, kept));
                }
                Some(_) => {}
                None => changes.push(Change::Unknown(name.clone())),
            }
            if value != old && kept.flatten() != value {
                locals.insert(name.clone());
            }
        }
        let is_nameless = |own: &Setter| own.name == COMPUTED && own.is_untraced && !own.is_local;
        if self.reach.setters.iter().any(is_nameless)
            && !self.arguments.iter().any(|own| after.values.contains_key(own))
        {
            changes.push(Change::Unknown("a setting with a computed name".to_owned()));
        }
        changes
    }
}

impl Exchange {
    /// Ends the watch, if any.
    pub(super) fn unwatch(&mut self) {
        if let Some(names) = self.watch.as_ref().map(|watch| watch.names.clone()) {
            self.query("SELECT sequel.unwatch($1)", &[Some(&names)], Role::Value(Value::Snapshot));
        }
    }
}

impl Session {
    /// What a statement of the open transaction may do.
    pub(super) fn reach(&self, bound: &Bound) -> Reach {
        match &self.catalog {
            // Any earlier statement may have opened the cursor.
            Some(_) if begins_with(&bound.statement.sql, &["fetch", "move"]) => {
                Reach { seeds: false, hides_write: false, ..self.open.reach.clone() }.with_untraced(false)
            }
            Some(catalog) => bound.statement.reach(catalog, &self.open.definitions),
            None => Reach::default(),
        }
    }

    /// Watches the next statement of an exchange, unless its text shows all that it does to the session.
    pub(super) fn watch(
        &mut self,
        exchange: &mut Exchange,
        reach: Reach,
        bound: Option<&Bound>,
        is_read: bool,
    ) {
        self.note_reach(&reach);
        self.open.reach.add(&reach);
        self.open.has_changed_settings |= reach.may_set();
        let is_computed = reach.sets(COMPUTED);
        // The path that finds the traced `set_config()` finds the wrappers of lock functions too.
        let traces_calls = is_computed || reach.locking.is_unwrapped || reach.names(false).next().is_some();
        let traces_notify = reach.listens || reach.is_dynamic || is_read && reach.notifies;
        if !traces_calls {
            self.open.locals.extend(reach.names(true).map(ToOwned::to_owned));
        }
        if !traces_calls && !traces_notify {
            return;
        }
        let arguments = bound.filter(|_| is_computed).map(arguments).unwrap_or_default();
        // A list of all settings takes a millisecond.
        let listed =
            reach.setters.iter().filter(|own| own.name != COMPUTED || own.is_untraced && !own.is_local);
        let mut names: BTreeSet<&str> = listed.map(|setter| &*setter.name).collect();
        names.extend(arguments.iter().map(String::as_str).filter(|name| is_on_demand(name)));
        names.extend(self.settings.names().filter(|_| is_computed || reach.is_dynamic));
        names.extend(traces_notify.then_some("client_min_messages"));
        let names = serde_json::Value::from_iter(names).to_string().to_ascii_lowercase();
        let flag = |is_on| Some(if is_on { "t" } else { "f" });
        let values = [Some(&*names), flag(traces_notify), flag(traces_calls || !is_read)];
        exchange.query("SELECT sequel.watch($1, $2, $3)", &values, Role::Value(Value::Snapshot));
        let held = is_read.then(BytesMut::new);
        exchange.watch = Some(Box::new(Watch { reach, names, arguments, is_read, held, ..Watch::default() }));
    }

    /// Journals what a statement that has succeeded has done to the session.
    pub(super) fn on_watched(&mut self, watch: &mut Watch) {
        watch.release(&mut self.to_client);
        self.listener.is_listening |= !watch.listens.is_empty();
        let changes = &mut self.open.journal.session_changes;
        changes.extend(watch.listens.drain(..).map(Change::Listen));
        let ([before, after], Some(catalog)) = (&watch.snapshots[..], &self.catalog) else {
            return changes.push(Change::Unknown("a setting that is not in UTF-8".to_owned()));
        };
        changes.extend(watch.changes(before, after, &mut self.open.locals));
        let changed = after.values.keys().filter(|name| before.values.get(*name) != after.values.get(*name));
        changed.chain(after.calls.keys()).for_each(|name| self.settings.learn(name, catalog));
    }
}

/// The short literals and parameters of a statement, in lower case.
fn arguments(bound: &Bound) -> BTreeSet<String> {
    let tokens = bound.statement.executed_tokens();
    let literals = (0..tokens.len()).map(|at| tokens.text(at)).filter(|text| text.starts_with('\''));
    let bind = bound.bind.as_ref().and_then(|bind| Bind::read(bind.body()).ok());
    let values = bind.iter().flat_map(|bind| bind.values.iter().flatten());
    let texts = literals.chain(values.filter_map(|value| std::str::from_utf8(value).ok()));
    let short = texts.filter(|text| text.len() <= MAX_ARGUMENT_BYTES).take(MAX_ARGUMENTS);
    short.map(|text| unquoted(text).to_ascii_lowercase()).collect()
}
