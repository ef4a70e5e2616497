//! etcd's changes, revision by revision.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_etcd::client::{Client, Receiver, Sender};
use quorumkv_etcd::messages::event::EventType;
use quorumkv_etcd::messages::{KeyValue, WatchCreateRequest, WatchRequest, WatchResponse};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::Version;
use tokio::time::timeout;

/// How long the events of a revision that exists may take.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The most memory for one response, and for the events of one revision. The longest value fits.
const MAX_BYTES: usize = 72 << 20;

/// A watch of all keys.
pub(super) struct Watch {
    /// The stream stays open as long as this does.
    _requests: Sender<WatchRequest>,
    responses: Receiver<WatchResponse>,
    received: VecDeque<Change>,
    /// Whether the revision of the last received change may have more.
    is_fragment: bool,
}

/// The change of one key. After a delete, it has only `key` and `mod_revision`.
pub(super) struct Change {
    pub(super) kv: KeyValue,
    pub(super) is_delete: bool,
}

/// Why a watch has ended.
pub(super) enum Interruption {
    /// Another watch may resume.
    Broken(Status),
    /// No watch can deliver the revision, for this reason.
    Lost(&'static str),
}

impl From<Status> for Interruption {
    fn from(status: Status) -> Self {
        if status.code == Code::ResourceExhausted { TOO_LARGE } else { Self::Broken(status) }
    }
}

const TOO_LARGE: Interruption = Interruption::Lost("a revision changes more than fits in memory");

impl Watch {
    /// Watches from this revision on.
    pub(super) async fn open(client: &Client, from: Version) -> Result<Self, Status> {
        let client = client.with_response_limit(MAX_BYTES).requiring_leader();
        let (mut requests, responses) = client.stream::<WatchRequest>().await?;
        let start_revision = from.get().cast_signed();
        requests
            .send(WatchCreateRequest { start_revision, fragment: true, ..WatchCreateRequest::all() }.into())
            .await?;
        Ok(Self { _requests: requests, responses, received: VecDeque::new(), is_fragment: false })
    }

    /// The changes of the next revision, which must exist. Each of etcd's revisions changes a key.
    pub(super) async fn next(&mut self, revision: Version) -> Result<Vec<Change>, Interruption> {
        let (revision, mut changes, mut bytes) = (revision.get().cast_signed(), Vec::new(), 0);
        loop {
            while let Some(change) = self.received.pop_front_if(|change| change.kv.mod_revision == revision) {
                bytes += size_of::<Change>() + change.kv.key.len() + change.kv.value.len();
                changes.push(change);
            }
            match (changes.is_empty(), self.received.is_empty()) {
                _ if bytes > MAX_BYTES => return Err(TOO_LARGE),
                (true, false) => return Err(Interruption::Lost("etcd's watch has skipped a revision")),
                (true, true) => self.receive().await?,
                (false, true) if self.is_fragment => self.receive().await?,
                (false, _) => return Ok(changes),
            }
        }
    }

    async fn receive(&mut self) -> Result<(), Interruption> {
        let broken = |reason: &str| Status::new(Code::Unavailable, format!("the watch {reason}"));
        let response =
            timeout(EVENT_TIMEOUT, self.responses.next()).await.map_err(|_| broken("is silent"))??;
        let response = response.ok_or_else(|| broken("was closed"))?;
        if response.compact_revision != 0 {
            return Err(Interruption::Lost("etcd has compacted changes that were not copied yet"));
        }
        if response.canceled {
            return Err(broken(&format!("was canceled ({})", response.cancel_reason)).into());
        }
        if !response.events.is_empty() {
            self.is_fragment = response.fragment;
        }
        self.received.extend(response.events.into_iter().map(|event| Change {
            is_delete: event.r#type == EventType::Delete as i32,
            kv: event.kv.unwrap_or_default(),
        }));
        Ok(())
    }
}
