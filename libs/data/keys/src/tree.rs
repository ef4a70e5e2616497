//! The keys as a tree.

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::range::{Projection, ReadPoint, Span};

use crate::store::{Store, StoreResult, page, remainder};

/// The keys of one request. A folder with more is skipped with one seek.
const PAGE_KEYS: u32 = 500;

/// The folder of a key: its start, up to the first separator after a prefix of this length.
pub fn folder_of(key: &Bytes, prefix_length: usize, separator: u8) -> Option<Bytes> {
    let end = key.get(prefix_length..)?.iter().position(|&byte| byte == separator)?;
    Some(key.slice(..=prefix_length + end))
}

/// The keys with a prefix from `from` on. A `from` outside the prefix never widens the span.
pub fn rest_of(prefix: &Bytes, from: &Bytes) -> Span {
    Span::Range { from: from.max(prefix).clone(), to: end_of(prefix) }
}

/// The first key after all that have this prefix.
pub fn end_of(prefix: &Bytes) -> Option<Bytes> {
    match Span::prefix(prefix.clone()) {
        Span::Range { to, .. } => to,
        Span::Key(_) => None,
    }
}

/// A key or a folder.
#[derive(PartialEq, Eq, Debug)]
pub struct Child {
    /// The whole key, or the prefix of the folder.
    pub name: Bytes,
    /// `None` for a folder.
    pub version: Option<Version>,
}

/// A listing of the keys and folders directly below a prefix.
#[derive(Debug)]
pub struct Level {
    prefix: Bytes,
    separator: u8,
    rest: Option<Span>,
}

impl Level {
    /// Begins at the first key.
    pub fn new(prefix: Bytes, separator: u8) -> Self {
        Self { rest: Some(Span::prefix(prefix.clone())), prefix, separator }
    }

    /// The next children in order; none at the end.
    pub async fn next<S: Store>(&mut self, store: &S) -> StoreResult<Vec<Child>, S> {
        let Some(span) = &self.rest else { return Ok(Vec::new()) };
        let (_, page) = page(store, span.clone(), PAGE_KEYS, Projection::Keys, ReadPoint::Quorum).await?;
        self.rest = remainder(span, &page);
        let children = page.items.into_iter().map(|item| {
            match folder_of(&item.key, self.prefix.len(), self.separator) {
                Some(name) => Child { name, version: None },
                None => Child { name: item.key, version: Some(item.version) },
            }
        });
        let mut children: Vec<_> = children.collect();
        children.dedup();
        if let Some(Child { name, version: None }) = children.last().filter(|_| page.more) {
            self.rest = end_of(name).map(|end| rest_of(&self.prefix, &end));
        }
        Ok(children)
    }
}
