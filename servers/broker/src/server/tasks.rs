//! The broker's side of snapshot transfers, and the core's requests to the leader.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_links::snapshots::{Snapshots, Unavailable};
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, NodeId};

use crate::core::log::Change;
use crate::server::client::Connector;
use crate::storage::Store;
use crate::storage::transfer;
use crate::wire::Request;
use crate::wire::meta::{MetadataRequest, MetadataRequestTopic};

/// Timeout of a topic creation at the leader. The client retries in any case.
const CREATE_TOPIC_TIMEOUT: Duration = Duration::from_secs(5);

/// The `Metadata` version used to auto-create topics.
const METADATA_VERSION: i16 = 4;

pub(super) type TaskResult = quorumkv_links::snapshots::TaskResult<Change, ()>;

/// The data directory and the store, between which a checkpoint is divided.
pub(super) struct Transfer(pub(super) PathBuf, pub(super) Arc<Store>);

impl Snapshots for Transfer {
    type Installed = ();

    fn read_chunk(
        &self,
        to: NodeId,
        resume: Option<&SnapshotPosition>,
    ) -> Result<SnapshotChunk, Unavailable> {
        match transfer::read_chunk(&self.0, &self.1, resume) {
            Ok(chunk) => chunk.ok_or(Unavailable::NeedsSnapshot),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // The repair may replace the file, and only a newer checkpoint names the replacement.
                tracing::warn!(%to, "cannot send records until they are repaired: {error}");
                Err(Unavailable::NeedsSnapshot)
            }
            Err(error) => {
                // A newer checkpoint has replaced the one being sent.
                tracing::info!(%to, "checkpoint transfer interrupted: {error}");
                Err(Unavailable::Interrupted)
            }
        }
    }

    fn write_chunk(&self, chunk: SnapshotChunk) -> io::Result<Option<Bytes>> {
        transfer::write_chunk(&self.0, &chunk)
    }

    fn install(&self, snapshot: EntryId) -> Result<(), String> {
        let completed = transfer::complete(&self.0, snapshot);
        completed.map_err(|error| format!("cannot use the checkpoint from a peer: {error}"))
    }
}

/// Asks the leader to create topics that clients have requested here, and may create.
pub(super) async fn create_topics(connector: Connector, leader: String, names: Vec<String>) {
    let named = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
    let topics = Some(names.into_iter().map(named).collect());
    let request = Request::Metadata(MetadataRequest { topics, ..Default::default() });
    // The response arrives once the topics exist.
    if let Err(error) = connector.call_within(CREATE_TOPIC_TIMEOUT, &leader, &request, METADATA_VERSION).await
    {
        tracing::debug!("cannot ask the leader to create topics; clients will retry: {error}");
    }
}
