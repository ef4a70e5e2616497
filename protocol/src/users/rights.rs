//! What a caller may do.

use bytes::Bytes;
use thiserror::Error;

use super::record::Role;
use crate::ids::LeaseId;
use crate::range::Span;

/// A right on keys. Neither includes the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Right {
    /// To read, test and watch them.
    Read,
    /// To put and delete them.
    Write,
}

/// Why a request is not permitted. The message names no key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Denial {
    /// The caller lacks a right on a key that the request names, or on a part of its range.
    #[error(
        "this user may not {} all keys that the request covers: compare them with `kvctl whoami`, or ask an \
         administrator for the right",
        .0.name()
    )]
    Keys(Right),
    /// The caller lacks a right on a key of the lease.
    #[error(
        "lease {lease} has a key that this user may not {right}: use another lease, or ask an administrator for \
         the right",
        lease = .1,
        right = .0.name()
    )]
    Lease(Right, LeaseId),
    /// The caller may not operate the cluster.
    #[error("this request needs the right to operate: ask an administrator for a role that has it")]
    Operate,
    /// The caller is no administrator.
    #[error("only an administrator may read or change users and roles: log in as one that `--admins` names")]
    Admin,
    /// The caller is a node.
    #[error("a node's certificate permits only status and membership requests: use a client's certificate")]
    Node,
    /// The caller has named another user.
    #[error("only a node that forwards a request may name its user: log in as that user")]
    Forwarder,
    /// The user was removed, and perhaps created again, since the login.
    #[error("this user was removed after the login: log in again with current credentials")]
    UserRemoved,
    /// The password or the token of the login is no longer valid.
    #[error("the password or token of this login is no longer valid: log in again with current credentials")]
    LoginOutdated,
    /// The caller is anonymous, and logins are mandatory.
    #[error("this cluster requires a login: give kvctl --secure DIR, or --user and --secret-file")]
    NoLogin,
}

/// The rights of a caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rights {
    read: KeySet,
    write: KeySet,
    rank: Rank,
}

/// The rights that are not about keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rank {
    Node,
    User,
    Operator,
    Admin,
}

/// Intervals of keys, in order. They neither overlap nor touch, so a covered range is within a single one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct KeySet(Vec<Interval>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Interval {
    from: Bytes,
    /// The exclusive end; `None` for no end.
    to: Option<Bytes>,
}

impl Right {
    /// Its name in messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

impl Rights {
    /// Those of an administrator: everything.
    #[must_use]
    pub fn admin() -> Self {
        let all = KeySet::new([Span::ALL]);
        Self { read: all.clone(), write: all, rank: Rank::Admin }
    }

    /// Those of a caller without a login, where none is required: everything but users and roles.
    #[must_use]
    pub fn anonymous() -> Self {
        Self { rank: Rank::Operator, ..Self::admin() }
    }

    /// Those of a node that connects as a client: status and membership.
    #[must_use]
    pub fn node() -> Self {
        Self { rank: Rank::Node, ..Self::none() }
    }

    /// Those of a user without roles.
    #[must_use]
    pub fn none() -> Self {
        Self { read: KeySet::default(), write: KeySet::default(), rank: Rank::User }
    }

    /// Those of a user with these roles.
    #[must_use]
    pub fn of(roles: &[&Role]) -> Self {
        if roles.iter().any(|role| role.admin) {
            return Self::admin();
        }
        let grants = || roles.iter().flat_map(|role| &role.grants);
        Self {
            read: KeySet::new(grants().filter(|grant| grant.read).map(|grant| grant.scope.span())),
            write: KeySet::new(grants().filter(|grant| grant.write).map(|grant| grant.scope.span())),
            rank: if roles.iter().any(|role| role.operate) { Rank::Operator } else { Rank::User },
        }
    }

    /// Whether the caller has a right on every key that can be in the span, present or not.
    #[must_use]
    pub fn permits(&self, span: &Span, right: Right) -> bool {
        match span {
            Span::Key(key) => self.permits_key(key, right),
            Span::Range { .. } if span.is_empty() => true,
            Span::Range { from, to } => self.keys(right).around(from).is_some_and(|granted| {
                granted.to.as_ref().is_none_or(|end| to.as_ref().is_some_and(|to| to <= end))
            }),
        }
    }

    /// As [`permits`](Self::permits), for one key.
    #[must_use]
    pub fn permits_key(&self, key: &[u8], right: Right) -> bool {
        self.keys(right).around(key).is_some()
    }

    /// Whether the caller may do everything.
    #[must_use]
    pub const fn is_admin(&self) -> bool {
        matches!(self.rank, Rank::Admin)
    }

    /// Whether the caller may [operate](Role::operate) the cluster.
    #[must_use]
    pub const fn may_operate(&self) -> bool {
        matches!(self.rank, Rank::Operator | Rank::Admin)
    }

    pub(crate) const fn is_node(&self) -> bool {
        matches!(self.rank, Rank::Node)
    }

    const fn keys(&self, right: Right) -> &KeySet {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        }
    }
}

impl KeySet {
    fn new(spans: impl IntoIterator<Item = Span>) -> Self {
        let interval = |span| match span {
            Span::Key(key) => Interval { to: Some([&key[..], &[0]].concat().into()), from: key },
            Span::Range { from, to } => Interval { from, to },
        };
        let mut intervals: Vec<Interval> =
            spans.into_iter().filter(|span| !span.is_empty()).map(interval).collect();
        intervals.sort_unstable_by(|a, b| a.from.cmp(&b.from));
        intervals.dedup_by(|next, joined| {
            let touches = joined.to.as_ref().is_none_or(|end| next.from <= end);
            if touches {
                joined.to = joined.to.take().zip(next.to.take()).map(|(a, b)| a.max(b));
            }
            touches
        });
        Self(intervals)
    }

    /// The interval that contains the key.
    fn around(&self, key: &[u8]) -> Option<&Interval> {
        let before = self.0[..self.0.partition_point(|interval| *interval.from <= *key)].last()?;
        before.to.as_ref().is_none_or(|end| *key < **end).then_some(before)
    }
}
