//! Checks the requests of one principal against its current rights, and audits them.

use std::fmt;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use kvd_state::View;
use parking_lot::{Mutex, MutexGuard};
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{AccessTable, Actor, Denial, Proof, Requires, Right, Rights, Whoami};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::transaction::Transaction;
use quorumkv_protocol::{ErrorCode, LeaseId, Response, Version};
use quorumkv_secure::scram::Hash;
use quorumkv_secure::{Event, Mode, Record};
use tokio::sync::watch;

use super::{Password, Principal, User, users_unknown};
use crate::shared::replies::failure_of;
use crate::shared::{Node, unreadable};

static ADMIN: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::admin()));
static ANONYMOUS: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::anonymous()));
static NODE: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::node()));
static NONE: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::none()));

/// The checks of one connection, call or stream. Clones share the rights.
///
/// A check reads no disk and takes no lock that other connections take, except for the keys of a lease.
#[derive(Clone)]
pub(crate) struct Session {
    shared: Arc<Shared>,
    /// The sources that [`changed`](Self::changed) observes. Its first call creates them.
    seen: Option<Box<Sources>>,
}

struct Shared {
    node: Arc<Node>,
    principal: Principal,
    address: SocketAddr,
    /// Present for a user.
    current: Option<Mutex<CurrentRights>>,
}

/// Everything that a user's rights depend on.
#[derive(Clone)]
struct Sources {
    table: watch::Receiver<Arc<AccessTable>>,
    files: watch::Receiver<u64>,
}

/// A user's rights, as of the last change of their sources.
struct CurrentRights {
    sources: Sources,
    user: User,
    is_admin: bool,
    /// An error is final: a user that is made again needs a new login.
    rights: Result<Arc<Rights>, Denial>,
    /// How often `rights` has changed.
    generation: u64,
}

impl Session {
    pub(crate) fn new(node: &Arc<Node>, principal: Principal, address: SocketAddr) -> Self {
        let current = match &principal {
            Principal::User(user) => Some(Mutex::new(CurrentRights::new(node, user.clone()))),
            Principal::Anonymous | Principal::Node => None,
        };
        Self { shared: Arc::new(Shared { node: Arc::clone(node), principal, address, current }), seen: None }
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.shared.principal
    }

    /// The name of its user.
    pub(crate) fn name(&self) -> Option<&str> {
        self.principal().name()
    }

    /// The one check of a request that this node serves itself. It fails with `not_permitted`, or with
    /// `not_ready` if the answer depends on users that this node cannot know.
    pub(crate) fn permit(&self, request: &impl Requires) -> Result<(), Failure> {
        let leases = self.with_rights(|rights| rights.check(request))?;
        if leases.is_empty() {
            return Ok(());
        }
        self.permit_leases(&leases, &self.shared.node.state().reader())
    }

    /// As [`permit`](Self::permit), and audits a refusal.
    pub(crate) fn check(&self, action: &str, request: &impl Requires) -> Result<(), Failure> {
        self.permit(request).inspect_err(|failure| {
            if failure.code == ErrorCode::NotPermitted {
                self.audit_refusal(action);
            }
        })
    }

    /// As [`permit`](Self::permit), but leaves the keys of leases to a later check on a blocking thread.
    pub(crate) fn permit_without_leases(&self, request: &impl Requires) -> Result<(), Failure> {
        self.with_rights(|rights| rights.check(request)).map(drop)
    }

    /// As [`permit`](Self::permit), with the keys that leases have in a view.
    pub(crate) fn permit_in(&self, view: &View, request: &impl Requires) -> Result<(), Failure> {
        self.permit_leases(&self.with_rights(|rights| rights.check(request))?, view)
    }

    /// Prepares a request that the leader evaluates, and returns its actor. A user's rights are left to the leader:
    /// only it knows the uncommitted revocations, and the result of an earlier attempt.
    pub(crate) fn authorize(&self, request: &impl Requires) -> Result<Actor, Failure> {
        if !self.has_stored_rights() {
            self.permit(request)?;
        }
        Ok(self.actor())
    }

    /// The principal, as the leader judges it.
    pub(crate) fn actor(&self) -> Actor {
        match (self.principal(), self.current_rights()) {
            (Principal::Anonymous, _) => Actor::Anonymous,
            (_, Some(current)) if !current.is_admin => current.user.actor(),
            (Principal::Node | Principal::User(_), _) => Actor::Node,
        }
    }

    /// Whether the principal may see the results of a transaction's gets.
    pub(crate) fn permits_gets(&self, transaction: &Transaction) -> bool {
        self.with_rights(|rights| Ok(rights.permits_gets(transaction))).unwrap_or(false)
    }

    /// The principal's current rights.
    pub(crate) fn rights(&self) -> Result<Arc<Rights>, Failure> {
        if self.has_stored_rights() && !self.shared.node.users.knows_users() {
            return Err(users_unknown());
        }
        self.with_rights(|rights| Ok(Arc::clone(rights)))
    }

    pub(crate) fn whoami(&self) -> Result<Whoami, Failure> {
        let rights = self.rights()?;
        Ok(match self.principal() {
            Principal::Anonymous => Whoami::unnamed(Proof::Anonymous, &rights),
            Principal::Node => Whoami::unnamed(Proof::Node, &rights),
            Principal::User(User { identity, proof, .. }) => {
                self.shared.node.state().access().whoami(&identity.name, *proof, &rights)
            }
        })
    }

    /// Whether its rights can shrink after a check.
    pub(crate) fn needs_recheck(&self) -> bool {
        self.shared.node.users.can_restrict()
            || self.name().is_some()
            || self.shared.node.state().is_auth_enabled()
    }

    /// Whether its rights come from the state, so that a later state may grant more.
    pub(crate) fn has_stored_rights(&self) -> bool {
        self.current_rights().is_some_and(|current| !current.is_admin && current.rights.is_ok())
    }

    /// Whether its login has ended: its user has a new password, or was removed, even if the name exists again.
    pub(crate) fn has_ended(&self) -> bool {
        self.current_rights().is_some_and(|current| current.rights.is_err())
    }

    /// A number that changes whenever its own rights do.
    pub(crate) fn generation(&self) -> u64 {
        match self.principal() {
            Principal::Anonymous => u64::from(self.shared.node.users.login_mode() == Mode::Require),
            Principal::Node | Principal::User(_) => {
                self.current_rights().map_or(0, |current| current.generation)
            }
        }
    }

    /// Waits until any user, role or file may have changed. The first call returns at once, so no change after
    /// [`new`](Self::new) is missed. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        let Some(Sources { table, files }) = self.seen.as_deref_mut() else {
            self.seen = Some(Box::new(Sources::of(&self.shared.node)));
            return;
        };
        tokio::select! {
            Ok(()) = table.changed() => {}
            Ok(()) = files.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Completes when its login has ended. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        if self.name().is_none() {
            return std::future::pending().await;
        }
        while !self.has_ended() {
            self.changed().await;
        }
    }

    /// Audits a refusal. `action` must name no key or value.
    pub(crate) fn audit_refusal(&self, action: &str) {
        self.audit(Event::Refusal, action, false);
    }

    /// Audits a change of users, rights or members.
    pub(crate) fn audit_change(&self, action: &str, succeeded: bool) {
        self.audit(Event::Change, action, succeeded);
    }

    fn audit(&self, event: Event, action: &str, succeeded: bool) {
        let (user, address) = (self.name(), Some(self.shared.address));
        self.shared.node.security.audit(Record { event, user, address, action, succeeded });
    }

    fn with_rights<T>(&self, decide: impl FnOnce(&Arc<Rights>) -> Result<T, Denial>) -> Result<T, Failure> {
        let node = &self.shared.node;
        match (self.principal(), self.current_rights()) {
            (Principal::Anonymous, _) if node.users.login_mode() == Mode::Require => Err(Denial::NoLogin),
            (Principal::Anonymous, _) => decide(&ANONYMOUS),
            (Principal::Node, _) => decide(mutant!(NodeMayReadKeys => &ANONYMOUS, else &NODE)),
            (Principal::User(_), Some(current)) => match &current.rights {
                Ok(rights) if current.is_admin || node.users.knows_users() => decide(rights),
                // What any login may do, such as asking why this node is not ready, needs no state.
                Ok(_) => return decide(&NONE).map_err(|_| users_unknown()),
                Err(denial) => Err(*denial),
            },
            (Principal::User(_), None) => unreachable!("every user has rights"),
        }
        .map_err(not_permitted)
    }

    fn permit_leases(&self, leases: &[(LeaseId, Right)], view: &View) -> Result<(), Failure> {
        for &(lease, right) in leases {
            let (rights, mut is_permitted) = (self.rights()?, true);
            let visited = view.attached(lease, None, &mut |key| {
                is_permitted = mutant!(ListedLeaseUnchecked => true, else rights.permits_key(&key, right));
                if is_permitted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            visited.map_err(|error| match unreadable(&self.shared.node, &error, view.database()) {
                Response::Failed(failure) => failure,
                _ => users_unknown(),
            })?;
            if !is_permitted {
                return Err(not_permitted(Denial::Lease(right, lease)));
            }
        }
        Ok(())
    }

    /// The user's rights, brought up to date.
    fn current_rights(&self) -> Option<MutexGuard<'_, CurrentRights>> {
        let mut current = self.shared.current.as_ref()?.lock();
        if mutant!(RightsKeptFromLogin => false, else current.sources.have_changed()) {
            current.update(&self.shared.node);
        }
        Some(current)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { principal, address, .. } = &*self.shared;
        f.debug_struct("Session")
            .field("principal", principal)
            .field("address", address)
            .finish_non_exhaustive()
    }
}

impl Sources {
    fn of(node: &Node) -> Self {
        let mut files = node.security.reloads();
        files.mark_unchanged();
        Self { table: node.state().watch_access(), files }
    }

    fn have_changed(&self) -> bool {
        self.table.has_changed().unwrap_or(true) || self.files.has_changed().unwrap_or(false)
    }
}

impl CurrentRights {
    fn new(node: &Node, user: User) -> Self {
        let (sources, is_admin) = (Sources::of(node), node.security.is_admin(&user.identity.name));
        let mut current = Self { sources, user, is_admin, rights: Ok(Arc::clone(&NONE)), generation: 0 };
        current.update(node);
        current
    }

    fn update(&mut self, node: &Node) {
        self.sources.files.mark_unchanged();
        let table = Arc::clone(&self.sources.table.borrow_and_update());
        let identity = &mut self.user.identity;
        // A name that had no row at its login belongs to the first row that it gets.
        if mutant!(RemadeUserKeepsLogin => true, else identity.created == Version::ZERO) {
            *identity = table.identity(&identity.name);
        }
        let rights = match &self.rights {
            Err(denial) => Err(*denial),
            Ok(_) if !self.user.is_in_file_as_before(node) => Err(Denial::LoginOutdated),
            Ok(_) if self.is_admin => Ok(Arc::clone(&ADMIN)),
            Ok(_) => table.rights_of_actor(&self.user.actor()).map(|rights| rights.expect("it is a user")),
        };
        self.generation += u64::from(rights != self.rights);
        self.rights = rights;
    }
}

impl User {
    fn actor(&self) -> Actor {
        let stamp = if let Some(Password::Stored(stamp)) = self.password { Some(stamp) } else { None };
        Actor::User { identity: self.identity.clone(), stamp }
    }

    /// Whether `--users` says the same about the password as at the login. That file wins over the state.
    fn is_in_file_as_before(&self, node: &Node) -> bool {
        let (file, name) = (node.security.users(), &self.identity.name);
        match &self.password {
            Some(Password::InFile(verifier)) => file.verifier(name, Hash::Sha256) == Some(verifier),
            Some(Password::Stored(_)) => !file.contains(name),
            None => true,
        }
    }
}

/// The response to a denial.
pub(crate) fn not_permitted(denial: Denial) -> Failure {
    failure_of(ErrorCode::NotPermitted, denial.to_string())
}
