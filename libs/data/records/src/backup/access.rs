//! The lines of a backup that hold users, roles and their settings.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorumkv_protocol::Limit;
use quorumkv_protocol::access::{
    AccessSettings, Grant, Hidden, ROOT_ROLE, Record, Role, RowKey, Scope, User,
};
use serde::{Deserialize, Serialize};

use crate::text::{from_base64, text_or_base64, to_json};

/// The prefix of each of these lines.
pub(super) const BEGINNING: &[u8] = br#"{"access":"#;

/// JSON takes at most this many bytes for one byte of a row.
const MAX_EXPANSION: u64 = 6;

#[derive(Serialize, Deserialize)]
#[serde(tag = "access", rename_all = "snake_case", deny_unknown_fields)]
enum RecordJson {
    /// The key of etcd's tokens is omitted: whoever has it can log in as any user.
    Settings {
        auth_enabled: bool,
    },
    Role {
        name: String,
        grants: Vec<GrantJson>,
        operate: bool,
        admin: bool,
    },
    User {
        name: String,
        roles: Vec<String>,
        verifier: Option<Hidden>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantJson {
    scope: ScopeKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end_base64: Option<String>,
    read: bool,
    write: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ScopeKind {
    Key,
    Prefix,
    Range,
}

impl GrantJson {
    fn new(&Grant { ref scope, read, write }: &Grant) -> Self {
        let (scope, key, end) = match scope {
            Scope::Key(key) => (ScopeKind::Key, key, None),
            Scope::Prefix(prefix) => (ScopeKind::Prefix, prefix, None),
            Scope::Range { from, to } => (ScopeKind::Range, from, to.as_ref()),
        };
        let (key, key_base64) = text_or_base64(key);
        let (end, end_base64) = end.map_or((None, None), |end| text_or_base64(end));
        Self {
            scope,
            key: key.map(Into::into),
            key_base64,
            end: end.map(Into::into),
            end_base64,
            read,
            write,
        }
    }

    fn grant(self) -> Option<Grant> {
        let bytes = |text: Option<String>, base64: Option<String>| match (text, base64) {
            (text, None) => Some(text.map(Bytes::from)),
            (None, Some(base64)) => from_base64(&base64).ok().map(Some),
            (Some(_), Some(_)) => None,
        };
        let key = bytes(self.key, self.key_base64)??;
        let scope = match (self.scope, bytes(self.end, self.end_base64)?) {
            (ScopeKind::Key, None) => Scope::Key(key),
            (ScopeKind::Prefix, None) => Scope::Prefix(key),
            (ScopeKind::Range, to) => Scope::Range { from: key, to },
            (ScopeKind::Key | ScopeKind::Prefix, Some(_)) => return None,
        };
        Some(Grant { scope, read: self.read, write: self.write })
    }
}

pub(super) fn format(record: &Record) -> String {
    to_json(&match record.clone() {
        Record::Settings(settings) => RecordJson::Settings { auth_enabled: settings.auth_enabled },
        Record::Role(Role { name, grants, operate, admin }) => {
            RecordJson::Role { name, grants: grants.iter().map(GrantJson::new).collect(), operate, admin }
        }
        Record::User(User { name, verifier, roles }) => RecordJson::User { name, roles, verifier },
    })
}

/// The parser's own message is not passed on, because it may quote a verifier.
pub(super) fn parse(line: &[u8]) -> Result<Record, String> {
    let record = || {
        let line =
            Some(line).filter(|line| line.len() as u64 <= MAX_EXPANSION * Limit::AccessBytes.value())?;
        Some(match serde_json::from_slice(line).ok()? {
            RecordJson::Settings { auth_enabled } => {
                Record::Settings(AccessSettings { auth_enabled, token_key: None })
            }
            RecordJson::Role { name, grants, operate, admin } => {
                let grants = grants.into_iter().map(GrantJson::grant).collect::<Option<_>>()?;
                Record::Role(Role { name, grants, operate, admin })
            }
            RecordJson::User { name, roles, verifier } => Record::User(User { name, verifier, roles }),
        })
    };
    record().ok_or_else(|| "the user or role is malformed".to_owned())
}

/// Checks that the records of a backup are a table that a cluster can hold.
#[derive(Default)]
pub(super) struct TableCheck {
    /// The keys so far: at most [`Limit::AccessRows`].
    keys: BTreeSet<RowKey>,
    bytes: usize,
}

impl TableCheck {
    pub(super) fn add(&mut self, record: &Record) -> Result<(), String> {
        let key = record.key();
        if self.keys.last().is_some_and(|last| *last >= key) {
            return Err("the user or role is out of order".to_owned());
        }
        self.bytes += record.size();
        record
            .validate()
            .and(Limit::AccessRows.check(self.keys.len() + 1))
            .and(Limit::AccessBytes.check(self.bytes))
            .map_err(|rejection| rejection.to_string())?;
        // Roles precede users.
        let is_missing =
            |role: &&String| *role != ROOT_ROLE && !self.keys.contains(&RowKey::Role((*role).clone()));
        if let Record::User(user) = record
            && let Some(role) = user.roles.iter().find(is_missing)
        {
            return Err(format!("the user's role {role} is missing"));
        }
        self.keys.insert(key);
        Ok(())
    }
}
