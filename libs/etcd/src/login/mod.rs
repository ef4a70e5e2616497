//! Identifies the caller (docs/design/etcd-logins.md).
//!
//! | Module | Job |
//! |---|---|
//! | `peer` | the client of a connection |
//! | `user` | a name that a certificate or a token has proved, and its rights now |
//! | `token` | signing and verifying simple tokens |
//! | `recent` | the tokens that this node has verified |

mod peer;
mod recent;
pub(crate) mod token;
mod user;

use std::fmt;
use std::sync::{Arc, OnceLock};

use quorumkv_protocol::access::{Denial, Require, Requires, RowKey};
use tokio::sync::OwnedSemaphorePermit;

pub use self::peer::Peer;
pub(crate) use self::recent::RecentTokens;
use self::token::Presented;
pub(crate) use self::user::{Credential, User, auth_revision};
use crate::status::Status;

/// The callers that a procedure admits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Audience {
    /// All callers, even those without a login where one is required.
    Anyone,
    /// Callers that have logged in, or need no login.
    Clients,
    /// As `Clients`, but a stream without a valid login stays open, and refuses each request.
    Watchers,
    /// As `Clients`, but never for anonymous callers where logins count.
    Managers,
}

/// A copy of a user's request, whose requirements are checked again after the handler has consumed the original.
pub(crate) struct RetainedRequest {
    pub(crate) request: Box<dyn Requires + Send + Sync>,
    /// A user or role that the request only describes. That user, or one with that role, needs no further right.
    pub(crate) subject: Option<RowKey>,
}

/// The source of a call, and the results of its admission.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) peer: Arc<Peer>,
    /// The procedure's gRPC path.
    pub(crate) path: &'static str,
    pub(crate) audience: Audience,
    pub(crate) token: Option<Presented>,
    /// The caller. Not set for an anonymous call.
    pub(crate) user: OnceLock<Arc<User>>,
    /// Why a stream of [`Audience::Watchers`] has no user.
    pub(crate) refusal: OnceLock<Status>,
    /// The request, which is checked again whenever the call reads. Not set for an anonymous call.
    pub(crate) request: OnceLock<Arc<RetainedRequest>>,
    /// Held by a call that runs before any login on its connection.
    pub(crate) login_permit: OnceLock<Arc<OwnedSemaphorePermit>>,
}

impl Requires for RetainedRequest {
    fn requirements(&self, require: &mut Require) -> Result<(), Denial> {
        self.request.requirements(require)
    }
}

/// Omits the request, which may contain a password.
impl fmt::Debug for RetainedRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RetainedRequest").field("subject", &self.subject).finish_non_exhaustive()
    }
}

impl Origin {
    pub(crate) const fn new(
        peer: Arc<Peer>,
        path: &'static str,
        audience: Audience,
        token: Option<Presented>,
    ) -> Self {
        Self {
            peer,
            path,
            audience,
            token,
            user: OnceLock::new(),
            refusal: OnceLock::new(),
            request: OnceLock::new(),
            login_permit: OnceLock::new(),
        }
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.user.get().map(|user| user.name())
    }
}
