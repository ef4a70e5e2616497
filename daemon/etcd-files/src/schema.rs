//! The buckets of etcd's database, and their rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};
use quorumkv_etcd::messages::{KeyValue, Permission, UserAddOptions};

use crate::error::{Defect, damaged};

pub(crate) const KEYS: &str = "key";
pub(crate) const LEASES: &str = "lease";
pub(crate) const ALARMS: &str = "alarm";
pub(crate) const USERS: &str = "authUsers";
pub(crate) const ROLES: &str = "authRoles";
pub(crate) const MEMBERS: &str = "members";
pub(crate) const REMOVED_MEMBERS: &str = "members_removed";
pub(crate) const CLUSTER: &str = "cluster";

pub(crate) const AUTH: &str = "auth";
pub(crate) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(crate) const AUTH_REVISION: &[u8] = b"authRevision";

pub(crate) const META: &str = "meta";
pub(crate) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(crate) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(crate) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The highest revision that is read. It leaves as many again for new writes.
const MAX_REVISION: u64 = 1 << 62;

/// A change of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The key is as given from this revision on.
    Put(KeyValue),
    /// The key is absent from this revision on.
    Delete(Bytes),
}

/// The content of a database besides its keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Metadata {
    /// The oldest revision that can be read; zero if there was no compaction.
    pub compacted: u64,
    /// The leases by their ids.
    pub leases: BTreeMap<i64, Lease>,
    /// The users and roles.
    pub auth: Auth,
    /// The type and the member of each active alarm. A new snapshot has none.
    pub alarms: BTreeSet<(i32, u64)>,
}

/// etcd's users and roles.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Auth {
    /// Whether `auth enable` is in force.
    pub is_enabled: bool,
    /// Counts the changes. A request from before the last one is refused.
    pub revision: u64,
    /// The users by their names.
    pub users: BTreeMap<String, User>,
    /// The roles by their names.
    pub roles: BTreeMap<String, Role>,
}

/// A lease.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Its id.
    #[prost(int64, tag = 1)]
    pub id: i64,
    /// The granted time, in seconds.
    #[prost(int64, tag = 2)]
    pub ttl: i64,
    /// The seconds that were left at its last checkpoint; zero if it has none.
    #[prost(int64, tag = 3)]
    pub remaining_ttl: i64,
}

/// A user.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct User {
    /// Its name.
    #[prost(string, tag = 1)]
    pub name: String,
    /// The bcrypt hash of its password. If it is empty, no password is right.
    #[prost(string, tag = 2)]
    pub password: String,
    /// The names of its roles, sorted.
    #[prost(string, repeated, tag = 3)]
    pub roles: Vec<String>,
    /// Says whether it can have a password.
    #[prost(message, optional, tag = 4)]
    pub options: Option<UserAddOptions>,
}

/// A role.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Role {
    /// Its name.
    #[prost(string, tag = 1)]
    pub name: String,
    /// Its permissions, sorted by their keys.
    #[prost(message, repeated, tag = 2)]
    pub permissions: Vec<Permission>,
}

/// A key of the bucket [`KEYS`].
#[derive(Clone, Copy, Default)]
pub(crate) struct RowKey {
    pub(crate) revision: u64,
    /// The position of the change in its transaction.
    pub(crate) position: u64,
    pub(crate) is_delete: bool,
}

impl User {
    /// The hash against which etcd checks a login, if there is one.
    #[must_use]
    pub fn hash(&self) -> Option<&str> {
        let has_none =
            self.password.is_empty() || self.options.as_ref().is_some_and(|options| options.no_password);
        (!has_none).then_some(&self.password)
    }
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("name", &self.name).field("roles", &self.roles).finish_non_exhaustive()
    }
}

impl RowKey {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut key = Vec::with_capacity(18);
        key.put_u64(self.revision);
        key.push(b'_');
        key.put_u64(self.position);
        key.extend(self.is_delete.then_some(b't'));
        key
    }

    pub(crate) fn decode(mut key: &[u8]) -> Result<Self, Defect> {
        match (key.try_get_u64(), key.try_get_u8(), key.try_get_u64(), key) {
            (Ok(revision @ ..=MAX_REVISION), Ok(b'_'), Ok(position), b"" | b"t") => {
                Ok(Self { revision, position, is_delete: !key.is_empty() })
            }
            _ => Err(damaged("a revision is invalid")),
        }
    }
}
