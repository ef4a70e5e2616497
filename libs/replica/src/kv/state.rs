//! The replica's view of the keys, which the shell stores.

use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{RequestId, Version};

use crate::effects::Record;
use crate::machine::Unreadable;
use crate::requests::RequestStatus;

/// The applied state: every committed entry up to some version, and nothing else.
///
/// It may be ahead of the last [`Input::Applied`](crate::Input::Applied) report, never behind it.
pub trait StateView {
    /// The record of the key.
    ///
    /// # Errors
    /// [`Unreadable`]. An implementation whose storage fails otherwise exits the process.
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable>;

    /// The applied configuration: the newest one applied or installed with a snapshot. Before that, the
    /// cluster's initial configuration, which is the same on all nodes, or [`Configuration::UNKNOWN`] if this
    /// node has not learned it.
    fn configuration(&self) -> Configuration;

    /// The status of a request that was first sent when `since` was committed.
    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus;
}
