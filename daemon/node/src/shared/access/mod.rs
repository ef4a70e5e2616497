//! The senders of requests, and this node's view of users (docs/design/access.md#enforcement-in-kvd).

mod session;

pub(crate) use session::{Session, not_permitted};

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kvd_state::State;
use quorumkv_mutants::mutant;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::access::{AccessTable, Identity, Proof, Stamp};
use quorumkv_protocol::client::Failure;
use quorumkv_replica::Status;
use quorumkv_secure::scram::{Hash, Verifier};
use quorumkv_secure::{Caller, Mode, Security};
use tokio::time::timeout_at;

use super::replies::failure_of;
use super::{Availability, Freshness};
use crate::config::Config;

/// How long a login or a refusal waits for the latest users and roles. It is well below the time for a handshake.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

const USERS_UNKNOWN: &str = "this node does not know the current users and roles, because it is starting, being restored or out of touch: try another node";

/// The sender of a connection's requests.
#[derive(Clone, Debug)]
pub(crate) enum Principal {
    Anonymous,
    /// The holder of a node's certificate. It is never a user.
    Node,
    User(User),
}

/// A name that was proved.
#[derive(Clone, Debug)]
pub(crate) struct User {
    identity: Identity,
    proof: Proof,
    /// The password that proved it, if one did. The login ends with that password.
    password: Option<Password>,
}

/// Identifies the password of a login.
#[derive(Clone, Debug)]
enum Password {
    /// That of the user's row.
    Stored(Stamp),
    /// That of a line in `--users`.
    InFile(Box<Verifier>),
}

/// The verifier of a password, and the principal that a correct password proves.
#[derive(Debug)]
pub(crate) struct Credential {
    pub(crate) verifier: Verifier,
    pub(crate) principal: Principal,
}

/// The users and roles that a node knows, and whether they are current enough to be used.
#[derive(Debug)]
pub(crate) struct Users {
    state: State,
    security: Security,
    availability: Arc<Availability>,
    freshness: Arc<Freshness>,
    /// Whether the node has TLS, logins or etcd's port. One without any keeps serving as it did before users existed.
    follows_auth_enabled: bool,
    /// Whether the state has been up to date since the start. Until then, it may be empty, or lack revocations
    /// that it had applied in memory before a crash.
    has_caught_up: AtomicBool,
    is_restoring: AtomicBool,
}

impl Principal {
    /// A user whose proof the caller has checked.
    pub(crate) const fn user(identity: Identity, proof: Proof) -> Self {
        Self::User(User { identity, proof, password: None })
    }

    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::User(user) => Some(&user.identity.name),
            Self::Anonymous | Self::Node => None,
        }
    }
}

impl Users {
    pub(super) fn new(
        config: &Config,
        state: State,
        availability: Arc<Availability>,
        freshness: Arc<Freshness>,
    ) -> Self {
        let security = config.common.security.clone();
        Self {
            follows_auth_enabled: config.etcd.is_some()
                || security.tls() != Mode::Off
                || security.login() != Mode::Off,
            state,
            security,
            availability,
            freshness,
            has_caught_up: AtomicBool::new(false),
            is_restoring: AtomicBool::new(false),
        }
    }

    /// Follows the replica's status.
    pub(super) fn publish(&self, status: &Status) {
        self.is_restoring.store(status.restoring, Ordering::Relaxed);
        if status.fresh.is_some() && status.applied >= status.committed {
            self.has_caught_up.store(true, Ordering::Release);
        }
    }

    /// `--login`, unless logins were made mandatory through etcd's API.
    pub(crate) fn login_mode(&self) -> Mode {
        if self.state.is_auth_enabled() { Mode::Require } else { self.security.login() }
    }

    /// Whether a password counts. If it does not seem to, another node may have just enabled logins.
    pub(crate) async fn has_logins(&self) -> bool {
        if self.login_mode() == Mode::Off && self.follows_auth_enabled {
            let _ = self.refresh_access().await;
        }
        self.login_mode() != Mode::Off
    }

    /// Whether nodes connect without anything that is a login: without TLS, or by the rules of etcd's peer port.
    pub(crate) fn admits_nodes_without_login(&self) -> bool {
        self.security.policy().is_some()
            || self.security.login() != Mode::Require && self.security.tls() == Mode::Off
    }

    /// Whether a change of the users can take a right from this caller.
    pub(crate) const fn can_restrict(&self) -> bool {
        self.follows_auth_enabled
    }

    /// The applied users and roles. A node that cannot know them fails with `not_ready`, and never has none.
    pub(crate) fn access(&self) -> Result<Arc<AccessTable>, Failure> {
        if self.knows_users() { Ok(self.state.access()) } else { Err(users_unknown()) }
    }

    /// As [`access`](Self::access), with every change that was acknowledged before this call. Only a node that is
    /// cut off from the majority returns its last known table, so that it can still serve local reads.
    pub(crate) async fn refresh_access(&self) -> Result<Arc<AccessTable>, Failure> {
        if self.availability.has_joined() && !self.availability.is_cut_off() {
            let deadline = Instant::now() + REFRESH_TIMEOUT;
            // The owner's queue may be full, so the replica's deadline is not enough.
            match timeout_at(deadline.into(), self.freshness.barrier(deadline)).await {
                Ok(Ok(())) => self.has_caught_up.store(true, Ordering::Release),
                Ok(Err(_)) | Err(_) if self.availability.is_cut_off() => {}
                Ok(Err(_)) | Err(_) => return Err(users_unknown()),
            }
        }
        self.access()
    }

    /// The verifier of a name: that of `--users`, or else that of the state. `None` if it has none.
    ///
    /// The names of `--admins` need no state, so nobody is locked out, and the state cannot give them a password.
    pub(crate) async fn credential(&self, name: &str) -> Result<Option<Credential>, Failure> {
        let file = self.security.users();
        let (in_file, is_from_file) = (file.verifier(name, Hash::Sha256).cloned(), file.contains(name));
        let (table, stored) = if self.security.is_admin(name) {
            (self.state.access(), mutant!(StoredPasswordOfAdmin => true, else false))
        } else {
            (self.refresh_access().await?, true)
        };
        let stored =
            table.user(name).filter(|_| stored && !is_from_file).and_then(|user| user.verifier.as_ref());
        let password = match &in_file {
            Some(verifier) => Password::InFile(Box::new(verifier.clone())),
            None => Password::Stored(Stamp::of_password(&table, name)),
        };
        let verifier = in_file.or_else(|| Verifier::parse(stored?.expose()));
        // Both come from one table, so the old password never proves a user that was made again.
        let user = User { identity: table.identity(name), proof: Proof::Password, password: Some(password) };
        Ok(verifier.map(|verifier| Credential { verifier, principal: Principal::User(user) }))
    }

    /// The principal that the certificate of a connection proves.
    pub(crate) fn principal_of(&self, caller: &Caller) -> Principal {
        match caller.user() {
            _ if caller.is_node() => Principal::Node,
            Some(name) if self.login_mode() != Mode::Off => {
                Principal::user(self.state.access().identity(name), Proof::Certificate)
            }
            _ => Principal::Anonymous,
        }
    }

    /// Whether this node may have missed that logins were made mandatory through etcd's API. An outsider serves
    /// nothing anyway.
    pub(crate) fn may_miss_auth_enabled(&self) -> bool {
        self.follows_auth_enabled && !self.knows_users() && !self.availability.is_outsider()
    }

    fn knows_users(&self) -> bool {
        mutant!(EmptyStateHasNoUsers => return true);
        self.has_caught_up.load(Ordering::Acquire)
            && !self.is_restoring.load(Ordering::Relaxed)
            && !self.availability.is_quarantined()
            && !self.availability.is_outsider()
    }
}

pub(crate) fn users_unknown() -> Failure {
    failure_of(ErrorCode::NotReady, USERS_UNKNOWN)
}
