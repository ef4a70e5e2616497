//! Pages and counts of keys.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_protocol::range::{Order, Span};

use super::{Values, View};
use crate::Record;
use crate::error::ReadError;

/// The number of keys between two checks whether a count is still wanted.
const CHECK_INTERVAL: u64 = 1024;

/// A page of keys with their records, in the order of the keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// Keys and records.
    pub items: Vec<(Bytes, Record)>,
    /// Whether more keys with the prefix follow.
    pub more: bool,
}

impl View {
    /// The keys that begin with `prefix` and come after `after_key`: at most `limit_items` of them, with at
    /// most `limit_bytes` of keys and values together, but at least one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn scan(
        &self,
        prefix: &[u8],
        after_key: Option<&[u8]>,
        limit_items: usize,
        limit_bytes: usize,
    ) -> Result<Page, ReadError> {
        self.page((prefix, after_key), Values::Read, limit_items, limit_bytes)
    }

    /// As [`scan`](Self::scan), with or without the values.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn page(
        &self,
        range: (&[u8], Option<&[u8]>),
        values: Values,
        limit_items: usize,
        limit_bytes: usize,
    ) -> Result<Page, ReadError> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        let more = self.visit(range, values, |key, record| {
            bytes += key.len() + record.value.len();
            if items.len() >= limit_items || bytes > limit_bytes && !items.is_empty() {
                return ControlFlow::Break(());
            }
            items.push((key, record));
            ControlFlow::Continue(())
        })?;
        Ok(Page { items, more })
    }

    /// Counts the keys that begin with `prefix` and come after `after_key`: at most `limit_keys` of them, for
    /// about `limit_time` at most, but at least one. Also returns the last counted key, if more follow it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn count(
        &self,
        prefix: &[u8],
        after_key: Option<&[u8]>,
        limit_keys: u64,
        limit_time: Duration,
    ) -> Result<(u64, Option<Bytes>), ReadError> {
        let (started, mut keys, mut last) = (Instant::now(), 0, None);
        let more = self.visit((prefix, after_key), Values::Omit, |key, _| {
            if keys > 0 && (keys >= limit_keys || started.elapsed() >= limit_time) {
                return ControlFlow::Break(());
            }
            (keys, last) = (keys + 1, Some(key));
            ControlFlow::Continue(())
        })?;
        Ok((keys, last.filter(|_| more)))
    }

    /// The number of keys in a span. `proceed` is called every thousand keys; `None` if it returns `false`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn count_span(
        &self,
        span: &Span,
        proceed: &mut dyn FnMut() -> bool,
    ) -> Result<Option<u64>, ReadError> {
        if let Span::Key(key) = span {
            return Ok(Some(self.row(key, self.version)?.is_some().into()));
        }
        let mut keys = 0;
        for row in self.rows(span, Order::Ascending) {
            row?;
            keys += 1;
            if keys % CHECK_INTERVAL == 0 && !proceed() {
                return Ok(None);
            }
        }
        Ok(Some(keys))
    }

    /// Gives `visitor` the rows with a prefix after a key, in order. Returns whether it has declined one.
    fn visit(
        &self,
        (prefix, after_key): (&[u8], Option<&[u8]>),
        values: Values,
        mut visitor: impl FnMut(Bytes, Record) -> ControlFlow<()>,
    ) -> Result<bool, ReadError> {
        let mut span = Span::prefix(Bytes::copy_from_slice(prefix));
        if let Some(after) = after_key.filter(|after| *after >= prefix) {
            span = span.after(after, Order::Ascending);
        }
        for row in self.rows(&span, Order::Ascending) {
            let (key, row) = row?;
            if visitor(key, self.record(row, values)?).is_break() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
