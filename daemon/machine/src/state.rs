//! The replica's view of the applied state, which the shell stores.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{LeaseId, RequestId, Version, WriteId};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{Record, Unreadable};

use crate::view::KeyView;

/// The applied state: every committed entry up to some index, and nothing else.
///
/// It may be ahead of the last [`Input::Applied`](quorumkv_replica::Input::Applied), never behind it. It may also advance
/// during a [scan](KeyView::scan): the replica takes from it only the keys that no later entry has touched.
///
/// An implementation whose storage fails for a reason other than damage terminates the process.
pub trait StateView: KeyView<Error = Unreadable> {
    /// The record of the key.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable>;

    /// The checksum of the key's value, if the entry `id` wrote it. A state may know that without reading the value.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn checksum(&self, key: &[u8], id: WriteId) -> Result<Option<u32>, Unreadable> {
        Ok(self.get(key)?.filter(|record| record.id == id).map(|record| record.checksum()))
    }

    /// The configuration after the last applied entry; see [`Machine::configuration`](quorumkv_replica::Machine).
    fn configuration(&self) -> Configuration;

    /// The status of a request that was first sent when `since` was committed.
    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus;

    /// The [horizon](quorumkv_replica::requests::Requests::horizon) of the results of requests.
    fn horizon(&self) -> Version;

    /// The version after the last applied entry.
    fn version(&self) -> Version;

    /// The settings. They are read for every write.
    fn settings(&self) -> ClusterSettings;

    /// The users and roles. A leader reads them for a user's first request, and for each change of them.
    fn access(&self) -> Arc<AccessTable>;

    /// The lease, if it exists.
    fn lease(&self, id: LeaseId) -> Option<Lease>;

    /// All leases, in any order. A node reads them once when it becomes leader.
    fn leases(&self) -> Vec<Lease>;

    /// Visits the keys that have this lease, in any order.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn attached(
        &self,
        lease: LeaseId,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), Unreadable>;

    /// Whether [`attached`](Self::attached) would not wait for a disk. The end of a lease waits until then, and the
    /// shell has to read the keys of the [due leases](super::Keyed::due_leases) ahead. A `true` is used at once.
    fn take_read_ahead(&self, _lease: LeaseId) -> bool {
        true
    }

    /// The version of the last change of a key. It differs from the present one only in a cluster that does not
    /// [count its versions](ClusterSettings::counts_versions) yet.
    fn last_change(&self) -> Version {
        self.version()
    }

    /// The lowest compaction mark with which the history would take at most about this many bytes. Any version
    /// up to the present mark means that it already does.
    fn history_start_within(&self, bytes: u64) -> Version;
}
