//! Changes of users and roles in words, for the audit log. They name no verifier and no key of tokens.

use std::collections::BTreeSet;
use std::fmt;

use super::change::{Action, Edit};
use super::record::{Grant, Hidden, Record, RowKey, Scope};
use super::table::AccessTable;
use crate::ids::Version;

impl Edit {
    /// What it gives and takes. If `table` lacks the row that it replaces, as at a node that lags, this is all that
    /// the row has afterwards.
    #[must_use]
    pub fn describe(&self, table: &AccessTable) -> String {
        let key = self.key();
        let (subject, secret) = match &key {
            RowKey::Settings => ("the settings".to_owned(), "token key"),
            RowKey::Role(name) => (format!("role {name}"), ""),
            RowKey::User(name) => (format!("user {name}"), "password"),
        };
        let Action::Put(new) = &self.action else { return format!("remove {subject}") };
        let (rights, hidden) = parts(new);
        let Some(old) = table.row(&key).filter(|row| row.version == self.expected) else {
            let verb = if self.expected == Version::ZERO { "add" } else { "replace" };
            let all: Vec<_> = hidden.map(|_| format!("a {secret}")).into_iter().chain(rights).collect();
            let all = if all.is_empty() { "no rights".to_owned() } else { all.join(", ") };
            return format!("{verb} {subject} with {all}");
        };
        let (old_rights, old_hidden) = parts(&old.record);
        let revoked = old_rights.difference(&rights).map(|right| format!("revoke {right} from {subject}"));
        let granted = rights.difference(&old_rights).map(|right| format!("grant {right} to {subject}"));
        let verb = if hidden.is_some() { "change" } else { "remove" };
        let changed = (hidden != old_hidden).then(|| format!("{verb} the {secret} of {subject}"));
        let all: Vec<_> = revoked.chain(granted).chain(changed).collect();
        if all.is_empty() { format!("leave {subject} unchanged") } else { all.join(", ") }
    }
}

/// The rights of a record in words, and its secret.
fn parts(record: &Record) -> (BTreeSet<String>, Option<&Hidden>) {
    let flag = |is_set: bool, name: &str| is_set.then(|| name.to_owned());
    match record {
        Record::Settings(settings) => {
            (flag(settings.auth_enabled, "auth enable").into_iter().collect(), settings.token_key.as_ref())
        }
        Record::Role(role) => {
            let grants = role.grants.iter().map(Grant::to_string);
            (grants.chain(flag(role.admin, "admin")).chain(flag(role.operate, "operate")).collect(), None)
        }
        Record::User(user) => {
            (user.roles.iter().map(|role| format!("role {role}")).collect(), user.verifier.as_ref())
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rights = match (self.read, self.write) {
            (true, true) => "read and write",
            (true, false) => "read",
            (false, true) => "write",
            (false, false) => "nothing",
        };
        write!(f, "{rights} on {}", self.scope)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "key '{}'", key.escape_ascii()),
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str("all keys"),
            Self::Prefix(prefix) => write!(f, "prefix '{}'", prefix.escape_ascii()),
            Self::Range { from, to: None } => write!(f, "keys from '{}'", from.escape_ascii()),
            Self::Range { from, to: Some(to) } => {
                write!(f, "range ['{}', '{}')", from.escape_ascii(), to.escape_ascii())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::change::RowChange;
    use crate::users::record::{Role, Row, User};

    #[test]
    fn a_description_names_what_is_given_and_taken() {
        let user = |verifier: &str, role: &str| {
            Record::User(User {
                verifier: Some(Hidden::new(verifier)),
                roles: vec![role.into()],
                ..User::new("web")
            })
        };
        let grants = vec![Grant { scope: Scope::Prefix("a'\n".into()), read: true, write: false }];
        let (mut table, version) = (AccessTable::default(), Version::new(1));
        for record in [user("x", "app"), Record::Role(Role { grants, ..Role::new("app") })] {
            table.apply(&RowChange::Put(Row { version, created: version, record }));
        }
        let admin = Record::Role(Role { admin: true, ..Role::new("app") });
        for (expected, record, words) in [
            (0, Record::Role(Role::new("new")), "add role new with no rights"),
            (1, user("x", "root"), "revoke role app from user web, grant role root to user web"),
            (1, user("y", "app"), "change the password of user web"),
            (1, admin, r"revoke read on prefix 'a\'\n' from role app, grant admin to role app"),
            (2, user("x", "root"), "replace user web with a password, role root"),
        ] {
            assert_eq!(Edit::put(Version::new(expected), record).describe(&table), words);
        }
    }
}
