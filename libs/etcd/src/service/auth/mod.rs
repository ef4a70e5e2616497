//! The Auth service, and the checks of all calls (docs/design/etcd-logins.md).
//!
//! | Module | Job |
//! |---|---|
//! | here | logging in, turning logins on and off, and the frame of each change |
//! | `users`, `roles` | the other procedures |
//! | `root` | enabling logins at a node's start |
//! | `needs` | what each request needs |
//! | `gate` | when that is checked |

mod gate;
mod needs;
mod roles;
mod root;
mod users;

use std::sync::Arc;
use std::time::Instant;

use quorumkv_protocol::access::{
    AccessChange, AccessSettings, AccessTable, Actor, Edit, Hidden, ROOT_ROLE, Record, RowKey, is_name,
};
use quorumkv_protocol::command::Command;
use quorumkv_secure::scram::Bcrypt;
use quorumkv_secure::{Event, Login, LoginError, Mode, Secret};
use tokio::sync::oneshot;

pub(crate) use self::needs::Guarded;
use super::Service;
use crate::call::Call;
use crate::login::token::{self, Claims};
use crate::login::{Credential, auth_revision};
use crate::messages::{
    AuthDisableRequest, AuthEnableRequest, AuthResponse, AuthStatusRequest, AuthStatusResponse,
    AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use crate::port::{JwtKeys, TokenScheme};
use crate::status::{Code, Status};

/// The user that etcd needs before it enables authentication.
const ROOT_USER: &str = "root";

/// The mechanism of `Authenticate`, in logs and metrics.
const MECHANISM: &str = "etcd";

const REQUIRED_BY_FLAG: &str = "kvd: this node runs with --login require, which no request turns off: \
    restart the nodes with --login off";

/// etcd's answer to a login at a node that has only a public key.
const VERIFY_ONLY: &str = "auth: token signing attempted with verify-only key";

const NAME_RULE: &str = "kvd: a name has at most 4,096 bytes";

/// The changes that a procedure makes.
#[derive(Default)]
struct Plan {
    edits: Vec<Edit>,
    /// `None` leaves them as they are.
    settings: Option<AccessSettings>,
}

impl Plan {
    /// Replaces a record of this table, or adds it.
    fn put(table: &AccessTable, record: Record) -> Self {
        Self { edits: vec![Edit::put(table.version(&record.key()), record)], settings: None }
    }

    fn remove(table: &AccessTable, key: RowKey) -> Self {
        Self { edits: vec![Edit::remove(table.version(&key), key)], settings: None }
    }

    /// Every change tests the settings, so that none that was allowed before an `AuthEnable` takes effect after it.
    fn into_command(mut self, table: &AccessTable) -> Command {
        let settings = self.settings.unwrap_or_else(|| settings_of(table));
        self.edits.push(Edit::put(table.version(&RowKey::Settings), Record::Settings(settings)));
        Command::Access(AccessChange { edits: self.edits })
    }
}

impl Service {
    pub(crate) async fn auth_status(
        &self,
        call: &Call,
        _: AuthStatusRequest,
    ) -> Result<AuthStatusResponse, Status> {
        let _ = self.catch_up(call).await;
        let enabled = self.accounts.login() == Mode::Require;
        if enabled && call.origin.as_ref().is_some_and(|origin| origin.name().is_none()) {
            return Ok(AuthStatusResponse {
                header: Some(ResponseHeader::default()),
                enabled,
                auth_revision: 0,
            });
        }
        let auth_revision = auth_revision(&*self.accounts.table()?);
        Ok(AuthStatusResponse { header: Some(self.present_header()), enabled, auth_revision })
    }

    pub(crate) async fn authenticate(
        &self,
        call: &Call,
        request: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Status> {
        // A node that is cut off goes by the users that it knows.
        let _ = self.catch_up(call).await;
        let Some(origin) = call.origin.as_ref().filter(|_| self.has_logins()) else {
            // Clients that were given a password continue without one after this error.
            return Err(Status::AUTH_NOT_ENABLED);
        };
        let (security, AuthenticateRequest { name, password }) = (self.accounts.security(), request);
        let (now, file) = (token::now(), security.users());
        let issued = now.max(file.since(&name));
        let credential = Credential::of(&name, security, &file, &*self.accounts.table()?);
        let login = Login { user: &name, address: origin.peer.address(), mechanism: MECHANISM };
        let verifier = credential.as_ref().map(|credential| &credential.verifier);
        security.check_password(login, password.as_bytes(), verifier).await.map_err(failed_login)?;
        let Credential { fingerprint, verifier } = credential.ok_or(Status::AUTH_FAILED)?;
        origin.peer.note_login();
        let key = self.token_key(call.deadline).await?;
        if let Some(hash) = Bcrypt::behind(&verifier).filter(|_| Bcrypt::identifies(&password)) {
            // After a failure, the next login tries again.
            let _ = self.add_verifier(call, &name, hash, password).await;
        }
        let (version, expiry) =
            (self.store.position().index.as_version(), issued + token::LIFETIME.as_secs());
        let token = match &origin.peer.rules.tokens {
            TokenScheme::Jwt(keys) if self.accounts.has_jwt_everywhere() => {
                self.sign_jwt(call, Arc::clone(keys), name, &fingerprint).await?
            }
            _ => Claims { version, expiry, user: name }.sign(&key, &fingerprint),
        };
        Ok(AuthenticateResponse { header: Some(self.present_header()), token })
    }

    /// A token for a user whose password has this fingerprint. The login itself may have changed the table, so the
    /// token has the present revision, if the password is still the same.
    async fn sign_jwt(
        &self,
        call: &Call,
        keys: Arc<JwtKeys>,
        name: String,
        fingerprint: &Secret,
    ) -> Result<String, Status> {
        let (security, table) = (self.accounts.security(), self.accounts.table()?);
        let credential = Credential::of(&name, security, &security.users(), &table);
        if credential.is_none_or(|now| now.fingerprint.expose() != fingerprint.expose()) {
            return Err(Status::AUTH_FAILED);
        }
        let revision = auth_revision(&table);
        match self.compute(call, move || keys.sign(&name, revision, token::now())).await? {
            Some(signed) => signed.map_err(|error| Status::new(Code::Internal, format!("kvd: {error}"))),
            None => Err(Status::new(Code::Unknown, VERIFY_ONLY)),
        }
    }

    /// Computes a stored password or a signature away from the async threads.
    async fn compute<T: Send + 'static>(
        &self,
        call: &Call,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (done, computed) = oneshot::channel();
        self.store.spawn_blocking(Box::new(move || drop(done.send(compute()))), call.deadline).await?;
        computed.await.map_err(|_| Status::STOPPED)
    }

    /// The key of the cluster's tokens. The first login makes it, if `AuthEnable` has not.
    async fn token_key(&self, deadline: Instant) -> Result<Hidden, Status> {
        let mut table = self.accounts.table()?;
        loop {
            let settings = settings_of(&table);
            if let Some(key) = settings.token_key {
                return Ok(key);
            }
            let settings = Some(AccessSettings { token_key: Some(new_key()), ..settings });
            let command = Plan { edits: Vec::new(), settings }.into_command(&table);
            match self.store.execute(command, Actor::Node, deadline).await {
                Ok(_) => {}
                Err(status) if status == Status::AUTH_OLD_REVISION => self.store.barrier(deadline).await?,
                Err(status) => return Err(status),
            }
            table = self.accounts.table()?;
        }
    }

    /// Closes all ports of all nodes to anonymous clients, unless that would only seem to close the data.
    pub(crate) async fn auth_enable(
        &self,
        call: &Call,
        _: AuthEnableRequest,
    ) -> Result<AuthResponse, Status> {
        self.change(call, "auth enable".to_owned(), |table| {
            if is_enabled(table) {
                return Ok(None);
            }
            if let Some(address) = self.accounts.exposed_port() {
                let message = format!(
                    "kvd: authentication would not close the data, because whoever reaches {address} can pose as a \
                     node: make certificates with `kvctl certs init`, and restart the nodes with --secure DIR"
                );
                return Err(Status::new(Code::FailedPrecondition, message));
            }
            let root = table.user(ROOT_USER).ok_or(Status::ROOT_USER_MISSING)?;
            if !root.roles.iter().any(|role| role == ROOT_ROLE) {
                return Err(Status::ROOT_ROLE_MISSING);
            }
            let token_key = Some(settings_of(table).token_key.unwrap_or_else(new_key));
            let settings = Some(AccessSettings { auth_enabled: true, token_key });
            // Writing the user again tests that nobody has removed it meanwhile.
            Ok(Some(Plan { settings, ..Plan::put(table, Record::User(root.clone())) }))
        })
        .await
    }

    /// As in etcd, all tokens end.
    pub(crate) async fn auth_disable(
        &self,
        call: &Call,
        _: AuthDisableRequest,
    ) -> Result<AuthResponse, Status> {
        self.change(call, "auth disable".to_owned(), |table| {
            if self.accounts.security().login() == Mode::Require {
                return Err(Status::new(Code::FailedPrecondition, REQUIRED_BY_FLAG));
            }
            Ok(is_enabled(table)
                .then(|| Plan { edits: Vec::new(), settings: Some(AccessSettings::default()) }))
        })
        .await
    }

    /// The users and roles with all acknowledged changes, if the caller may still make the call.
    async fn current_table(&self, call: &Call) -> Result<Arc<AccessTable>, Status> {
        self.store.barrier(call.deadline).await?;
        let table = self.accounts.table()?;
        self.recheck(call).map(|()| table)
    }

    /// Commits what `plan` makes of the current table, and plans again if another change comes first. `action` is
    /// for the audit log.
    async fn change(
        &self,
        call: &Call,
        action: String,
        plan: impl Fn(&AccessTable) -> Result<Option<Plan>, Status>,
    ) -> Result<AuthResponse, Status> {
        let outcome = loop {
            let table = self.current_table(call).await?;
            let Some(plan) = plan(&table)? else {
                return Ok(AuthResponse { header: Some(self.present_header()) });
            };
            match self.execute(call, plan.into_command(&table)).await {
                Err(status) if status == Status::AUTH_OLD_REVISION => {}
                outcome => break outcome,
            }
        };
        if let Some(origin) = &call.origin {
            self.audit(origin, Event::Change, &action, outcome.is_ok());
        }
        Ok(AuthResponse { header: Some(self.header(outcome?.version)) })
    }
}

fn settings_of(table: &AccessTable) -> AccessSettings {
    table.settings().cloned().unwrap_or_default()
}

/// Whether `AuthEnable` is in force.
fn is_enabled(table: &AccessTable) -> bool {
    table.settings().is_some_and(|settings| settings.auth_enabled)
}

fn new_key() -> Hidden {
    Hidden::new(Secret::generate().expose())
}

/// Checks the name of a new user or role.
fn check_name(name: &str, if_empty: Status) -> Result<(), Status> {
    match name {
        "" => Err(if_empty),
        _ if is_name(name) => Ok(()),
        _ => Err(Status::new(Code::InvalidArgument, NAME_RULE)),
    }
}

fn failed_login(error: LoginError) -> Status {
    match error {
        LoginError::Wrong => Status::AUTH_FAILED,
        LoginError::Throttled => Status::new(Code::ResourceExhausted, format!("kvd: {error}")),
    }
}
