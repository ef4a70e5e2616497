//! The interface between the core and the replicated state machine.

use std::convert::Infallible;
use std::fmt;

use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::KeyAnswer;
use quorumkv_protocol::{RequestId, Version};

use crate::log::Log;
use crate::requests::RequestStatus;

/// The machine's state is damaged, so that it cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unreadable;

/// The replicated state machine. The core orders, replicates and commits entries; only the machine interprets
/// them.
///
/// The shell applies entries to the state. A machine sees that state and the unapplied entries. One whose
/// requests are evaluated outside the replica ([`Replica::propose`](crate::Replica::propose)) tracks nothing,
/// and can use the default methods.
pub trait Machine {
    /// The content of its entries.
    type Payload: Payload;
    /// The requests of clients to the leader; [`Infallible`] if they ask the shell.
    type Request: Request;

    /// The applied configuration: the newest one applied or installed with a snapshot. Before that, the
    /// cluster's initial configuration, which is the same on all nodes, or [`Configuration::UNKNOWN`] if this
    /// node has not learned it.
    fn configuration(&self) -> Configuration;

    /// Evaluates a request after everything in the log, committed or not.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn evaluate(&self, request: Self::Request, log: &Log<Self::Payload>)
    -> Result<Self::Payload, Unreadable>;

    /// The state holds everything up to `applied`, and the log nothing after it.
    fn reset(&mut self, _applied: Version) {}

    /// The entry was appended to the log.
    fn appended(&mut self, _entry: &Entry<Self::Payload>) {}

    /// The entry was dropped from the log, and all after it before.
    fn dropped(&mut self, _entry: &Entry<Self::Payload>) {}

    /// The state holds everything up to here.
    fn applied(&mut self, _upto: Version) {}

    /// The version of a request's entry, if it is logged but not applied.
    fn unapplied_version(&self, _request: RequestId) -> Option<Version> {
        None
    }

    /// The status of a request that was first sent when `since` was committed.
    fn lookup(&self, _request: RequestId, _since: Version) -> RequestStatus {
        RequestStatus::Fresh
    }

    /// The value of a key, by the last entry at or before `limit` that touched it.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn key_answer(
        &self,
        _key: &[u8],
        _limit: Version,
        _log: &Log<Self::Payload>,
    ) -> Result<KeyAnswer, Unreadable> {
        Ok(KeyAnswer::Absent { deleted: None })
    }
}

/// A client's request for a change, before the leader has evaluated it.
pub trait Request: Clone + fmt::Debug {
    /// Its identity: a retry carries the same.
    fn id(&self) -> RequestId;

    /// A version that the client knew to be committed before it sent this for the first time.
    fn since(&self) -> Version;

    /// The size of its value; `None` if it has none.
    fn value_bytes(&self) -> Option<usize>;

    /// A copy that shares no buffer, for long-term storage.
    #[must_use]
    fn detached(self) -> Self;
}

impl Request for Infallible {
    fn id(&self) -> RequestId {
        match *self {}
    }

    fn since(&self) -> Version {
        match *self {}
    }

    fn value_bytes(&self) -> Option<usize> {
        match *self {}
    }

    fn detached(self) -> Self {
        match self {}
    }
}
