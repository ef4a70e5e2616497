//! Users, roles and rights, and what each request requires (docs/design/access.md).
//!
//! [`Requires`] lists the requirements of a request, and [`Rights::check`] decides all of them. Every `match` in
//! this module names each variant, so a new request or step does not compile before its requirements are stated.

#![deny(clippy::wildcard_enum_match_arm)]

use bytes::Bytes;

use crate::client::Write;
use crate::command::Command;
use crate::ids::LeaseId;
use crate::lease::LeaseQuery;
use crate::range::Span;
use crate::request::Request;
use crate::transaction::{LeaseUpdate, Step, Transaction};
use crate::watch::WatchFilter;

pub use crate::request::{ForwardedRequest, UserRequest};
pub use crate::users::actor::{Actor, Stamp};
pub use crate::users::change::{AccessChange, Action, Edit, RowChange};
pub use crate::users::record::{
    AccessSettings, Grant, Hidden, ROOT_ROLE, Record, Role, Row, RowKey, Scope, User, is_name,
};
pub use crate::users::report::{AccessRows, Proof, SecurityMode, SecurityStatus, Whoami};
pub use crate::users::rights::{Denial, Right, Rights};
pub use crate::users::table::{AccessTable, Identity};

/// One condition for a request to be permitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Requirement<'a> {
    /// Any caller that the node has admitted.
    Login,
    /// Any such caller but a node.
    Client,
    /// A right on one key.
    Key(Right, &'a [u8]),
    /// A right on all keys with a prefix.
    Prefix(Right, &'a Bytes),
    /// A right on all keys of a span.
    Span(Right, &'a Span),
    /// A right on all keys that have this lease now.
    LeaseKeys(Right, LeaseId),
    /// The right to operate, or a node's certificate: nodes join and move on their own.
    Membership,
    /// The right to operate.
    Operate,
    /// An administrator.
    Admin,
    /// A node that forwards its client's request. No rights satisfy it.
    Forwarder,
}

/// Receives the requirements of a request, and ends the visit with the first that is not met.
pub type Require<'a> = dyn FnMut(Requirement<'_>) -> Result<(), Denial> + 'a;

/// A request, or a part of one.
pub trait Requires {
    /// Passes each of its requirements to `require`.
    ///
    /// # Errors
    /// The first error of `require`.
    fn requirements(&self, require: &mut Require) -> Result<(), Denial>;
}

impl Rights {
    /// Decides a request as far as that is possible without a state. Returns the leases on all of whose keys the
    /// caller needs a right as well, each once; none if the caller has that right on every key.
    ///
    /// # Errors
    /// The first requirement that is not met.
    pub fn check(&self, request: &impl Requires) -> Result<Vec<(LeaseId, Right)>, Denial> {
        let mut leases = Vec::new();
        request.requirements(&mut |requirement| {
            let (is_met, denial) = match requirement {
                Requirement::Login => return Ok(()),
                Requirement::Membership => (self.is_node() || self.may_operate(), Denial::Operate),
                Requirement::Forwarder => (false, Denial::Forwarder),
                _ if self.is_node() => (false, Denial::Node),
                Requirement::Client => return Ok(()),
                Requirement::Key(right, key) => (self.permits_key(key, right), Denial::Keys(right)),
                Requirement::Prefix(right, prefix) => {
                    (self.permits(&Span::prefix(prefix.clone()), right), Denial::Keys(right))
                }
                Requirement::Span(right, span) => (self.permits(span, right), Denial::Keys(right)),
                Requirement::LeaseKeys(right, lease) => {
                    if !self.permits(&Span::ALL, right) {
                        leases.push((lease, right));
                    }
                    return Ok(());
                }
                Requirement::Operate => (self.may_operate(), Denial::Operate),
                Requirement::Admin => (self.is_admin(), Denial::Admin),
            };
            if is_met { Ok(()) } else { Err(denial) }
        })?;
        leases.sort_unstable();
        leases.dedup();
        Ok(leases)
    }

    /// Whether the caller may see the results of a transaction's gets. A retry gets its first outcome without a
    /// check of rights, and may carry other gets than the first attempt, so the node that executes them asks this.
    #[must_use]
    pub fn permits_gets(&self, transaction: &Transaction) -> bool {
        let gets = transaction.steps.iter().filter(|step| matches!(step, Step::Get { .. }));
        gets.map(|get| self.check(get)).all(|verdict| verdict.is_ok())
    }
}

impl Requires for Requirement<'_> {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(*self)
    }
}

impl Requires for Request {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        match self {
            Self::Write(request) => request.write.requirements(require),
            Self::Get { key, .. } => require(Requirement::Key(Right::Read, key)),
            Self::Scan { prefix, .. } | Self::ScanSnapshot { prefix, .. } => {
                require(Requirement::Prefix(Right::Read, prefix))
            }
            Self::Status | Self::Members => require(Requirement::Login),
            Self::Change { .. } => require(Requirement::Membership),
            Self::Stop { .. } | Self::Drain { .. } => require(Requirement::Operate),
            Self::ScanKeys { prefix, .. } | Self::Count { prefix, .. } => {
                require(Requirement::Prefix(Right::Read, prefix))
            }
            Self::Export(request) => require(Requirement::Prefix(Right::Read, &request.prefix)),
            Self::Command(request) => request.command.requirements(require),
            Self::Query { transaction, .. } => transaction.requirements(require),
            Self::Range(request) => require(Requirement::Span(Right::Read, &request.span)),
            Self::Lease(query) => query.requirements(require),
            Self::LeaseKeys(request) => require(Requirement::LeaseKeys(Right::Read, request.lease)),
            Self::History(request) => require(Requirement::Key(Right::Read, &request.key)),
            Self::HistoryStatus | Self::CommitTimes(_) | Self::OpenWatchStream => {
                require(Requirement::Client)
            }
            Self::ReadAccess { .. } => require(Requirement::Admin),
            Self::Whoami | Self::Security => require(Requirement::Login),
            Self::As { .. } | Self::Block(_) | Self::Forwarded { .. } => require(Requirement::Forwarder),
        }
    }
}

impl Requires for Command {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        match self {
            Self::Write(write) => write.requirements(require),
            Self::Transaction(transaction) | Self::LargeTransaction { transaction, .. } => {
                transaction.requirements(require)
            }
            Self::Grant { .. } => require(Requirement::Client),
            Self::Revoke { lease } => require(Requirement::LeaseKeys(Right::Write, *lease)),
            Self::SetHistory(_) | Self::Compact { .. } => require(Requirement::Operate),
            Self::Access(_) => require(Requirement::Admin),
        }
    }
}

impl Requires for Write {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => require(Requirement::Key(Right::Write, key)),
            Self::CompareAndSet { key, .. } => {
                require(Requirement::Key(Right::Write, key))?;
                // A mismatch tells the key's version.
                require(Requirement::Key(Right::Read, key))
            }
        }
    }
}

impl Requires for Transaction {
    /// Every step of every branch counts, taken or not. Otherwise a refusal would tell the result of a test.
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(Requirement::Client)?;
        self.steps.iter().try_for_each(|step| step.requirements(require))
    }
}

impl Requires for Step {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        let (key, attached) = match self {
            Self::If { tests, .. } => {
                return tests.iter().try_for_each(|test| require(Requirement::Span(Right::Read, &test.span)));
            }
            Self::Get { span, .. } => return require(Requirement::Span(Right::Read, span)),
            Self::Delete { span } => return require(Requirement::Span(Right::Write, span)),
            Self::RequireVersion { .. } => return require(Requirement::Client),
            Self::Put { key, lease, .. } | Self::Update { key, lease: LeaseUpdate::Set(lease), .. } => {
                (key, *lease)
            }
            Self::Update { key, lease: LeaseUpdate::Keep, .. } => (key, None),
        };
        require(Requirement::Key(Right::Write, key))?;
        // Otherwise a stranger's key on a lease would keep its owner from renewing it.
        attached.map_or(Ok(()), |lease| require(Requirement::LeaseKeys(Right::Write, lease)))
    }
}

impl Requires for LeaseQuery {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(Requirement::Client)?;
        match self {
            Self::Renew { leases } => {
                leases.iter().try_for_each(|&lease| require(Requirement::LeaseKeys(Right::Write, lease)))
            }
            Self::List { .. } => Ok(()),
        }
    }
}

impl Requires for WatchFilter {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        require(Requirement::Client)?;
        self.spans.iter().try_for_each(|span| require(Requirement::Span(Right::Read, span)))
    }
}
