//! Hands the settings that a write changes for its session over to that session.
//!
//! Another session executes the write. So the request ends with a query for those settings, and the client's
//! own session takes them from its result.

use bytes::BytesMut;

use super::settings::{is_propagated, sent_value};
use crate::core::Reply;
use crate::sql::{COMPUTED, SideEffects, Statement};
use crate::wire::{Body, Frame, Message};

/// The settings that a request may change.
#[derive(Clone, Debug)]
pub(super) struct Handover {
    /// Each with its value before the request. The role is last, since it may not be permitted to set others.
    settings: Vec<(String, String)>,
    /// The index of the query among the statements of the request.
    index: usize,
}

impl Handover {
    /// Appends the query to a request whose statements may change settings. `sent` holds the request's
    /// settings.
    ///
    /// # Errors
    ///
    /// The changed settings cannot be determined.
    pub(super) fn plan(
        effects: &SideEffects,
        sent: &[(String, String)],
        statements: &mut Vec<Statement>,
    ) -> Result<Option<Self>, Message> {
        let refusal = |message: String| {
            Message::error("0A000", message).hint(
                "Another session executes writes. Use SET LOCAL or set_config(…, true) there, or change \
                 the setting in a message of its own.",
            )
        };
        if effects.session_settings.contains(COMPUTED) {
            let message = "a write cannot change settings of its session unless it names each, and its \
                scope, literally";
            return Err(refusal(message.to_owned()));
        }
        let mut names: Vec<&String> =
            effects.session_settings.iter().filter(|name| is_propagated(name)).collect();
        // Within the transaction, the value does not show its scope.
        if let Some(name) = names.iter().find(|name| effects.local_settings.contains(**name)) {
            return Err(refusal(format!(
                "a write cannot set {name} both for its transaction and for its session"
            )));
        }
        if names.is_empty() {
            return Ok(None);
        }
        names.sort_by_key(|name| *name == "role");
        let columns: Vec<String> =
            names.iter().map(|name| format!("pg_catalog.current_setting('{name}', true)")).collect();
        let settings = names.into_iter().map(|name| (name.clone(), sent_value(sent, name))).collect();
        let index = statements.len();
        statements.push(Statement { sql: format!("SELECT {}", columns.join(", ")), ..Statement::default() });
        Ok(Some(Self { settings, index }))
    }

    /// The query that gives the session the new values. With `all`, it also sets those that have not changed.
    pub(super) fn query(&self, reply: &Reply, all: bool) -> Option<String> {
        let mut frames = BytesMut::from(&reply.frames.get(self.index)?[..]);
        let row = Frame::take(&mut frames).ok().flatten().filter(|frame| frame.tag() == b'D')?;
        let values = Body(row.body()).list(Body::value).ok()?;
        let call = |((name, before), value): (&(String, String), Option<&[u8]>)| {
            let value = String::from_utf8_lossy(value?);
            let quoted = value.replace('\\', "\\\\").replace('\'', "''");
            (all || value != *before).then(|| format!("pg_catalog.set_config('{name}', E'{quoted}', false)"))
        };
        let calls: Vec<String> = self.settings.iter().zip(values).filter_map(call).collect();
        (!calls.is_empty()).then(|| format!("SELECT {}", calls.join(", ")))
    }
}
