//! Changes of users and roles, and the rights that follow from them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorumkv_etcd::messages::{AuthUserAddRequest, Permission};
use quorumkv_protocol::access::{self, ROOT_ROLE, Rights};
use quorumkv_secure::scram::Bcrypt;

use crate::raft::{AuthChange, Caller};
use crate::schema::{Auth, Role, User};

impl Auth {
    /// The user that etcd needs before it enables authentication.
    pub const ROOT_USER: &str = "root";

    /// Whether this user exists, and has the role `root`.
    #[must_use]
    pub fn is_admin(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|user| user.roles.iter().any(|role| role == ROOT_ROLE))
    }

    /// The caller's rights on keys.
    pub(super) fn rights(&self, caller: &Caller) -> Rights {
        match self.users.get(&caller.name).filter(|_| caller.auth_revision >= self.revision.max(1)) {
            _ if !self.is_enabled => Rights::admin(),
            None => Rights::none(),
            Some(user) if self.is_admin(&user.name) => Rights::admin(),
            Some(user) => {
                let roles = user.roles.iter().filter_map(|name| self.roles.get(name));
                let grants = roles.flat_map(|role| &role.permissions).filter_map(Permission::grant).collect();
                Rights::of(&[&access::Role { grants, ..access::Role::new("") }])
            }
        }
    }

    pub(super) fn apply(&mut self, caller: &Caller, change: AuthChange) {
        if (!self.is_enabled || self.is_admin(&caller.name)) && self.change(change).is_some() {
            self.revision = self.revision.saturating_add(1);
        }
    }

    /// `None` if the revision stays as it is.
    fn change(&mut self, change: AuthChange) -> Option<()> {
        let is_protected =
            |user: &str, role: &str| self.is_enabled && user == Self::ROOT_USER && role == ROOT_ROLE;
        match change {
            AuthChange::Enable(_) => {
                self.is_enabled |= self.is_admin(Self::ROOT_USER);
                return None;
            }
            AuthChange::Disable(_) => require(std::mem::take(&mut self.is_enabled))?,
            AuthChange::UserAdd(AuthUserAddRequest { name, password, options, hashed_password }) => {
                require(!name.is_empty() && !self.users.contains_key(&name))?;
                let password = hash(&password, &hashed_password)?;
                self.users.insert(name.clone(), User { name, password, roles: Vec::new(), options });
            }
            AuthChange::UserDelete(request) => {
                require(!is_protected(&request.name, ROOT_ROLE))?;
                self.users.remove(&request.name)?;
            }
            AuthChange::UserChangePassword(request) => {
                self.users.get_mut(&request.name)?.password =
                    hash(&request.password, &request.hashed_password)?;
            }
            AuthChange::UserGrantRole(request) => {
                require(request.role == ROOT_ROLE || self.roles.contains_key(&request.role))?;
                let roles = &mut self.users.get_mut(&request.user)?.roles;
                roles.insert(roles.binary_search(&request.role).err()?, request.role);
            }
            AuthChange::UserRevokeRole(request) => {
                require(!is_protected(&request.name, &request.role))?;
                remove(&mut self.users.get_mut(&request.name)?.roles, |role| *role == request.role)?;
            }
            AuthChange::RoleAdd(request) => {
                require(!request.name.is_empty() && !self.roles.contains_key(&request.name))?;
                self.roles.insert(request.name.clone(), Role { name: request.name, permissions: Vec::new() });
            }
            AuthChange::RoleDelete(request) => {
                require(!is_protected(Self::ROOT_USER, &request.role))?;
                self.roles.remove(&request.role)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|role| *role != request.role));
            }
            AuthChange::RoleGrantPermission(request) => {
                let new = request.perm.filter(|permission| permission.grant().is_some())?;
                grant(&mut self.roles.get_mut(&request.name)?.permissions, new);
            }
            AuthChange::RoleRevokePermission(request) => {
                let permissions = &mut self.roles.get_mut(&request.role)?.permissions;
                remove(permissions, |old| old.key == request.key && old.range_end == request.range_end)?;
            }
        }
        Some(())
    }
}

/// etcd replaces only the first permission that begins at the same key.
fn grant(permissions: &mut Vec<Permission>, new: Permission) {
    match permissions.iter_mut().find(|old| old.key == new.key) {
        Some(old) if old.range_end == new.range_end => *old = new,
        _ => permissions.insert(permissions.partition_point(|old| old.key <= new.key), new),
    }
}

/// etcd 3.4 logs the password, and later versions its hash.
fn hash(password: &str, hashed: &str) -> Option<String> {
    if hashed.is_empty() && !password.is_empty() {
        return Some(Bcrypt::new(password.as_bytes()).expose().to_owned());
    }
    String::from_utf8(STANDARD.decode(hashed).ok()?).ok()
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn remove<T>(items: &mut Vec<T>, is_removed: impl Fn(&T) -> bool) -> Option<()> {
    require(items.extract_if(.., |item| is_removed(item)).count() > 0)
}
