//! The rights of a role: from the command line, added and removed, and for display.

use std::ffi::OsString;

use quorumkv_client::access::{Grant, Role, Scope};
use serde_json::{Value, json};

use super::arguments::RoleRights;
use crate::commands::transfer::quoted;
use crate::exit::{Code, Failure};
use crate::options::{bytes_of, key_of, usage};
use crate::output::{bytes_member, printable};
use crate::warnings::warn;

impl RoleRights {
    /// A role with exactly these rights.
    pub(super) fn into_role(self) -> Result<Role, Failure> {
        let Self { name, read, write, exact, operate, admin } = self;
        let scope = |text: OsString| {
            if exact { key_of(text).map(Scope::Key) } else { Ok(Scope::Prefix(bytes_of(text))) }
        };
        let mut role = Role { operate, admin, ..Role::new(name) };
        for (text, read) in
            read.into_iter().map(|text| (text, true)).chain(write.into_iter().map(|text| (text, false)))
        {
            add_grant(&mut role, &Grant { scope: scope(text)?, read, write: !read });
        }
        Ok(role)
    }
}

/// Refuses a prefix that was meant as a pattern, and warns of one that covers more than it seems to.
pub(super) fn check_prefixes(role: &Role) -> Result<(), Failure> {
    let prefixes = || {
        role.grants.iter().filter_map(|grant| match &grant.scope {
            Scope::Prefix(prefix) => Some(printable(prefix)),
            Scope::Key(_) | Scope::Range { .. } => None,
        })
    };
    for prefix in prefixes() {
        if let Some((before, _)) = prefix.split_once('*') {
            return Err(usage(format!("{prefix} is a pattern, but rights are for prefixes"))
                .advise(format!("{} covers all keys that begin with it", quoted(before))));
        }
    }
    for prefix in prefixes().filter(|prefix| prefix.ends_with(char::is_alphanumeric)) {
        warn(&format!(
            "the prefix {prefix} also covers keys such as {prefix}2; {prefix}/ covers a folder, and --exact one key"
        ));
    }
    Ok(())
}

pub(super) fn has_rights(role: &Role) -> bool {
    role.operate || role.admin || !role.grants.is_empty()
}

/// Adds the rights of `rights` to a role.
pub(super) fn grant(role: &mut Role, rights: &Role) {
    role.operate |= rights.operate;
    role.admin |= rights.admin;
    rights.grants.iter().for_each(|grant| add_grant(role, grant));
}

fn add_grant(role: &mut Role, grant: &Grant) {
    match role.grants.iter_mut().find(|held| held.scope == grant.scope) {
        Some(held) => (held.read, held.write) = (held.read || grant.read, held.write || grant.write),
        None => role.grants.push(grant.clone()),
    }
}

/// Removes the rights of `rights` from a role. It must have each of them: a typo must not look like a revocation.
pub(super) fn revoke(role: &mut Role, rights: &Role) -> Result<(), Failure> {
    let held = flags(role);
    if let Some(missing) = flags(rights).iter().find(|flag| !held.contains(flag)) {
        let name = &role.name;
        return Err(Failure::new(
            Code::NotFound,
            format!("role {name} was not granted {missing}, and nothing was changed"),
        )
        .advise(format!("name a right as `kvctl role show {name}` does")));
    }
    role.operate &= !rights.operate;
    role.admin &= !rights.admin;
    for held in &mut role.grants {
        for grant in rights.grants.iter().filter(|grant| grant.scope == held.scope) {
            held.read &= !grant.read;
            held.write &= !grant.write;
        }
    }
    role.grants.retain(|held| held.read || held.write);
    Ok(())
}

/// The rights that a role still has by a wider grant after they were revoked.
pub(super) fn still_covered(role: &Role, revoked: &Role) -> Vec<String> {
    let remains = |grant: &Grant| {
        let (Scope::Key(start) | Scope::Prefix(start)) = &grant.scope else { return Vec::new() };
        let wider = || {
            role.grants
                .iter()
                .filter(|held| matches!(&held.scope, Scope::Prefix(prefix) if start.starts_with(prefix)))
        };
        let read = grant.read && (role.admin || wider().any(|held| held.read));
        let write = grant.write && (role.admin || wider().any(|held| held.write));
        grant_flags(&Grant { scope: grant.scope.clone(), read, write })
    };
    revoked.grants.iter().flat_map(remains).collect()
}

/// The rights of a role as the flags that grant them.
pub(super) fn flags(role: &Role) -> Vec<String> {
    let others = [(role.operate, "--operate"), (role.admin, "--admin")];
    let others = others.into_iter().filter(|(has, _)| *has).map(|(_, flag)| flag.to_owned());
    role.grants.iter().flat_map(grant_flags).chain(others).collect()
}

fn grant_flags(grant: &Grant) -> Vec<String> {
    let scope = match &grant.scope {
        Scope::Prefix(prefix) => quoted(&printable(prefix)),
        Scope::Key(key) => format!("{} --exact", quoted(&printable(key))),
        // Only etcd's API grants and revokes these.
        Scope::Range { from, to } => {
            format!("[{}, {})", printable(from), to.as_deref().map_or("…".to_owned(), printable))
        }
    };
    let rights = [(grant.read, "--read"), (grant.write, "--write")];
    rights.into_iter().filter(|(has, _)| *has).map(|(_, flag)| format!("{flag} {scope}")).collect()
}

/// Adds the members `grants`, `operate` and `admin` to a JSON object.
pub(super) fn with_rights(mut object: Value, role: &Role) -> Value {
    let grant = |Grant { scope, read, write }: &Grant| {
        let members = match scope {
            Scope::Key(key) => vec![bytes_member("key", key)],
            Scope::Prefix(prefix) => vec![bytes_member("prefix", prefix)],
            Scope::Range { from, to: None } => vec![bytes_member("from", from)],
            Scope::Range { from, to: Some(to) } => vec![bytes_member("from", from), bytes_member("to", to)],
        };
        let mut grant = json!({ "read": read, "write": write });
        members.into_iter().for_each(|(name, text)| grant[name] = text.into());
        grant
    };
    object["grants"] = role.grants.iter().map(grant).collect();
    object["operate"] = role.operate.into();
    object["admin"] = role.admin.into();
    object
}

/// A list for a cell of a table.
pub(super) fn cell(items: &[String], separator: &str) -> String {
    if items.is_empty() { "-".to_owned() } else { printable(items.join(separator).as_bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(read: &[&str], write: &[&str]) -> Role {
        let list = |texts: &[&str]| texts.iter().map(OsString::from).collect();
        let (read, write) = (list(read), list(write));
        RoleRights { name: "r".to_owned(), read, write, exact: false, operate: false, admin: false }
            .into_role()
            .unwrap()
    }

    #[test]
    fn rights_on_one_prefix_are_one_grant_and_are_revoked_separately() {
        let mut held = role(&["a/", "b/"], &["a/"]);
        assert_eq!(held.grants.len(), 2);
        grant(&mut held, &role(&[""], &["b/"]));
        assert_eq!(flags(&held), ["--read a/", "--write a/", "--read b/", "--write b/", "--read ''"]);
        let revoked = role(&["a/"], &["a/", "b/"]);
        revoke(&mut held, &revoked).unwrap();
        assert_eq!(flags(&held), ["--read b/", "--read ''"]);
        assert_eq!(still_covered(&held, &revoked), ["--read a/"]);
    }

    #[test]
    fn a_right_that_was_not_granted_in_that_form_cannot_be_revoked() {
        let mut held = role(&["a/"], &[]);
        for rights in [role(&["a"], &[]), role(&["a/b/"], &[]), role(&["a/"], &["a/"])] {
            assert_eq!(revoke(&mut held, &rights).unwrap_err().code(), Some(Code::NotFound));
            assert_eq!(flags(&held), ["--read a/"]);
        }
    }
}
