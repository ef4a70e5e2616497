//! kvd's users and roles as etcd's. A closed cluster stays closed, even if no password can be kept.

use kvd_etcd_files::{Auth, Role, User};
use quorumkv_etcd::messages::{Permission, UserAddOptions};
use quorumkv_protocol::access::{AccessTable, ROOT_ROLE};
use quorumkv_secure::scram::Bcrypt;

const NO_ADMINISTRATOR: &str = "the snapshot requires a login, and no administrator has a password in it: to administer \
    it, use a client certificate with an administrator's name, or with the name root if there is none";

/// Also returns warnings about the logins that will not work.
pub(super) fn convert(table: &AccessTable, requires_login: bool) -> (Auth, Vec<String>) {
    let mut auth = Auth {
        is_enabled: requires_login || table.settings().is_some_and(|settings| settings.auth_enabled),
        revision: table.rows().map(|row| row.version.get()).max().unwrap_or(1),
        ..Auth::default()
    };
    for role in table.roles() {
        let mut permissions: Vec<_> = role.grants.iter().filter_map(Permission::of).collect();
        permissions.sort_by(|one, other| one.key.cmp(&other.key));
        auth.roles.insert(role.name.clone(), Role { name: role.name.clone(), permissions });
    }
    let (mut lacking, mut warnings) = (Vec::new(), Vec::new());
    for user in table.users() {
        let hash = user.verifier.as_ref().map(|stored| Bcrypt::within(stored.expose()));
        lacking.extend((hash == Some(None)).then_some(&*user.name));
        let mut roles = user.roles.clone();
        if roles.iter().any(|name| table.role(name).is_some_and(|role| role.admin)) {
            roles.push(ROOT_ROLE.to_owned());
        }
        roles.sort();
        roles.dedup();
        let options = Some(UserAddOptions { no_password: hash.is_none() });
        let password = hash.flatten().map(|hash| hash.expose().to_owned()).unwrap_or_default();
        auth.users.insert(user.name.clone(), User { name: user.name.clone(), password, roles, options });
    }
    if !lacking.is_empty() {
        warnings.push(format!(
            "these users have no password in the snapshot, because etcd cannot check theirs: {}. To keep the \
             passwords, set them with `etcdctl user passwd`",
            lacking.join(", ")
        ));
    }
    let admins = Vec::from_iter(auth.users.values().filter(|user| auth.is_admin(&user.name)));
    if auth.is_enabled && admins.iter().all(|user| user.hash().is_none()) {
        warnings.push(NO_ADMINISTRATOR.to_owned());
        // The administrators are only in the nodes' --admins, which etcd lacks.
        if admins.is_empty() {
            let root = User {
                name: Auth::ROOT_USER.to_owned(),
                roles: vec![ROOT_ROLE.to_owned()],
                ..User::default()
            };
            auth.users.entry(root.name.clone()).or_insert(root);
        }
    }
    (auth, warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_only_its_flags_close_stays_closed() {
        let (auth, warnings) = convert(&AccessTable::default(), true);
        assert!(auth.is_enabled && auth.is_admin("root") && auth.users["root"].hash().is_none());
        assert_eq!(warnings, [NO_ADMINISTRATOR]);
    }
}
