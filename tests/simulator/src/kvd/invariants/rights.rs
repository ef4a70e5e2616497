//! A command is committed only if the committed state before it permits it, and every change of users and
//! roles has the effect of a serial execution (docs/design/access.md).
//!
//! The oracle shares no code with the replica: it tries every key at which a span or a grant can begin or end.

use std::collections::BTreeMap;

use quorumkv_protocol::access::{
    AccessChange, AccessTable, Action, Actor, ROOT_ROLE, Record, Right, Role, Row, RowChange, RowKey, Scope,
};
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::mutation::{Entry, Outcome};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{LeaseUpdate, Path, Step};
use quorumkv_protocol::{LeaseId, Rejection, Version};

/// Users and roles.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Rows(pub(crate) BTreeMap<RowKey, Row>);

impl<'a> FromIterator<&'a Row> for Rows {
    fn from_iter<I: IntoIterator<Item = &'a Row>>(rows: I) -> Self {
        Self(rows.into_iter().map(|row| (row.record.key(), row.clone())).collect())
    }
}

impl Rows {
    /// Whether the actor may execute the command. `keys_of` lists the keys of a lease.
    pub(crate) fn permit(
        &self,
        actor: &Actor,
        command: &Command,
        keys_of: impl Fn(LeaseId) -> Vec<Span>,
    ) -> bool {
        let Some(roles) = self.roles_of(actor) else { return false };
        let may = |right, span: &Span| is_granted(&roles, right, span);
        let may_use = |lease| keys_of(lease).iter().all(|key| may(Right::Write, key));
        let may_take = |step: &Step| match step {
            Step::If { tests, .. } => tests.iter().all(|test| may(Right::Read, &test.span)),
            Step::Get { span, .. } => may(Right::Read, span),
            Step::Delete { span } => may(Right::Write, span),
            Step::Put { key, lease, .. } | Step::Update { key, lease: LeaseUpdate::Set(lease), .. } => {
                may(Right::Write, &Span::Key(key.clone())) && lease.is_none_or(may_use)
            }
            Step::Update { key, .. } => may(Right::Write, &Span::Key(key.clone())),
            _ => true,
        };
        roles.iter().any(|role| role.admin)
            || match command {
                Command::Write(write) => {
                    let (key, compares) =
                        (Span::Key(write.key().clone()), matches!(write, Write::CompareAndSet { .. }));
                    may(Right::Write, &key) && (!compares || may(Right::Read, &key))
                }
                Command::Transaction(transaction) => transaction.steps.iter().all(may_take),
                Command::Grant { .. } => true,
                Command::Revoke { lease } => may_use(*lease),
                Command::SetHistory(_) | Command::Compact { .. } => roles.iter().any(|role| role.operate),
                _ => false,
            }
    }

    /// The roles of an actor; `None` if its login has ended, or if it needs one.
    pub(crate) fn roles_of(&self, actor: &Actor) -> Option<Vec<Role>> {
        let is_closed =
            |row: &Row| matches!(&row.record, Record::Settings(settings) if settings.auth_enabled);
        let (user, stamp) = match actor {
            Actor::Anonymous if self.0.values().any(is_closed) => return None,
            Actor::Anonymous | Actor::Node => {
                return Some(vec![Role { admin: true, ..Role::new(ROOT_ROLE) }]);
            }
            Actor::User { identity, stamp } => (identity, stamp),
        };
        // Only the checksum is that of the replica.
        let table = || self.0.values().cloned().collect::<AccessTable>();
        if stamp.is_some_and(|stamp| !stamp.is_current(&table(), &user.name)) {
            return None;
        }
        let row = self.0.get(&RowKey::User(user.name.to_string()));
        if user.created != Version::ZERO && row.map(|row| row.created) != Some(user.created) {
            return None;
        }
        let Some(Row { record: Record::User(user), .. }) = row else { return Some(Vec::new()) };
        let role = |name: &String| match self.0.get(&RowKey::Role(name.clone())) {
            _ if name == ROOT_ROLE => Role { admin: true, ..Role::new(name) },
            Some(Row { record: Record::Role(role), .. }) => role.clone(),
            _ => panic!("{} has the role {name}, which does not exist", user.name),
        };
        Some(user.roles.iter().map(role).collect())
    }

    /// Executes the change of a committed entry, and compares the results.
    pub(super) fn commit(&mut self, entry: &Entry, change: &AccessChange, logged: Outcome) {
        let mut applied = self.clone();
        for change in entry.access_changes() {
            match change {
                RowChange::Put(row) => applied.0.insert(change.key(), row.clone()),
                RowChange::Remove(key) => applied.0.remove(key),
            };
        }
        let (outcome, rows) = match self.changed(change, entry.id.index.as_version()) {
            Ok(rows) => (Outcome::Executed { path: Path::default(), deleted: 0 }, rows),
            Err(reason) => (Outcome::Rejected(reason), self.clone()),
        };
        assert_eq!(logged, outcome, "the outcome at {} of {change:?}", entry.id);
        assert_eq!(applied, rows, "the users and roles after {change:?} at {}", entry.id);
        *self = rows;
    }

    fn changed(&self, change: &AccessChange, version: Version) -> Result<Self, Rejection> {
        let mut rows = self.0.clone();
        for edit in &change.edits {
            let old = rows.remove(&edit.key());
            if old.as_ref().map_or(Version::ZERO, |row| row.version) != edit.expected {
                return Err(Rejection::AccessChanged);
            }
            if let Action::Put(record) = &edit.action {
                let created = old.map_or(version, |row| row.created);
                rows.insert(edit.key(), Row { version, created, record: record.clone() });
            }
        }
        let keys: Vec<RowKey> = rows.keys().cloned().collect();
        let exists = |role: &String| role == ROOT_ROLE || keys.contains(&RowKey::Role(role.clone()));
        for row in rows.values_mut() {
            let Record::User(user) = &mut row.record else { continue };
            if !user.roles.iter().all(exists) {
                if row.version == version {
                    return Err(Rejection::RoleNotFound);
                }
                user.roles.retain(exists);
                row.version = version;
            }
        }
        Ok(Self(rows))
    }
}

fn is_granted(roles: &[Role], right: Right, span: &Span) -> bool {
    let grants = || roles.iter().flat_map(|role| &role.grants);
    let is_covered = |key: &[u8]| {
        grants().filter(|grant| if right == Right::Read { grant.read } else { grant.write }).any(|grant| {
            match &grant.scope {
                Scope::Key(only) => only == key,
                Scope::Prefix(prefix) => key.starts_with(prefix),
                Scope::Range { from, to } => **from <= *key && to.iter().all(|to| *key < **to),
            }
        })
    };
    let numbered = (b'0'..=b'9').flat_map(|digit| [vec![b'a', digit], vec![b'a', digit, 0]]);
    let bounds = numbered.chain([b"a".to_vec(), b"a:".to_vec()]);
    bounds.filter(|key| span.contains(key)).all(|key| is_covered(&key))
}
