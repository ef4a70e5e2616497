//! Users, roles and their settings, as the replicated state holds them.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::hello::ANY_NAMES;
use crate::history::TRANSACTIONS;
use crate::ids::Version;
use crate::range::Span;
use crate::rejection::{Limit, Rejection};

/// The role that always makes its users administrators, as in etcd. It needs no row.
pub const ROOT_ROLE: &str = "root";

/// A login has to fit into what a node reads from a stranger.
const MAX_NAME_LENGTH: usize = 4096;

/// The maximum length of a verifier or a token key, in bytes.
const MAX_HIDDEN_LENGTH: usize = 1024;

// What each part adds to the size of a row besides its bytes. These are at least the sizes in memory, so that
// any table within its limit is also within the budget for decoding one frame.
const ROW_OVERHEAD: usize = 192;
const GRANT_OVERHEAD: usize = 96;
const ROLE_NAME_OVERHEAD: usize = 32;

/// Whether this can name a user or a role: any text of 1 to 4,096 bytes.
#[must_use]
pub fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_LENGTH).contains(&name.len())
}

/// Whether protocol version 5 has this name.
fn is_plain_name(name: &str) -> bool {
    name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte))
}

/// Text that must not appear in logs. This crate does not interpret it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Hidden(String);

/// A user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// Its [name](is_name).
    pub name: String,
    /// The SCRAM verifier of its password; `None` if a certificate or the users file proves the name.
    pub verifier: Option<Hidden>,
    /// The names of its roles. It has the rights of all of them.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub roles: Vec<String>,
}

/// A named set of rights.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Role {
    /// Its [name](is_name).
    pub name: String,
    /// Its rights on keys.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub grants: Vec<Grant>,
    /// Whether it may stop and drain nodes, change the members, and configure and compact the history.
    pub operate: bool,
    /// Whether it may do everything, including reading and changing users and roles.
    pub admin: bool,
}

/// Rights on keys. Neither right includes the other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// The keys.
    pub scope: Scope,
    /// Whether they may be read, tested and watched.
    pub read: bool,
    /// Whether they may be put and deleted.
    pub write: bool,
}

/// The keys of a grant. Variants are stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Scope {
    /// One key.
    Key(Bytes),
    /// The keys that begin with a prefix.
    Prefix(Bytes),
    /// The keys in a half-open interval, as etcd's API grants them.
    Range {
        /// The inclusive start.
        from: Bytes,
        /// The exclusive end; `None` for no end.
        to: Option<Bytes>,
    },
}

/// The settings of etcd's Auth API.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AccessSettings {
    /// Whether `AuthEnable` was called.
    pub auth_enabled: bool,
    /// The key that signs tokens.
    pub token_key: Option<Hidden>,
}

/// The content of a row. Variants are stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The settings.
    Settings(AccessSettings),
    /// A role.
    Role(Role),
    /// A user.
    User(User),
}

/// Identifies a row. Variants are stable: their order is the wire and disk format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum RowKey {
    /// The settings.
    Settings,
    /// The role of this name.
    Role(String),
    /// The user of this name.
    User(String),
}

/// A record with its versions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The index of the entry that wrote it.
    pub version: Version,
    /// The index of the entry that created it. It distinguishes a user from an earlier one of the same name.
    pub created: Version,
    /// The record.
    pub record: Record,
}

impl Hidden {
    /// Hides this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

impl User {
    /// A user without a verifier or roles.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), verifier: None, roles: Vec::new() }
    }
}

impl Role {
    /// A role without rights.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), grants: Vec::new(), operate: false, admin: false }
    }
}

impl Scope {
    /// All keys.
    pub const ALL: Self = Self::Prefix(Bytes::new());

    /// The simplest scope with exactly the keys of a span; `None` if the span is empty.
    #[must_use]
    pub fn of(span: &Span) -> Option<Self> {
        match span {
            Span::Key(key) => Some(Self::Key(key.clone())),
            // No key is empty, so the first one is a zero byte.
            Span::Range { from, to: None } if **from == [0] => Some(Self::ALL),
            Span::Range { from, .. } if *span == Span::prefix(from.clone()) => {
                Some(Self::Prefix(from.clone()))
            }
            Span::Range { .. } if span.is_empty() => None,
            Span::Range { from, to } => Some(Self::Range { from: from.clone(), to: to.clone() }),
        }
    }

    /// Its keys.
    #[must_use]
    pub fn span(&self) -> Span {
        match self {
            Self::Key(key) => Span::Key(key.clone()),
            Self::Prefix(prefix) => Span::prefix(prefix.clone()),
            Self::Range { from, to } => Span::Range { from: from.clone(), to: to.clone() },
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Key(bytes) | Self::Prefix(bytes) => bytes.len(),
            Self::Range { from, to } => from.len() + to.as_ref().map_or(0, Bytes::len),
        }
    }
}

impl Record {
    /// The key of its row.
    #[must_use]
    pub fn key(&self) -> RowKey {
        match self {
            Self::Settings(_) => RowKey::Settings,
            Self::Role(role) => RowKey::Role(role.name.clone()),
            Self::User(user) => RowKey::User(user.name.clone()),
        }
    }

    /// What its row counts towards [`Limit::AccessBytes`].
    #[must_use]
    pub fn size(&self) -> usize {
        let content = match self {
            Self::Settings(settings) => length(settings.token_key.as_ref()),
            Self::Role(Role { name, grants, .. }) => {
                name.len() + grants.iter().map(|grant| GRANT_OVERHEAD + grant.scope.size()).sum::<usize>()
            }
            Self::User(User { name, verifier, roles }) => {
                let roles: usize = roles.iter().map(|role| ROLE_NAME_OVERHEAD + role.len()).sum();
                name.len() + length(verifier.as_ref()) + roles
            }
        };
        ROW_OVERHEAD + content
    }

    /// The protocol version that a node needs to read it. Before [`ANY_NAMES`], a name has at most 64 ASCII letters,
    /// digits and `._-@`, a user 64 roles, and a role 1,024 grants.
    #[must_use]
    pub fn protocol(&self) -> u16 {
        let is_plain = match self {
            Self::Settings(_) => true,
            Self::Role(Role { name, grants, .. }) => is_plain_name(name) && grants.len() <= 1024,
            Self::User(User { name, roles, .. }) => {
                is_plain_name(name) && roles.len() <= 64 && roles.iter().all(|role| is_plain_name(role))
            }
        };
        if is_plain { TRANSACTIONS } else { ANY_NAMES }
    }

    /// Checks everything that does not depend on other rows.
    ///
    /// # Errors
    /// The reason for which every leader would reject it.
    pub fn validate(&self) -> Result<(), Rejection> {
        self.key().validate()?;
        let hidden = match self {
            Self::Settings(settings) => settings.token_key.as_ref(),
            Self::Role(Role { grants, .. }) => {
                Limit::GrantsPerRole.check(grants.len())?;
                grants.iter().try_for_each(|grant| grant.scope.span().validate())?;
                None
            }
            Self::User(User { verifier, roles, .. }) => {
                Limit::RolesPerUser.check(roles.len())?;
                if !roles.iter().all(|role| is_name(role)) {
                    return Err(Rejection::InvalidName);
                }
                if roles.iter().collect::<BTreeSet<_>>().len() < roles.len() {
                    return Err(Rejection::MalformedAccess);
                }
                verifier.as_ref()
            }
        };
        if length(hidden) > MAX_HIDDEN_LENGTH { Err(Rejection::MalformedAccess) } else { Ok(()) }
    }
}

impl RowKey {
    /// Its form in ordered storage: `a` for the settings, `o` and the name for a role, `u` and the name for a user.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Settings => b"a".to_vec(),
            Self::Role(name) => [b"o", name.as_bytes()].concat(),
            Self::User(name) => [b"u", name.as_bytes()].concat(),
        }
    }

    pub(crate) fn validate(&self) -> Result<(), Rejection> {
        match self {
            Self::Role(name) | Self::User(name) if !is_name(name) => Err(Rejection::InvalidName),
            Self::Settings | Self::Role(_) | Self::User(_) => Ok(()),
        }
    }
}

fn length(hidden: Option<&Hidden>) -> usize {
    hidden.map_or(0, |hidden| hidden.0.len())
}
