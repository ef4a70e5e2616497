//! The messages of the mesh. Fields and variants are stable: their order is the wire format.

use quorumkv_keeper::memory;
use quorumkv_protocol::hello::CHARTERS;
use quorumkv_protocol::membership::{Configuration, MAX_MEMBERS};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId};
use serde::{Deserialize, Serialize};

use super::charter::Charters;
use super::directory::Directory;
use super::founding::Application;
use super::generation::{Generation, GenerationId};
use super::moving::Move;
use super::urls::UrlRecords;

/// Identifies one run of a node. It is random, and lives exactly as long as the memory of the node's keeper.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Incarnation(pub(crate) u64);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The first message each way, repeated after every change.
    Announcement(Box<Announcement>),
    Keepalive,
    Keeper(GenerationId, memory::Message),
    /// An announcement with the charters and URLs of its directory. It takes the place of the first from
    /// protocol 6 on.
    Chartered(Box<Announcement>, Charters, UrlRecords),
    /// Like the one before, from a node that has moved from etcd, or is about to.
    Moving(Box<Announcement>, Charters, UrlRecords, Move),
}

impl Message {
    /// The message as a connection of this protocol version carries it.
    pub(crate) fn in_version(self, version: u16) -> Self {
        match self {
            Self::Announcement(own) if version >= CHARTERS => {
                let charters = own.directory.as_ref().map(|it| it.charters.clone()).unwrap_or_default();
                let urls = own.directory.as_ref().map(|it| it.urls.clone()).unwrap_or_default();
                match own.moving {
                    Some(moving) => Self::Moving(own, charters, urls, moving),
                    None => Self::Chartered(own, charters, urls),
                }
            }
            message => message,
        }
    }

    /// The announcement, if it is one.
    pub(crate) fn announcement(&self) -> Option<&Announcement> {
        if let Self::Announcement(peer) | Self::Chartered(peer, ..) | Self::Moving(peer, ..) = self {
            Some(peer)
        } else {
            None
        }
    }
}

/// All that a node tells its peers about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Announcement {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: String,
    /// Set while the node is ready to found a cluster.
    pub(crate) application: Option<Application>,
    /// Set once the node has a cluster.
    pub(crate) directory: Option<Directory>,
    /// Set once its replica runs.
    pub(crate) replica: Option<ReplicaReport>,
    /// The newest ensemble that it has heard of.
    pub(crate) generation: Option<Generation>,
    /// Whether it has waited so long for a leader of that ensemble that it wants another.
    pub(crate) has_given_up: bool,
    /// Earlier releases cannot decode a further field, so messages carry it beside the announcement.
    #[serde(skip)]
    pub(crate) moving: Option<Move>,
}

/// The state of a node's replica. It changes with leaders and members, not with writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    /// The epoch of the last entry in its log.
    pub(crate) last_epoch: Epoch,
    /// The newest configuration in its log.
    pub(crate) configuration: Configuration,
    /// The leader that it hears, or is.
    pub(crate) leader: Option<NodeId>,
}

/// Orders logs as a takeover does, as far as their configurations can differ.
pub(crate) type LogRank = (Epoch, EntryId);

impl ReplicaReport {
    pub(crate) const fn rank(&self) -> LogRank {
        (self.last_epoch, self.configuration.id)
    }
}

impl Announcement {
    pub(crate) const fn new(node: NodeId, incarnation: Incarnation, address: String) -> Self {
        Self {
            node,
            incarnation,
            address,
            application: None,
            directory: None,
            replica: None,
            generation: None,
            has_given_up: false,
            moving: None,
        }
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.directory.as_ref().map(|directory| directory.cluster)
    }

    /// Whether a correct node can have sent it.
    pub(crate) fn is_sound(&self) -> bool {
        let is_sound = |members: &Configuration| *members == Configuration::UNKNOWN || members.is_sound();
        self.directory.as_ref().is_none_or(|it| is_sound(&it.configuration))
            && self.replica.as_ref().is_none_or(|it| is_sound(&it.configuration))
            && self.generation.as_ref().is_none_or(Generation::is_sound)
            && self.application.as_ref().is_none_or(|it| it.addresses.len() <= MAX_MEMBERS)
    }
}
