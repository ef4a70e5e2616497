//! The owner's duties for users and ACLs: it publishes them, and writes the core's lines of the audit log.

use std::sync::Arc;

use quorumkv_secure::{Event, Mode, Record, Security};
use tokio::sync::{oneshot, watch};

use super::Owner;
use crate::core::AuditRecord;
use crate::directory::Published;

/// The owner's side of the [`crate::directory::Directory`].
#[derive(Debug)]
pub(in crate::server) struct Access {
    pub(in crate::server) security: Security,
    pub(in crate::server) published: watch::Sender<Published>,
}

impl Owner {
    /// Starts a read barrier if none has passed since the start or the last restore. A lag of 0 proves nothing: a
    /// new leader may not know yet what is committed.
    pub(super) fn confirm_catalog(&mut self) {
        if self.access.security.login() != Mode::Off && !self.access.published.borrow().is_current {
            self.on_event(super::Event::Barrier { reply: oneshot::channel().0 });
        }
    }

    /// Publishes the users and ACLs if they have changed.
    pub(super) fn publish_catalog(&self, has_passed_barrier: bool) {
        if self.access.security.login() == Mode::Off {
            return;
        }
        let catalog = &self.core.state().catalog;
        self.access.published.send_if_modified(|known| {
            let is_current = self.core.leads()
                || has_passed_barrier
                || (known.is_current && !self.host.replica().status().restoring);
            let is_new = is_current != known.is_current || !Arc::ptr_eq(catalog, &known.catalog);
            if is_new {
                *known = Published { catalog: Arc::clone(catalog), is_current };
            }
            is_new
        });
    }

    pub(super) fn audit(&self, records: &[AuditRecord], unreached: &[i32]) {
        for AuditRecord { user, address, action, is_refusal } in records {
            let event = if *is_refusal { Event::Refusal } else { Event::Change };
            let (user, address) = (user.as_deref(), Some(*address));
            self.access.security.audit(Record { event, user, address, action, succeeded: !is_refusal });
        }
        if !unreached.is_empty() {
            tracing::warn!(
                brokers = ?unreached,
                "brokers have not confirmed a change of users or ACLs, and may serve reads by the old rights"
            );
        }
    }
}
