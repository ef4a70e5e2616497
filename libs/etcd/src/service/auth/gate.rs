//! The checks of a call: authentication before its request is read, authorization of the request, and further
//! authorizations whenever the call reads and while it runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_mutants::mutant;
use quorumkv_protocol::Version;
use quorumkv_protocol::access::{AccessTable, Actor, Requirement, RowKey};
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_secure::{Event, Mode, Record};
use tokio::sync::watch;

use super::needs::Guarded;
use crate::call::Call;
use crate::login::token::Presented;
use crate::login::{Audience, Origin, RetainedRequest, User};
use crate::port::TokenScheme;
use crate::service::Service;
use crate::service::kv::validate;
use crate::status::{Code, Status};
use crate::store::CurrentRights;

/// How long a login or a refusal waits for changes of users that this node may not have applied yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

const MANAGERS_LOG_IN: &str = "kvd: with --login, only an administrator manages users: give the --cert and --key \
    of one (in the folder `admin` of `kvctl certs init`), or a --user who has the role root";

/// Reports changes of the users and roles, in the state or in the file.
pub(in crate::service) struct Changes {
    tables: watch::Receiver<Arc<AccessTable>>,
    files: watch::Receiver<u64>,
}

impl Changes {
    /// Waits for the next change. It is cancel safe.
    pub(in crate::service) async fn next(&mut self) {
        tokio::select! {
            biased;
            Ok(()) = self.tables.changed() => {}
            Ok(()) = self.files.changed() => {}
            else => std::future::pending().await,
        }
    }
}

impl Service {
    /// Whether certificates and tokens count.
    pub(crate) fn has_logins(&self) -> bool {
        self.accounts.login() != Mode::Off
    }

    /// Finds the user of a call, and refuses a caller who may not make it whatever the request is.
    pub(crate) async fn admit(&self, call: &Call) -> Result<(), Status> {
        match &call.origin {
            // Boxed, because it would enlarge the future of every request.
            Some(origin) if origin.token.is_some() || self.has_logins() => {
                Box::pin(self.admit_origin(call, origin)).await
            }
            _ => Ok(()),
        }
    }

    async fn admit_origin(&self, call: &Call, origin: &Origin) -> Result<(), Status> {
        // The token may come from a node that is ahead of this one, and has enabled logins.
        let may_be_ahead = |token: &Presented| match token.parse() {
            Some(token) => token.claims.version > self.store.position().index.as_version(),
            None => matches!(origin.peer.rules.tokens, TokenScheme::Jwt(_)),
        };
        if !self.has_logins() && origin.token.as_ref().is_some_and(may_be_ahead) {
            let _ = self.catch_up(call).await;
        }
        if !self.has_logins() {
            return Ok(());
        }
        if self.accounts.login() == Mode::Require && !origin.peer.has_logged_in() {
            let _ = origin.login_permit.set(Arc::new(origin.peer.take_login_permit()?));
        }
        let user = match &origin.token {
            Some(token) => self.user_of(call, origin, token).await.map(Some),
            None => Ok(origin.peer.certified().cloned()),
        };
        let admitted = match user {
            Ok(Some(user)) => {
                let _ = origin.user.set(user);
                Ok(())
            }
            Ok(None) => self.current_rights(call).map(drop),
            // Clients send their old token with the request for a new one.
            Err(_) if origin.audience == Audience::Anyone => Ok(()),
            Err(status) => Err(status),
        };
        match self.audited(call, admitted) {
            Err(status) if origin.audience == Audience::Watchers && status.asks_for_login() => {
                origin.refusal.get_or_init(|| status);
                Ok(())
            }
            admitted => admitted,
        }
    }

    async fn user_of(
        &self,
        call: &Call,
        origin: &Origin,
        presented: &Presented,
    ) -> Result<Arc<User>, Status> {
        let peer = &origin.peer;
        let accept = |user: &User, is_kept| user.accept(&*self.accounts, origin, is_kept);
        if let Some(user) = peer.remembered(presented) {
            return accept(&user, true).map(|()| user);
        }
        let user = if let Some(user) = self.tokens.get(presented) {
            accept(&user, false).map(|()| user)?
        } else {
            let user = self.claimed_user(call, presented, &peer.rules.tokens).await?;
            accept(&user, false)?;
            self.tokens.add(presented, user)
        };
        peer.remember(&user);
        Ok(user)
    }

    /// The user that a token names, once this node knows as much about the users as the one that issued it.
    async fn claimed_user(
        &self,
        call: &Call,
        presented: &Presented,
        scheme: &TokenScheme,
    ) -> Result<User, Status> {
        let reach = async |version| match version > self.store.position().index.as_version() {
            true => self.catch_up(call).await,
            false => Ok(()),
        };
        if let TokenScheme::Jwt(keys) = scheme
            && let Some(claims) = keys.verify(presented.as_bytes())
        {
            reach(Version::new(claims.revision)).await?;
            return Ok(User::of_jwt(presented.clone(), claims, &*self.accounts.table()?));
        }
        let token = presented.parse().ok_or(Status::INVALID_AUTH_TOKEN)?;
        reach(token.claims.version).await?;
        Ok(User::claimed(presented.clone(), token))
    }

    /// Checks the token of a stream for a further request, as that of a new call.
    pub(in crate::service) fn readmit(&self, call: &Call) -> Result<(), Status> {
        let Some(origin) = call.origin.as_ref().filter(|_| self.has_logins()) else {
            return Ok(());
        };
        origin.user.get().map_or(Ok(()), |user| user.accept(&*self.accounts, origin, true))
    }

    /// Checks the request of an admitted call.
    pub(crate) async fn authorize(&self, call: &Call, request: &impl Guarded) -> Result<(), Status> {
        let Some(origin) = call.origin.as_ref().filter(|origin| origin.user.get().is_some()) else {
            return Ok(());
        };
        origin.request.get_or_init(|| {
            Arc::new(RetainedRequest { request: Box::new(request.clone()), subject: request.subject() })
        });
        let mut permitted = self.permit_request(call);
        if permitted == Err(Status::PERMISSION_DENIED) {
            // As in etcd, an invalid request is reported as such to any user.
            validate::any(request, self.limits.operations)?;
            // The right may have been granted a moment ago, through another node.
            let _ = Box::pin(self.catch_up(call)).await;
            permitted = self.permit_request(call);
        }
        self.audited(call, permitted)
    }

    /// Checks a call again. What it has read before this has nothing that was written after a revocation.
    pub(in crate::service) fn recheck(&self, call: &Call) -> Result<(), Status> {
        mutant!(EtcdCheckedOnlyAtStart => return Ok(()));
        self.audited(call, self.permit_request(call))
    }

    /// Runs a handler that may wait without end, for as long as its caller may make the call.
    pub(crate) async fn supervise<T>(
        &self,
        call: &Call,
        handler: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        // Such a stream holds no watch, and answers each request with its refusal.
        if call.origin.as_ref().is_some_and(|origin| origin.refusal.get().is_some()) {
            return handler.await;
        }
        let revoked = async {
            let mut changes = self.changes();
            loop {
                self.recheck(call)?;
                changes.next().await;
            }
        };
        tokio::select! {
            biased;
            refused = revoked => refused,
            outcome = handler => outcome,
        }
    }

    pub(in crate::service) fn changes(&self) -> Changes {
        Changes { tables: self.accounts.tables(), files: self.accounts.security().reloads() }
    }

    /// The caller's rights now. `None` if nothing that the procedure does is restricted for this caller.
    pub(in crate::service) fn current_rights(&self, call: &Call) -> Result<Option<CurrentRights>, Status> {
        let mode = self.accounts.login();
        let Some(origin) = call.origin.as_ref().filter(|_| mode != Mode::Off) else { return Ok(None) };
        match (origin.user.get(), origin.audience) {
            (_, Audience::Anyone) => Ok(None),
            (Some(user), _) => user.current_rights(&*self.accounts, origin.peer.address()).map(Some),
            (None, _) if let Some(refusal) = origin.refusal.get() => Err(refusal.clone()),
            (None, Audience::Clients | Audience::Watchers) if mode == Mode::Allow => Ok(None),
            // Without `auth enable` there may be no user yet, and etcd's text would be a dead end.
            (None, Audience::Managers) if !super::is_enabled(&*self.accounts.table()?) => {
                Err(Status::new(Code::PermissionDenied, MANAGERS_LOG_IN))
            }
            (None, Audience::Clients | Audience::Watchers | Audience::Managers) => Err(Status::USER_EMPTY),
        }
    }

    /// Checks that the caller meets these requirements now.
    pub(in crate::service) fn permit<'a>(
        &self,
        call: &Call,
        requirements: impl IntoIterator<Item = Requirement<'a>>,
    ) -> Result<(), Status> {
        let Some(CurrentRights { rights, .. }) = self.current_rights(call)? else { return Ok(()) };
        let are_met = requirements.into_iter().all(|requirement| rights.check(&requirement).is_ok());
        if are_met { Ok(()) } else { Err(Status::PERMISSION_DENIED) }
    }

    /// Checks that the caller may make the call now, and its request if it has a retained one.
    fn permit_request(&self, call: &Call) -> Result<(), Status> {
        let Some(CurrentRights { rights, .. }) = self.current_rights(call)? else { return Ok(()) };
        let Some(origin) = &call.origin else { return Ok(()) };
        let Some(request) = origin.request.get() else { return Ok(()) };
        let name = origin.name().unwrap_or_default();
        let is_own = match &request.subject {
            Some(RowKey::User(user)) => user == name,
            Some(RowKey::Role(role)) => {
                self.accounts.table()?.user(name).is_some_and(|own| own.roles.contains(role))
            }
            Some(RowKey::Settings) | None => false,
        };
        if is_own || rights.check(&**request).is_ok() { Ok(()) } else { Err(Status::PERMISSION_DENIED) }
    }

    /// The actor that the leader judges. Leases need no right to any key, so a name without a user, such as the
    /// certificate of a removed one, is refused here.
    pub(in crate::service) async fn actor(&self, call: &Call) -> Result<Actor, Status> {
        let known = || match self.current_rights(call)?.map(|current| current.actor) {
            Some(Actor::User { identity, .. }) if identity.created == Version::ZERO => {
                Err(Status::PERMISSION_DENIED)
            }
            Some(actor) => Ok(actor),
            None if call.origin.is_some() => Ok(Actor::Anonymous),
            None => Ok(Actor::Node),
        };
        match known() {
            Err(status) if status == Status::PERMISSION_DENIED => {
                let _ = Box::pin(self.catch_up(call)).await;
                known()
            }
            actor => actor,
        }
    }

    /// Executes a command as the caller.
    pub(in crate::service) async fn execute(
        &self,
        call: &Call,
        command: Command,
    ) -> Result<CommandResult, Status> {
        let actor = self.audited(call, self.actor(call).await)?;
        self.audited(call, self.store.execute(command, actor, call.deadline).await)
    }

    /// Renews or lists leases as the caller.
    pub(in crate::service) async fn query_leases(
        &self,
        call: &Call,
        query: LeaseQuery,
        deadline: Instant,
    ) -> Result<LeaseAnswer, Status> {
        self.audited(call, self.readmit(call))?;
        let actor = self.audited(call, self.actor(call).await)?;
        self.audited(call, self.store.leases(query, actor, deadline).await)
    }

    /// Waits briefly until this node has all acknowledged changes of users.
    pub(in crate::service) async fn catch_up(&self, call: &Call) -> Result<(), Status> {
        self.store.barrier(call.deadline.min(Instant::now() + CATCH_UP_TIMEOUT)).await
    }

    /// Writes an outcome to the audit log, if it refuses the caller.
    pub(in crate::service) fn audited<T>(
        &self,
        call: &Call,
        outcome: Result<T, Status>,
    ) -> Result<T, Status> {
        if let (Err(status), Some(origin)) = (&outcome, &call.origin)
            && status.is_refusal()
        {
            self.audit(origin, Event::Refusal, origin.path, false);
        }
        outcome
    }

    pub(in crate::service) fn audit(&self, origin: &Origin, event: Event, action: &str, succeeded: bool) {
        let (user, address) = (origin.name(), Some(origin.peer.address()));
        self.accounts.security().audit(Record { event, user, address, action, succeeded });
    }
}
