//! Finds out whether a statement notifies, and on which channels (`storage/postgres/sessions.sql`).
//!
//! While a statement is *watched*, PostgreSQL reports each `NOTIFY` in a debug message.

use bytes::{BufMut, BytesMut};

use super::exchange::{Exchange, Role, Value};
use crate::server::front::session::Session;
use crate::server::front::statements::Bound;
use crate::sql::{Reach, begins_with};
use crate::wire::{Body, Frame, Message, error_field};

/// How much of a read's result is held back, so that the read can still be repeated as a write. The rest is
/// forwarded as it arrives, and a later notification is an error.
const MAX_HELD: usize = 1 << 20;

/// The severities that `client_min_messages` can hide, from the lowest.
const LEVELS: &[&str] = &["debug", "log", "notice", "warning", "error"];

#[derive(Debug, Default)]
pub(super) struct Watch {
    is_read: bool,
    /// The rank of the lowest severity that the client wants.
    level: usize,
    pub(super) channels: Vec<String>,
    /// Whether the statement has switched the debug messages off, and so may have notified unnoticed.
    pub(super) is_muted: bool,
    /// The result so far, while the client has none of it.
    held: Option<BytesMut>,
}

/// The error for a notification by a statement that cannot be repeated as a write.
pub(super) fn local_notification() -> Message {
    Message::error("0A000", "a cursor, a COPY or a read-only transaction cannot send notifications")
        .hint("They would reach one server only. Use a plain SELECT in a transaction that may write.")
}

fn rank(level: &str) -> Option<usize> {
    LEVELS.iter().position(|own| level.to_ascii_lowercase().starts_with(own))
}

impl Watch {
    /// Whether it is a read, and may have sent a notification.
    pub(super) fn has_notified(&self) -> bool {
        self.is_read && (self.is_muted || !self.channels.is_empty())
    }

    /// Handles a response. Returns false if it is left to the exchange.
    pub(super) fn takes(&mut self, response: &Frame, role: &Role, to_client: &mut BytesMut) -> bool {
        match (response.tag(), role, self.held.as_ref().map(BytesMut::len)) {
            (b'D', Role::Value(Value::Watch), _) => {
                match Body(response.body()).list(Body::value).ok().and_then(|values| *values.first()?) {
                    Some(flag @ (b"t" | b"f")) => self.is_muted = flag == b"t",
                    level => {
                        self.level = rank(&String::from_utf8_lossy(level.unwrap_or_default())).unwrap_or(2);
                    }
                }
                true
            }
            (b'N', ..) if self.hides_notice(response) => true,
            (b'E', ..) => false,
            (_, Role::Result, _) if self.has_notified() => true,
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
        match field(b'M').strip_prefix("Async_Notify(").and_then(|rest| rest.strip_suffix(')')) {
            Some(channel) if field(b'R') == "Async_Notify" => {
                if self.channels.last().is_none_or(|last| last != channel) {
                    self.channels.push(channel.to_owned());
                }
                true
            }
            _ => {
                let is_trace = field(b'F') == "async.c" && field(b'V') == "DEBUG";
                is_trace || rank(field(b'V')).is_some_and(|own| own < self.level)
            }
        }
    }
}

impl Exchange {
    /// Ends the watch, if any.
    pub(super) fn unwatch(&mut self) {
        if self.watch.is_some() {
            self.query("SELECT sequel.unwatch()", &[], Role::Value(Value::Watch));
        }
    }
}

impl Session {
    /// What a statement of the open transaction may do.
    pub(super) fn reach(&self, bound: &Bound) -> Reach {
        match &self.catalog {
            // Any earlier statement may have opened the cursor.
            Some(_) if begins_with(&bound.statement.sql, &["fetch", "move"]) => {
                Reach { seeds: false, hides_write: false, ..self.open.reach.clone() }
            }
            Some(catalog) => self.reach_of(&bound.statement, catalog, &self.open.definitions),
            None => Reach::default(),
        }
    }

    /// Watches the next statement of an exchange, if it may notify or compute the call of a lock function.
    pub(super) fn watch(&mut self, exchange: &mut Exchange, reach: &Reach, is_read: bool) {
        self.note_reach(reach);
        self.open.reach.add(reach);
        self.open.has_changed_settings |= reach.may_set();
        if reach.may_notify() || reach.locking.is_unwrapped {
            let flags = [reach.may_notify(), reach.locking.is_unwrapped]
                .map(|flag| Some(if flag { "t" } else { "f" }));
            exchange.query("SELECT sequel.watch($1, $2)", &flags, Role::Value(Value::Watch));
            exchange.watch =
                Some(Box::new(Watch { is_read, held: is_read.then(BytesMut::new), ..Watch::default() }));
        }
    }
}
