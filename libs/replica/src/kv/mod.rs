//! The key-value state machine of kvd.

mod evaluate;
mod overlay;
mod state;

use bytes::Bytes;
use quorumkv_protocol::client::WriteRequest;
use quorumkv_protocol::entry::{Entry, EvaluatedWrite};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::KeyAnswer;
use quorumkv_protocol::{RequestId, Version};

pub use state::StateView;

use crate::log::Log;
use crate::machine::{Machine, Request, Unreadable};
use crate::requests::RequestStatus;
use overlay::Overlay;

/// Keys and their values: the state that the shell keeps, and what the log has changed since.
#[derive(Debug)]
pub struct Keyed<S> {
    state: S,
    overlay: Overlay,
}

impl<S: StateView> Keyed<S> {
    /// The replica's view of this state.
    pub fn new(state: S) -> Self {
        Self { state, overlay: Overlay::new(Version::ZERO) }
    }
}

impl<S: StateView> Machine for Keyed<S> {
    type Payload = EvaluatedWrite;
    type Request = WriteRequest;

    fn configuration(&self) -> Configuration {
        self.state.configuration()
    }

    fn evaluate(&self, request: WriteRequest, log: &Log) -> Result<EvaluatedWrite, Unreadable> {
        let WriteRequest { request, floor, write, .. } = request;
        let (effects, outcome) = self.outcome(write, log)?;
        Ok(EvaluatedWrite { request, floor: floor.min(request.sequence), effects, outcome })
    }

    fn reset(&mut self, applied: Version) {
        self.overlay = Overlay::new(applied);
    }

    fn appended(&mut self, entry: &Entry) {
        self.overlay.add(entry);
    }

    fn dropped(&mut self, entry: &Entry) {
        self.overlay.remove(entry);
    }

    fn applied(&mut self, upto: Version) {
        self.overlay.applied(upto);
    }

    fn unapplied_version(&self, request: RequestId) -> Option<Version> {
        self.overlay.request(request)
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.state.lookup(request, since)
    }

    fn key_answer(&self, key: &[u8], limit: Version, log: &Log) -> Result<KeyAnswer, Unreadable> {
        let Some((id, effect)) = self.overlay.touched(key, limit, log) else {
            return Ok(match self.state.get(key)? {
                Some(record) => {
                    let checksum = record.checksum();
                    KeyAnswer::Present { id: record.id, checksum, value: Some(record.value) }
                }
                None => KeyAnswer::Absent { deleted: None },
            });
        };
        Ok(match effect.value() {
            Some(value) => KeyAnswer::Present {
                id,
                checksum: crc32c::crc32c(value),
                // Copied, because only its length is accounted for, and the entry's value pins a larger
                // buffer.
                value: Some(Bytes::copy_from_slice(value)),
            },
            None => KeyAnswer::Absent { deleted: Some(id) },
        })
    }
}

impl Request for WriteRequest {
    fn id(&self) -> RequestId {
        self.request
    }

    fn since(&self) -> Version {
        self.since
    }

    fn value_bytes(&self) -> Option<usize> {
        self.write.value().map(Bytes::len)
    }

    fn detached(self) -> Self {
        Self::detached(self)
    }
}
