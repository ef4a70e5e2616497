//! The applied users and roles, in memory, so that no check of rights reads the disk.
//!
//! A change is published here before any key of the same or a later entry can be read. So a check that follows a
//! read proves that the read shows nothing that was written after a revocation.

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorumkv_protocol::access::{AccessTable, RowChange};
use quorumkv_protocol::mutation::{Control, Entry};
use tokio::sync::watch;

use crate::State;

/// The table after the last applied entry, or after one that is being applied.
#[derive(Debug)]
pub(crate) struct AppliedAccess {
    table: watch::Sender<Arc<AccessTable>>,
    /// A copy of the table's setting, because every anonymous request reads it.
    is_auth_enabled: AtomicBool,
}

impl AppliedAccess {
    pub(crate) fn new(table: AccessTable) -> Self {
        let access = Self { table: watch::Sender::default(), is_auth_enabled: AtomicBool::new(false) };
        access.replace(table);
        access
    }

    /// Applies the changes in these entries. The caller holds the writer's lock.
    pub(crate) fn apply<E: Borrow<Entry>>(&self, entries: &[E]) {
        let mut changes = entries.iter().flat_map(|entry| changes_of(entry.borrow())).peekable();
        if changes.peek().is_some() {
            let mut table = AccessTable::clone(&self.table.borrow());
            changes.for_each(|change| table.apply(change));
            self.replace(table);
        }
    }

    pub(crate) fn replace(&self, table: AccessTable) {
        let is_auth_enabled = table.settings().is_some_and(|settings| settings.auth_enabled);
        self.table.send_modify(|current| {
            self.is_auth_enabled.store(is_auth_enabled, Ordering::Release);
            *current = Arc::new(table);
        });
    }
}

impl State {
    /// The users and roles. They may be ahead of [`applied`](Self::applied), but never behind it.
    #[must_use]
    pub fn access(&self) -> Arc<AccessTable> {
        Arc::clone(&self.shared.access.table.borrow())
    }

    /// Follows [`access`](Self::access).
    #[must_use]
    pub fn watch_access(&self) -> watch::Receiver<Arc<AccessTable>> {
        self.shared.access.table.subscribe()
    }

    /// Whether logins were made mandatory through etcd's API.
    #[must_use]
    pub fn is_auth_enabled(&self) -> bool {
        self.shared.access.is_auth_enabled.load(Ordering::Acquire)
    }
}

/// The changes of users and roles that an entry makes.
fn changes_of(entry: &Entry) -> impl Iterator<Item = &RowChange> {
    entry.controls().iter().filter_map(|control| match control {
        Control::Access(change) => Some(&**change),
        Control::Settings(_) | Control::PutLease(_) | Control::RemoveLease(_) => None,
    })
}
