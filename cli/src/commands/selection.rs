//! The options with which `get`, `scan` and `count` select a state and a span of keys.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use quorumkv_client::{ReadPoint, Span, Version};

use crate::options::{ConsistencyLevel, bytes_of};

/// The state to read.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct StateArguments {
    /// The read consistency level
    #[arg(long, value_enum, default_value = "quorum", value_name = "HOW")]
    pub(crate) consistency: ConsistencyLevel,
    /// Read the state at this version; needs history
    #[arg(long, alias = "rev", value_name = "VERSION", conflicts_with_all = ["consistency", "since"])]
    pub(crate) at: Option<u64>,
    /// Read the state of one node, as soon as it includes this version
    #[arg(long, value_name = "VERSION", conflicts_with = "consistency")]
    pub(crate) since: Option<u64>,
}

impl StateArguments {
    /// Whether a version is given.
    pub(crate) const fn has_version(self) -> bool {
        self.at.is_some() || self.since.is_some()
    }

    pub(crate) const fn read_point(self) -> ReadPoint {
        match (self.at, self.since, self.consistency) {
            (Some(version), _, _) => ReadPoint::At(Version::new(version)),
            (None, Some(version), _) => ReadPoint::Since(Version::new(version)),
            (None, None, ConsistencyLevel::Quorum) => ReadPoint::Quorum,
            (None, None, ConsistencyLevel::Local) => ReadPoint::Local,
        }
    }
}

/// The keys that have a prefix and lie within bounds.
#[derive(Args, Debug)]
pub(crate) struct SpanArguments {
    /// Key prefix; omit for all keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Only this key and later ones
    #[arg(long, value_name = "KEY")]
    from: Option<OsString>,
    /// Only keys before this one
    #[arg(long, value_name = "KEY")]
    to: Option<OsString>,
}

impl SpanArguments {
    /// Whether a bound is given.
    pub(crate) const fn has_bounds(&self) -> bool {
        self.from.is_some() || self.to.is_some()
    }

    pub(crate) fn prefix(&self) -> Bytes {
        bytes_of(self.prefix.clone())
    }

    pub(crate) fn span(&self) -> Span {
        let from = self.from.clone().map(bytes_of).unwrap_or_default();
        intersection(Span::prefix(self.prefix()), Span::Range { from, to: self.to.clone().map(bytes_of) })
    }
}

/// The keys that are in both spans.
pub(crate) fn intersection(left: Span, right: Span) -> Span {
    let bounds = |span| match span {
        Span::Range { from, to } => (from, to),
        Span::Key(key) => (key.clone(), Some([&key[..], &[0]].concat().into())),
    };
    let ((left_from, left_to), (right_from, right_to)) = (bounds(left), bounds(right));
    Span::Range { from: left_from.max(right_from), to: left_to.into_iter().chain(right_to).min() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_narrow_a_prefix_and_never_widen_it() {
        let within = |from, to| intersection(Span::prefix("b/"), Span::range(from, to));
        assert_eq!(within("a", "c"), Span::prefix("b/"));
        assert_eq!(within("b/1", "b/5"), Span::range("b/1", "b/5"));
        assert!(within("c", "d").is_empty());
        assert_eq!(intersection(Span::ALL, Span::ALL), Span::ALL);
    }
}
