//! Deprecated names of methods and variants, for programs written against earlier releases.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quorumkv_protocol::peer::SnapshotChunk;
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::ensemble::{Bootstrap, Introduction, Servers, TargetMembers};
use crate::core::prepare::PendingChanges;
use crate::core::state::State;
use crate::core::{Forward, Input, Keeper, LeaderReply, Metrics};
use crate::storage::{Directory, Identity, OpenError, SnapshotSource};

#[doc(hidden)]
impl Keeper {
    #[deprecated(note = "use `is_leader`")]
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.is_leader()
    }

    #[deprecated(note = "use `has_leader`")]
    #[must_use]
    pub const fn is_led(&self) -> bool {
        self.has_leader()
    }

    #[deprecated(note = "use `is_standalone`")]
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.is_standalone()
    }

    #[deprecated(note = "use `has_backlog`")]
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.has_backlog()
    }

    #[deprecated(note = "use `metrics`")]
    #[must_use]
    pub const fn measures(&self) -> &Metrics {
        self.metrics()
    }

    #[deprecated(note = "use `open_link`")]
    pub fn open_lane(&mut self, server: NodeId) -> Option<(Epoch, u32)> {
        self.open_link(server)
    }

    /// The result cannot tell observers from voters. The release that had this method refused observers.
    #[deprecated(note = "use `target_members`")]
    #[must_use]
    pub fn wanted(&self) -> Option<TargetMembers> {
        self.target_members()
            .map(|roster| TargetMembers { servers: roster.servers, is_exact: roster.is_exact })
    }
}

// Further variants would break exhaustive matches. Programs build inputs, and for that these suffice.
#[doc(hidden)]
#[allow(non_snake_case, non_upper_case_globals, reason = "they stand in for variants")]
impl Input {
    #[deprecated(note = "use `SteppedDown`")]
    pub const StoodDown: Self = Self::SteppedDown;

    #[deprecated(note = "use `LinkLost`")]
    pub const LaneLost: Self = Self::LinkLost;

    #[deprecated(note = "use `LinkOpened`")]
    #[must_use]
    pub const fn Welcomed(epoch: Epoch, link: u32) -> Self {
        Self::LinkOpened(epoch, link)
    }

    #[deprecated(note = "use `LeaderReplied`")]
    #[must_use]
    pub const fn Told(reply: LeaderReply) -> Self {
        Self::LeaderReplied(reply)
    }

    #[deprecated(note = "use `Forwarded`")]
    #[must_use]
    pub const fn Asked(link: u32, forward: Forward) -> Self {
        Self::Forwarded(link, forward)
    }

    #[deprecated(note = "use `MembershipChanging`")]
    #[must_use]
    pub const fn Rearranging(is_changing: bool) -> Self {
        Self::MembershipChanging(is_changing)
    }
}

#[doc(hidden)]
impl State {
    #[deprecated(note = "use `is_standalone`")]
    #[must_use]
    pub fn is_alone(&self, me: NodeId) -> bool {
        self.is_standalone(me)
    }
}

#[doc(hidden)]
impl PendingChanges {
    #[deprecated(note = "use `prune`")]
    pub fn forget(&mut self, upto_zxid: i64) {
        self.prune(upto_zxid);
    }
}

#[doc(hidden)]
impl Bootstrap {
    #[deprecated(note = "use `on_introduction`")]
    pub fn heard(&mut self, other: Introduction) {
        self.on_introduction(other);
    }

    #[deprecated(note = "use `persisted`")]
    pub fn remembered(&mut self, identity: Identity) {
        self.persisted(identity);
    }
}

#[doc(hidden)]
impl Directory {
    #[deprecated(note = "use `persist_identity`")]
    pub fn remember(&mut self, identity: Identity) -> Result<(), OpenError> {
        self.persist_identity(identity)
    }
}

#[doc(hidden)]
impl SnapshotSource {
    #[deprecated(note = "use `chunk`")]
    pub fn piece(&self, cursor: &Bytes) -> io::Result<SnapshotChunk> {
        self.chunk(cursor)
    }
}

/// Lets `TargetMembers::new` take a server list, which its crate does not know.
#[doc(hidden)]
impl From<&Servers> for BTreeMap<u8, String> {
    fn from(servers: &Servers) -> Self {
        servers.addresses()
    }
}
