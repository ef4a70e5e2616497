//! The interface between the API and a node, in the terms of the native protocol.

mod accounts;
mod client_requests;
mod cluster;
mod events;

use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{LeaseId, LogIndex, Version};

pub use self::accounts::{Accounts, CurrentRights};
pub use self::client_requests::ClientRequests;
pub use self::cluster::{
    Cluster, ClusterMember, EtcdSettings, Fault, MemberChange, NodeStatus, PortTraffic, Snapshot,
};
pub use self::events::{Events, Feed, Skip};
use crate::status::Status;

/// The result of a call that may wait.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, Status>>;

/// The replicated keys and leases, as one node serves them. History is on.
pub trait Store: Send + Sync {
    /// The fields of a response header. They never go back.
    fn position(&self) -> Position;

    /// The revision of the keys at an applied version. It is that version, except during an upgrade from release 0.3.
    fn revision_at(&self, version: Version) -> Version {
        version
    }

    /// Validates a command and executes it exactly once, retrying through changes of the leader. It returns
    /// when this node has applied the command. The gets of a transaction are not executed: read them from
    /// [`View::before`]. The leader judges the actor.
    fn execute(&self, command: Command, actor: Actor, deadline: Instant) -> Pending<'_, CommandResult>;

    /// Renews or lists leases at the leader, retrying as [`execute`](Self::execute) does.
    fn leases(&self, query: LeaseQuery, actor: Actor, deadline: Instant) -> Pending<'_, LeaseAnswer>;

    /// Waits until this node's state includes every write that was acknowledged before this call.
    fn barrier(&self, deadline: Instant) -> Pending<'_, ()>;

    /// One key of this node's state, and the version of that state. It is cheaper than a view.
    ///
    /// # Errors
    /// The state cannot be read.
    fn item(&self, key: &Bytes, projection: Projection) -> Result<(Option<KeyValue>, Version), Status>;

    /// Loads a key, so that [`item`](Self::item) does not wait for the disk. `None` if it is in memory.
    fn prefetch(&self, _key: &Bytes, _projection: Projection, _deadline: Instant) -> Option<Pending<'_, ()>> {
        None
    }

    /// Whether a view is unlikely to wait for the disk, so that a task may read a few keys from it.
    fn fits_cache(&self) -> bool {
        true
    }

    /// The size of the largest response that this node has the memory for.
    fn max_response_bytes(&self) -> usize {
        usize::MAX
    }

    /// This node's state now. Its scans fail after the deadline.
    ///
    /// # Errors
    /// The state cannot be read.
    fn view(&self, deadline: Instant) -> Result<Box<dyn View>, Status>;

    /// Confirms what was read from an earlier view of this [database](View::database).
    ///
    /// # Errors
    /// That state has turned out to be damaged, even if it is repaired by now.
    fn confirm_reads(&self, _database: u64) -> Result<(), Status> {
        Ok(())
    }

    /// Runs a job on one of the node's threads for long reads, unless none is free before the deadline.
    fn spawn_blocking(&self, job: Box<dyn FnOnce() + Send>, deadline: Instant) -> Pending<'_, ()>;

    /// Runs a job that reads a few keys from the disk. It should not have to wait for long reads.
    fn spawn_lookup(&self, job: Box<dyn FnOnce() + Send>, deadline: Instant) -> Pending<'_, ()> {
        self.spawn_blocking(job, deadline)
    }
}

/// A node, and how far it has applied the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The cluster's identity, folded into 64 bits.
    pub cluster: u64,
    /// The node's identity, folded into 64 bits.
    pub member: u64,
    /// The last applied version.
    pub version: Version,
    /// The index of the last applied entry. Users and roles have such numbers as their versions.
    pub index: LogIndex,
    /// The counter of that entry's epoch.
    pub term: u64,
}

/// The keys at one version. Single keys may be read in a task; ranges need [`Store::spawn_blocking`].
pub trait View: Send + Sync {
    /// The version at which keys are read.
    fn version(&self) -> Version;

    /// The number of the state that it reads. A snapshot from another node starts a new one.
    fn database(&self) -> u64 {
        0
    }

    /// The compaction mark.
    fn compacted(&self) -> Version;

    /// The keys at another version, up to the newest that the node had when the first view was taken.
    ///
    /// # Errors
    /// The version is compacted, or in the future.
    fn at(&self, version: Version) -> Result<Box<dyn View>, Status>;

    /// The keys just before a version, which may be the next one. This also works for some seconds after that was
    /// compacted.
    ///
    /// # Errors
    /// The history no longer has it.
    fn before(&self, version: Version) -> Result<Box<dyn View>, Status>;

    /// Visits the keys of a span, which may be empty, until the visitor breaks.
    ///
    /// # Errors
    /// The state cannot be read, the deadline has passed, or the node stops.
    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: &mut dyn FnMut(KeyValue) -> ControlFlow<()>,
    ) -> Result<(), Status>;

    /// The number of keys in a span.
    ///
    /// # Errors
    /// As for [`scan`](Self::scan).
    fn count(&self, span: &Span) -> Result<u64, Status>;

    /// Visits the keys of a lease in order, at the newest version, until the visitor breaks.
    ///
    /// # Errors
    /// The state cannot be read.
    fn attached(&self, lease: LeaseId, visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>)
    -> Result<(), Status>;
}
