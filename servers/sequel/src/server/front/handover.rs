//! Hands the settings that a write changes for its session over to that session.
//!
//! Another session executes the write. So the request ends with a query for those settings, and the client's
//! own session takes them from its result.

use bytes::BytesMut;

use super::settings::{is_on_demand, is_propagated, literal, sent_value, set_for_session};
use crate::core::Reply;
use crate::sql::{Reach, Statement};
use crate::storage::postgres::DEFINED;
use crate::wire::{Body, Frame};

/// The settings that a request may change.
#[derive(Clone, Debug)]
pub(super) struct Handover {
    /// Each with its value before the request. The role is last, since it may not be permitted to set others.
    settings: Vec<(String, String)>,
    /// The index of the query among the statements of the request.
    index: usize,
    /// Custom settings that the session lacks, and that are empty after a request which sets them locally.
    locals: Vec<String>,
}

impl Handover {
    /// Appends the query to a request whose statements may change settings. `sent` holds the request's
    /// settings.
    pub(super) fn plan(
        reach: &Reach,
        sent: &[(String, String)],
        statements: &mut Vec<Statement>,
    ) -> Option<Self> {
        if reach.setters.is_empty() {
            return None;
        }
        let defined = sent_value(sent, DEFINED);
        let is_new = |name: &&str| {
            is_on_demand(name) && name.contains('.') && defined.split(',').all(|own| own != *name)
        };
        let locals: Vec<String> = reach.names(true).filter(is_new).map(ToOwned::to_owned).collect();
        let kept = reach.names(false).filter(|name| !name.ends_with("transaction_read_only"));
        let mut names: Vec<&str> = kept.chain(locals.iter().map(String::as_str)).collect();
        if names.is_empty() {
            return None;
        }
        names.sort_by_key(|name| *name == "role");
        let column = |name: &&str| {
            let (value, key) =
                (format!("pg_catalog.current_setting({}, true)", literal(name)), literal(name));
            // The applier has its own values of the settings that a request does not carry.
            let filter = "FROM pg_catalog.pg_settings WHERE source = 'session' AND name";
            if is_propagated(name) { value } else { format!("(SELECT {value} {filter} = {key})") }
        };
        let query = format!("SELECT {}", Vec::from_iter(names.iter().map(column)).join(", "));
        // Deferred triggers may change settings too.
        statements.extend(
            ["SET CONSTRAINTS ALL IMMEDIATE".to_owned(), query]
                .map(|sql| Statement { sql, ..Statement::default() }),
        );
        let settings = names.into_iter().map(|name| (name.to_owned(), sent_value(sent, name))).collect();
        Some(Self { settings, index: statements.len() - 1, locals })
    }

    /// The query that gives the session the new values. With `all`, it also sets those that have not changed.
    pub(super) fn query(&self, reply: &Reply, all: bool) -> Option<String> {
        let mut frames = BytesMut::from(&reply.frames.get(self.index)?[..]);
        let row = Frame::take(&mut frames).ok().flatten().filter(|frame| frame.tag() == b'D')?;
        let values = Body(row.body()).list(Body::value).ok()?;
        let call = |((name, before), value): (&(String, String), Option<&[u8]>)| {
            let value = String::from_utf8_lossy(value?);
            if self.locals.contains(name) {
                return (value != *before)
                    .then(|| format!("pg_catalog.set_config({}, NULL, true)", literal(name)));
            }
            (all || value != *before).then(|| set_for_session(name, &value))
        };
        let calls: Vec<String> = self.settings.iter().zip(values).filter_map(call).collect();
        (!calls.is_empty()).then(|| format!("SELECT {}", calls.join(", ")))
    }
}
