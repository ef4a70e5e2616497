//! The procedures for users.

use std::time::{Duration, Instant};

use quorumkv_protocol::access::{AccessTable, Actor, Hidden, ROOT_ROLE, Record, RowKey, User};
use quorumkv_secure::Secret;
use quorumkv_secure::scram::{Bcrypt, Verifier};

use super::{Plan, ROOT_USER, check_name, is_enabled};
use crate::call::Call;
use crate::messages::{
    AuthResponse, AuthRolesResponse, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest,
    AuthUserListResponse, AuthUserRevokeRoleRequest,
};
use crate::service::Service;
use crate::status::{Code, Status};

/// A longer password might not fit into what is read before a login.
const MAX_PASSWORD_BYTES: usize = 1024;

/// The longest delay of a login by a write that it does not need.
const ADD_VERIFIER_TIMEOUT: Duration = Duration::from_secs(1);

const NO_PASSWORD: &str =
    "kvd: the password of root is empty: give one, or add the user with --no-password for a certificate";
const LONG_PASSWORD: &str = "kvd: the password is longer than 1,024 bytes";
const HASHED_PASSWORD: &str = "kvd: hashedPassword must be a bcrypt hash with a cost of at most 16, in Base64, and \
    needs this release on all nodes: give the password itself";
const PASSWORD_ELSEWHERE: &str = "kvd: this name is in the nodes' --admins or --users, so it gets no password here: \
    choose another name, or add it with --no-password";

impl Service {
    pub(crate) async fn user_add(
        &self,
        call: &Call,
        request: AuthUserAddRequest,
    ) -> Result<AuthResponse, Status> {
        let AuthUserAddRequest { name, password, options, hashed_password } = request;
        check_name(&name, Status::USER_EMPTY)?;
        let verifier = match options {
            Some(options) if options.no_password => None,
            _ => self.verifier(call, &name, password, &hashed_password).await?,
        };
        self.change(call, format!("add user {name}"), |table| match table.user(&name) {
            Some(_) => Err(Status::USER_EXISTS),
            None => Ok(Some(put(table, User { verifier: verifier.clone(), ..User::new(name.clone()) }))),
        })
        .await
    }

    pub(crate) async fn user_get(
        &self,
        call: &Call,
        request: AuthUserGetRequest,
    ) -> Result<AuthRolesResponse, Status> {
        let mut roles = existing(&*self.current_table(call).await?, &request.name)?.roles;
        roles.sort();
        Ok(AuthRolesResponse { header: Some(self.present_header()), roles })
    }

    pub(crate) async fn user_list(
        &self,
        call: &Call,
        _: AuthUserListRequest,
    ) -> Result<AuthUserListResponse, Status> {
        let users = self.current_table(call).await?.users().map(|user| user.name.clone()).collect();
        Ok(AuthUserListResponse { header: Some(self.present_header()), users })
    }

    pub(crate) async fn user_delete(
        &self,
        call: &Call,
        AuthUserDeleteRequest { name }: AuthUserDeleteRequest,
    ) -> Result<AuthResponse, Status> {
        self.change(call, format!("remove user {name}"), |table| {
            if is_enabled(table) && name == ROOT_USER {
                return Err(Status::INVALID_AUTH_MANAGEMENT);
            }
            Ok(Some(Plan::remove(table, RowKey::User(existing(table, &name)?.name))))
        })
        .await
    }

    /// Unlike etcd, which reports success and does nothing, it also gives a password to a user who had none.
    pub(crate) async fn user_change_password(
        &self,
        call: &Call,
        request: AuthUserChangePasswordRequest,
    ) -> Result<AuthResponse, Status> {
        let AuthUserChangePasswordRequest { name, password, hashed_password } = request;
        let verifier = self.verifier(call, &name, password, &hashed_password).await?;
        self.change(call, format!("change the password of user {name}"), |table| {
            Ok(Some(put(table, User { verifier: verifier.clone(), ..existing(table, &name)? })))
        })
        .await
    }

    pub(crate) async fn user_grant_role(
        &self,
        call: &Call,
        AuthUserGrantRoleRequest { user, role }: AuthUserGrantRoleRequest,
    ) -> Result<AuthResponse, Status> {
        self.change(call, format!("grant role {role} to user {user}"), |table| {
            let mut user = existing(table, &user)?;
            if role != ROOT_ROLE && table.role(&role).is_none() {
                return Err(Status::ROLE_NOT_FOUND);
            }
            if user.roles.contains(&role) {
                return Ok(None);
            }
            user.roles.push(role.clone());
            user.roles.sort();
            Ok(Some(put(table, user)))
        })
        .await
    }

    pub(crate) async fn user_revoke_role(
        &self,
        call: &Call,
        AuthUserRevokeRoleRequest { name, role }: AuthUserRevokeRoleRequest,
    ) -> Result<AuthResponse, Status> {
        self.change(call, format!("revoke role {role} from user {name}"), |table| {
            if is_enabled(table) && name == ROOT_USER && role == ROOT_ROLE {
                return Err(Status::INVALID_AUTH_MANAGEMENT);
            }
            let mut user = existing(table, &name)?;
            if !user.roles.contains(&role) {
                return Err(Status::ROLE_NOT_GRANTED);
            }
            user.roles.retain(|other| *other != role);
            Ok(Some(put(table, user)))
        })
        .await
    }

    /// The verifier of a new password. Short ones are taken, because etcd's users and their scripts have them.
    ///
    /// An empty one has none, so that nobody logs in with it. For `root` it is refused, since an unset variable in a
    /// script would then lock out the administrator.
    async fn verifier(
        &self,
        call: &Call,
        name: &str,
        password: String,
        hashed: &str,
    ) -> Result<Option<Hidden>, Status> {
        if password.is_empty() && hashed.is_empty() && name != ROOT_USER {
            return Ok(None);
        }
        let security = self.accounts.security();
        let hash = Bcrypt::from_base64(hashed);
        let faults = [
            (!hashed.is_empty() && hash.is_none(), HASHED_PASSWORD),
            (password.is_empty() && hash.is_none(), NO_PASSWORD),
            (password.len() > MAX_PASSWORD_BYTES, LONG_PASSWORD),
            (security.is_admin(name) || security.users().contains(name), PASSWORD_ELSEWHERE),
        ];
        if let Some((_, sentence)) = faults.into_iter().find(|(is_present, _)| *is_present) {
            return Err(Status::new(Code::InvalidArgument, sentence));
        }
        self.compute(call, move || match hash {
            Some(hash) if password.is_empty() => hash.expose().to_owned(),
            // With etcd's kind of hash, the password works in a snapshot too.
            _ if Bcrypt::identifies(&password) => {
                Bcrypt::new(password.as_bytes()).with_verifier(&Secret::new(password))
            }
            _ => Verifier::for_secret(&Secret::new(password)).to_text(),
        })
        .await
        .map(|text| Some(Hidden::new(text)))
    }

    /// Adds a SCRAM verifier to a hash from etcd that the password has just matched, for logins on the native port.
    pub(super) async fn add_verifier(
        &self,
        call: &Call,
        name: &str,
        hash: Bcrypt,
        password: String,
    ) -> Result<(), Status> {
        let checked = Some(Hidden::new(hash.expose()));
        let verifier =
            Some(Hidden::new(self.compute(call, move || hash.with_verifier(&Secret::new(password))).await?));
        let table = self.accounts.table()?;
        let user = existing(&table, name)?;
        if user.verifier == checked {
            let command = put(&table, User { verifier, ..user }).into_command(&table);
            self.store
                .execute(command, Actor::Node, call.deadline.min(Instant::now() + ADD_VERIFIER_TIMEOUT))
                .await?;
        }
        Ok(())
    }
}

fn existing(table: &AccessTable, name: &str) -> Result<User, Status> {
    table.user(name).cloned().ok_or(Status::USER_NOT_FOUND)
}

fn put(table: &AccessTable, user: User) -> Plan {
    Plan::put(table, Record::User(user))
}
