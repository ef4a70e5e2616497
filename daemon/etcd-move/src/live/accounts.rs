//! etcd's users and roles as kvd's. A copy that would lose one of them is refused.

use kvd_etcd_files::Auth;
use kvd_recover::new::CLOSED;
use quorumkv_etcd::messages::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthUserGetRequest, AuthUserListRequest, AuthenticateRequest,
    Permission,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::access::{Hidden, ROOT_ROLE, Record, Role, User};
use quorumkv_protocol::{Limit, Rejection};
use quorumkv_secure::scram::{Bcrypt, Verifier};
use quorumkv_secure::{Secret, Settings};

use super::source::Source;
use super::{EtcdError, item};

const NO_ADMINISTRATOR: &str = "no administrator has a password in the copy: log in with a certificate, or start the nodes \
    with --admins NAME and a --users file that has this name (without TLS, add --login allow)";

/// How many losses an error names.
const NAMED_LOSSES: usize = 10;

/// The users and roles that kvd can hold.
#[derive(Default)]
pub(crate) struct Accounts {
    /// Whether `auth enable` is in force.
    pub(crate) is_enabled: bool,
    pub(super) users: Vec<User>,
    pub(super) roles: Vec<Role>,
    /// The password that etcd has accepted. Its API gives out no others, nor their hashes.
    login: Option<AuthenticateRequest>,
    /// Whether the users have their hashes, so that one without a password had none in etcd.
    has_hashes: bool,
    bytes: usize,
    /// What etcd does not give out, or kvd cannot hold.
    losses: Vec<String>,
}

impl Accounts {
    /// Reads as many as the caller may.
    pub(super) async fn read(source: &mut Source) -> Result<Self, EtcdError> {
        // Before 3.5 there is no AuthStatus, and a client with a certificate is served either way.
        let login = source.access.login.clone();
        let attempt = source.call(login.clone().unwrap_or_default()).await?;
        let is_enabled = attempt.as_ref().err() != Some(&Status::AUTH_NOT_ENABLED);
        let mut accounts = Self { is_enabled, login: login.filter(|_| attempt.is_ok()), ..Self::default() };
        let (names, mut roles) = match source.call(AuthUserListRequest {}).await? {
            Ok(list) => (list.users, source.call(AuthRoleListRequest {}).await??.roles),
            // Other servers of etcd's API have no Auth service.
            Err(status) if status.code == Code::Unimplemented => return Ok(Self::default()),
            Err(status) => {
                accounts.losses.push(format!(
                    "etcd does not list them ({status}), which needs --user or --cert of a user with the role root"
                ));
                (accounts.login.iter().map(|login| login.name.clone()).collect(), Vec::new())
            }
        };
        let mut users = Vec::new();
        for name in names {
            match source.call(AuthUserGetRequest { name: name.clone() }).await? {
                Ok(user) => users.push(User { roles: user.roles, ..User::new(name) }),
                Err(status) => accounts.lose("user", &name, status),
            }
        }
        roles.extend(users.iter().flat_map(|user| user.roles.clone()));
        roles.sort_unstable();
        roles.dedup();
        for name in roles {
            match source.call(AuthRoleGetRequest { role: name.clone() }).await? {
                Ok(role) => accounts.add_role(&name, &role.perm),
                // The role root can be granted without being added.
                Err(status) if status == Status::ROLE_NOT_FOUND => {}
                Err(status) => accounts.lose("role", &name, status),
            }
        }
        for user in users {
            accounts.add_user(user);
        }
        Ok(accounts)
    }

    /// Converts those of etcd's database.
    pub(crate) fn of_file(auth: Auth) -> Self {
        let mut accounts = Self { is_enabled: auth.is_enabled, has_hashes: true, ..Self::default() };
        for role in auth.roles.values() {
            accounts.add_role(&role.name, &role.permissions);
        }
        for user in auth.users.into_values() {
            let hash = user.hash().map(Bcrypt::parse);
            if hash == Some(None) {
                accounts.lose(
                    "the password of user",
                    &user.name,
                    "it has no bcrypt hash with a cost of at most 16",
                );
            }
            let verifier = hash.flatten().map(|hash| Hidden::new(hash.expose()));
            accounts.add_user(User { name: user.name, verifier, roles: user.roles });
        }
        accounts
    }

    /// Fails unless every user, role and right is carried.
    pub(crate) fn check(&self) -> Result<(), EtcdError> {
        let Some(first) = self.losses.get(..self.losses.len().min(NAMED_LOSSES)).filter(|it| !it.is_empty())
        else {
            return Ok(());
        };
        let more = self.losses.len() - first.len();
        let more = if more > 0 { format!("; and {more} more") } else { String::new() };
        Err(EtcdError::UnfitAccounts(first.join("; ") + &more))
    }

    /// The rows of the new cluster.
    pub(crate) fn records(&self, is_closed: bool) -> Vec<Record> {
        let user = |user: &User| {
            let verifier = self.password(user).map(|password| Verifier::for_secret(&Secret::new(password)));
            Record::User(User {
                verifier: verifier
                    .map(|verifier| Hidden::new(verifier.to_text()))
                    .or_else(|| user.verifier.clone()),
                ..user.clone()
            })
        };
        let roles = self.roles.iter().cloned().map(Record::Role);
        is_closed.then_some(CLOSED).into_iter().chain(roles).chain(self.users.iter().map(user)).collect()
    }

    /// Warnings about the users and roles that will not work as in etcd.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let lacking: Vec<_> =
            self.users.iter().filter(|user| self.password(user).is_none()).map(|user| &*user.name).collect();
        if !lacking.is_empty() && !self.has_hashes {
            warnings.push(format!(
                "etcd gives out no passwords, so these users have their roles but no password: {}. Put the passwords \
                 into the nodes' --users file (without TLS, add --login allow), or set them with \
                 `etcdctl user passwd`; certificates need none",
                lacking.join(", ")
            ));
        }
        // The default of --admins is the same with and without --secure.
        let admins = Settings::from_folder(".".as_ref()).admins;
        for User { name, .. } in self.users.iter().filter(|user| admins.contains(&user.name)) {
            warnings.push(format!(
                "in kvd, the user {name} may do everything and has no stored password, unless the nodes start with \
                 another name in --admins, or as `kvd etcd`"
            ));
        }
        let is_usable = |user: &User| {
            (user.verifier.is_some() || self.password(user).is_some())
                && user.roles.iter().any(|role| role == ROOT_ROLE)
        };
        if self.is_enabled && !self.users.iter().any(is_usable) {
            warnings.push(NO_ADMINISTRATOR.to_owned());
        }
        warnings
    }

    fn password(&self, user: &User) -> Option<&str> {
        let login =
            self.login.as_ref().filter(|login| login.name == user.name && !login.password.is_empty())?;
        Some(&login.password)
    }

    fn add_role(&mut self, name: &str, permissions: &[Permission]) {
        // A range without keys, which etcd 3.4 accepts, gives no right.
        let grants = permissions.iter().filter_map(Permission::grant).collect();
        let role = Role { admin: name == ROOT_ROLE, grants, ..Role::new(name) };
        match self.reserve(&Record::Role(role.clone())) {
            Ok(()) => self.roles.push(role),
            Err(reason) => self.lose("role", name, reason),
        }
    }

    /// The roles must have been added, in order.
    fn add_user(&mut self, mut user: User) {
        // Otherwise a later role of the same name would belong to this user.
        user.roles.retain(|name| {
            name == ROOT_ROLE || self.roles.binary_search_by(|role| role.name.cmp(name)).is_ok()
        });
        match self.reserve(&Record::User(user.clone())) {
            Ok(()) => self.users.push(user),
            Err(reason) => self.lose("user", &user.name, reason),
        }
    }

    /// Checks the limits, and leaves space for the settings and one password.
    fn reserve(&mut self, record: &Record) -> Result<(), Rejection> {
        record.validate()?;
        Limit::AccessRows.check(self.users.len() + self.roles.len() + 2)?;
        Limit::AccessBytes.check(self.bytes + record.size() + 4096)?;
        self.bytes += record.size();
        Ok(())
    }

    fn lose(&mut self, kind: &str, name: &str, reason: impl std::fmt::Display) {
        self.losses.push(format!("{kind} {}: {reason}", item::name(name.as_bytes())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_carried_and_what_kvd_cannot_hold_is_refused() {
        let mut accounts = Accounts { is_enabled: true, ..Accounts::default() };
        let range = |key: &'static str, end: &'static str| Permission {
            perm_type: 0,
            key: key.into(),
            range_end: end.into(),
        };
        accounts.add_role("app", &[range("a", "b"), range("z", "a")]);
        accounts.add_role("team/a b", &[]);
        let users = ["admin", "system:node"]
            .map(|name| User { roles: vec!["app".into(), "team/a b".into()], ..User::new(name) });
        users.iter().for_each(|user| accounts.add_user(user.clone()));
        accounts.check().unwrap();
        assert_eq!(accounts.users, users);
        assert_eq!((accounts.roles.len(), accounts.roles[0].grants.len()), (2, 1));
        let warnings = accounts.warnings();
        let expected = ["no password: admin, system:node", "may do everything", "no administrator"];
        assert_eq!(warnings.len(), expected.len());
        assert!(warnings.iter().zip(expected).all(|(warning, text)| warning.contains(text)), "{warnings:?}");

        accounts.add_user(User::new("x".repeat(4097)));
        let error = accounts.check().unwrap_err().to_string();
        assert!(error.contains("user xxx"), "{error}");
    }
}
