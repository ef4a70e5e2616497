//! The party on whose behalf a request reaches the leader (docs/design/access.md#where-it-is-checked).

use serde::{Deserialize, Serialize};

use super::record::Hidden;
use super::table::{AccessTable, Identity};

/// The author of a request, as the contacted node has established it. That node may lag, so the leader judges the
/// actor again by the users at the end of its log. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Actor {
    /// A node itself, or a name of its `--admins`. No change of the users affects it.
    Node,
    /// A caller without a login.
    #[default]
    Anonymous,
    /// A user who has logged in.
    User {
        /// The user.
        identity: Identity,
        /// The secrets on which the login rests; `None` if no row holds them, as for a certificate.
        stamp: Option<Stamp>,
    },
}

/// A checksum of the stored secrets against which a login was verified. The login ends when they change. Variants
/// are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stamp {
    /// Of the user's password.
    Password(u32),
    /// Of the user's password and of the key that signs tokens.
    Token(u32),
}

impl Actor {
    /// The user, if the actor is one.
    #[must_use]
    pub const fn identity(&self) -> Option<&Identity> {
        if let Self::User { identity, .. } = self { Some(identity) } else { None }
    }
}

impl From<Identity> for Actor {
    /// A user whose proof does not depend on the table.
    fn from(identity: Identity) -> Self {
        Self::User { identity, stamp: None }
    }
}

impl Stamp {
    /// The stamp of a login by the password that this table has for the user.
    #[must_use]
    pub fn of_password(table: &AccessTable, name: &str) -> Self {
        Self::Password(password_checksum(table, name))
    }

    /// The stamp of a token that was verified against this table.
    #[must_use]
    pub fn of_token(table: &AccessTable, name: &str) -> Self {
        let key =
            table.settings().and_then(|settings| settings.token_key.as_ref()).map_or("", Hidden::expose);
        Self::Token(crc32c::crc32c_append(password_checksum(table, name), key.as_bytes()))
    }

    /// Whether the table still has the secrets of this stamp.
    #[must_use]
    pub fn is_current(self, table: &AccessTable, name: &str) -> bool {
        self == match self {
            Self::Password(_) => Self::of_password(table, name),
            Self::Token(_) => Self::of_token(table, name),
        }
    }
}

/// Each new password has a random salt. Only the last word counts, because a hash from etcd later gets a SCRAM
/// verifier of the same password in front of it.
fn password_checksum(table: &AccessTable, name: &str) -> u32 {
    let stored = table.user(name).and_then(|user| user.verifier.as_ref()).map_or("", Hidden::expose);
    crc32c::crc32c(stored.rsplit_once(' ').map_or(stored, |(_, last)| last).as_bytes())
}
