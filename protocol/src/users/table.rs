//! All users and roles in memory, and the rights that follow from them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::actor::Actor;
use super::change::RowChange;
use super::record::{AccessSettings, Grant, ROOT_ROLE, Record, Role, Row, RowKey, Scope, User};
use super::report::{Proof, Whoami};
use super::rights::{Denial, Rights};
use crate::ids::Version;

/// A user who has logged in.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// The name that was proved.
    pub name: Arc<str>,
    /// When the user's row was [created](Row::created). Zero if it had none at the login: the identity then has
    /// the rights of whichever row has its name.
    pub created: Version,
}

/// The rows of a state. A clone shares them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessTable {
    settings: Option<Arc<Row>>,
    roles: BTreeMap<Arc<str>, Arc<Row>>,
    users: BTreeMap<Arc<str>, UserRow>,
}

#[derive(Clone, Debug)]
struct UserRow {
    row: Arc<Row>,
    /// Computed at the first request, and forgotten when one of the user's roles changes.
    rights: OnceLock<Arc<Rights>>,
}

impl AccessTable {
    /// Applies a change. That is idempotent.
    pub fn apply(&mut self, change: &RowChange) {
        let row = match change {
            RowChange::Put(row) => Some(row.clone()),
            RowChange::Remove(_) => None,
        };
        let key = change.key();
        if let RowKey::Role(role) = &key {
            // Looking at the roles only where there is something to forget keeps a large restore fast.
            let is_stale =
                |user: &&mut UserRow| user.rights.get().is_some() && roles_of(&user.row).contains(role);
            self.users.values_mut().filter(is_stale).for_each(|user| _ = user.rights.take());
        }
        self.set(key, row);
    }

    /// All rows, in the order of their keys.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        let users = self.users.values().map(|user| &user.row);
        self.settings.iter().chain(self.roles.values()).chain(users).map(|row| &**row)
    }

    /// The rows that an administrator may read: all, without the token key. With that key, a backup would be a
    /// login.
    #[must_use]
    pub fn exported_rows(&self) -> Vec<Row> {
        let mut rows: Vec<Row> = self.rows().cloned().collect();
        if let Some(Row { record: Record::Settings(settings), .. }) = rows.first_mut() {
            settings.token_key = None;
        }
        rows
    }

    /// The row with this key.
    #[must_use]
    pub fn row(&self, key: &RowKey) -> Option<&Row> {
        match key {
            RowKey::Settings => self.settings.as_deref(),
            RowKey::Role(name) => self.roles.get(name.as_str()).map(|row| &**row),
            RowKey::User(name) => self.users.get(name.as_str()).map(|user| &*user.row),
        }
    }

    /// The version of a row; zero if it is absent.
    #[must_use]
    pub fn version(&self, key: &RowKey) -> Version {
        self.row(key).map_or(Version::ZERO, |row| row.version)
    }

    /// Whether it has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows().next().is_none()
    }

    /// The settings, if they have a row.
    #[must_use]
    pub fn settings(&self) -> Option<&AccessSettings> {
        if let Record::Settings(settings) = &self.settings.as_ref()?.record { Some(settings) } else { None }
    }

    /// The user of this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        as_user(&self.users.get(name)?.row)
    }

    /// The role of this name, if it has a row.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Role> {
        as_role(self.roles.get(name)?)
    }

    /// All users, in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values().filter_map(|user| as_user(&user.row))
    }

    /// All roles that have a row, in the order of their names.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().filter_map(|row| as_role(row))
    }

    /// The identity of a caller who has just proved this name.
    #[must_use]
    pub fn identity(&self, name: &str) -> Identity {
        Identity {
            name: name.into(),
            created: self.users.get(name).map_or(Version::ZERO, |user| user.row.created),
        }
    }

    /// The rights of a user. A name that never had a row has [none](Rights::none).
    ///
    /// # Errors
    /// [`Denial::UserRemoved`].
    pub fn rights(&self, identity: &Identity) -> Result<Arc<Rights>, Denial> {
        let is_pinned = identity.created != Version::ZERO;
        match self.users.get(&identity.name) {
            Some(user) if !is_pinned || user.row.created == identity.created => {
                Ok(Arc::clone(user.rights.get_or_init(|| Arc::new(self.rights_of(roles_of(&user.row))))))
            }
            None if !is_pinned => Ok(Arc::new(Rights::none())),
            Some(_) | None => Err(Denial::UserRemoved),
        }
    }

    /// The rights of an actor; `None` if no row restricts them.
    ///
    /// # Errors
    /// The actor's login has ended, or it needs one.
    pub fn rights_of_actor(&self, actor: &Actor) -> Result<Option<Arc<Rights>>, Denial> {
        match actor {
            Actor::Anonymous if self.settings().is_some_and(|settings| settings.auth_enabled) => {
                Err(Denial::NoLogin)
            }
            Actor::Anonymous | Actor::Node => Ok(None),
            Actor::User { identity, stamp } => {
                let rights = self.rights(identity)?;
                let is_current = stamp.is_none_or(|stamp| stamp.is_current(self, &identity.name));
                if is_current { Ok(Some(rights)) } else { Err(Denial::LoginOutdated) }
            }
        }
    }

    /// Describes a user who has these rights.
    #[must_use]
    pub fn whoami(&self, name: &str, proof: Proof, rights: &Rights) -> Whoami {
        let roles = self.user(name).map(|user| user.roles.clone()).unwrap_or_default();
        let mut whoami = Whoami { name: Some(name.to_owned()), roles, ..Whoami::unnamed(proof, rights) };
        if !rights.is_admin() {
            let mut joined: BTreeMap<&Scope, (bool, bool)> = BTreeMap::new();
            for grant in whoami.roles.iter().filter_map(|role| self.role(role)).flat_map(|role| &role.grants)
            {
                let (read, write) = joined.entry(&grant.scope).or_default();
                (*read, *write) = (*read || grant.read, *write || grant.write);
            }
            let grant = |(scope, (read, write)): (&Scope, _)| Grant { scope: scope.clone(), read, write };
            whoami.grants = joined.into_iter().map(grant).collect();
        }
        whoami
    }

    fn rights_of(&self, roles: &[String]) -> Rights {
        if roles.iter().any(|role| role == ROOT_ROLE) {
            return Rights::admin();
        }
        Rights::of(&roles.iter().filter_map(|role| self.role(role)).collect::<Vec<_>>())
    }

    fn set(&mut self, key: RowKey, row: Option<Row>) {
        match (key, row.map(Arc::new)) {
            (RowKey::Settings, row) => self.settings = row,
            (RowKey::Role(name), Some(row)) => _ = self.roles.insert(name.into(), row),
            (RowKey::Role(name), None) => _ = self.roles.remove(name.as_str()),
            (RowKey::User(name), Some(row)) => {
                self.users.insert(name.into(), UserRow { row, rights: OnceLock::new() });
            }
            (RowKey::User(name), None) => _ = self.users.remove(name.as_str()),
        }
    }
}

impl FromIterator<Row> for AccessTable {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Self {
        let mut table = Self::default();
        for row in rows {
            table.set(row.record.key(), Some(row));
        }
        table
    }
}

impl PartialEq for UserRow {
    fn eq(&self, other: &Self) -> bool {
        self.row == other.row
    }
}

impl Eq for UserRow {}

const fn as_user(row: &Row) -> Option<&User> {
    if let Record::User(user) = &row.record { Some(user) } else { None }
}

const fn as_role(row: &Row) -> Option<&Role> {
    if let Record::Role(role) = &row.record { Some(role) } else { None }
}

fn roles_of(row: &Row) -> &[String] {
    as_user(row).map_or(&[], |user| &user.roles)
}
