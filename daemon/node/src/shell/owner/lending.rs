//! Lends rows to members that [rebuild](crate::apply::Rebuild) their states.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::View;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica::Outgoing;

use super::Owner;
use crate::apply::CHUNK_BYTES;

/// Views are kept for this long after a member's last request, because they keep replaced tables on the disk.
const KEEP_TIME: Duration = Duration::from_secs(10);

/// A damaged member asks several times within this.
const ASKS_WITHIN: Duration = Duration::from_secs(1);

/// The views that other members need. There are none while no member is damaged.
#[derive(Debug, Default)]
pub(in crate::shell) struct Lending {
    /// When each member has last asked, and the view that it reads.
    borrowers: BTreeMap<NodeId, (Instant, Option<View>)>,
    /// The view of the last comparison.
    latest: Option<View>,
}

impl Lending {
    /// The state has reached the index of a comparison.
    pub(super) fn offer(&mut self, view: &View) {
        self.latest = (!self.borrowers.is_empty()).then(|| view.clone());
    }

    /// Whether a member is rebuilding its own state, and so has none to send.
    pub(super) fn is_damaged(&self, member: NodeId) -> bool {
        self.borrowers.get(&member).is_some_and(|(asked, _)| asked.elapsed() < ASKS_WITHIN)
    }

    pub(super) fn expire(&mut self) {
        self.borrowers.retain(|_, (asked, _)| asked.elapsed() < KEEP_TIME);
        self.latest.take_if(|_| self.borrowers.is_empty());
    }

    fn view(&mut self, borrower: NodeId, at: EntryId) -> Option<View> {
        let held = self.borrowers.remove(&borrower).and_then(|(_, view)| view);
        let view = held.iter().chain(&self.latest).find(|view| view.applied() == at).cloned();
        self.borrowers.insert(borrower, (Instant::now(), view.clone()));
        view
    }
}

impl Owner {
    /// Handles [`PeerMessage::Rows`].
    pub(super) fn lend_rows(&mut self, to: NodeId, correlation: u64, at: EntryId, cursor: Option<Bytes>) {
        if !self.links.contains(to) {
            return;
        }
        let view = self.lending.view(to, at).filter(|_| !self.repair.is_wrong());
        let Some(cursor) = cursor else { return };
        let node = Arc::clone(&self.node);
        self.node.tasks.spawn_blocking(move || {
            let is_sound = |view: &View| {
                !node.availability.is_damaged(view.database()) && !matches!(view.is_comparable(), Ok(false))
            };
            let chunk = view.filter(is_sound).and_then(|view| view.readable_chunk(&cursor, CHUNK_BYTES).ok());
            let body = PeerMessage::RowsReply { chunk };
            node.routes.send(Outgoing { to, envelope: PeerEnvelope { correlation, body } });
        });
    }
}
