//! The interface between the core and the replicated state machine.

use std::convert::Infallible;
use std::fmt;

use quorumkv_protocol::access::{Actor, Denial};
use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::{KeyAnswer, KeyProbe};
use quorumkv_protocol::{LogIndex, RequestId, Version};

use crate::effects::{Reply, Token};
use crate::input::Settings;
use crate::log::Log;
use crate::requests::RequestStatus;
use crate::time::Timestamp;

/// The machine's state is damaged, so that it cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unreadable;

/// Why a request was not authorized.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuthorizationError {
    /// The request's user lacks a right.
    Denied(Denial),
    /// The state is damaged.
    Unreadable,
}

impl From<Denial> for AuthorizationError {
    fn from(denial: Denial) -> Self {
        Self::Denied(denial)
    }
}

impl From<Unreadable> for AuthorizationError {
    fn from(_: Unreadable) -> Self {
        Self::Unreadable
    }
}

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

    /// Checks that a request is permitted after everything in the log, committed or not. It is no retry.
    ///
    /// # Errors
    /// [`AuthorizationError`].
    fn authorize(
        &mut self,
        _request: &Self::Request,
        _log: &Log<Self::Payload>,
    ) -> Result<(), AuthorizationError> {
        Ok(())
    }

    /// As [`authorize`](Self::authorize), for a change of the members.
    ///
    /// # Errors
    /// The reason for which the actor may not make one.
    fn authorize_change(&mut self, _actor: &Actor, _log: &Log<Self::Payload>) -> Result<(), Denial> {
        Ok(())
    }

    /// Evaluates a request after everything in the log, committed or not. The result becomes the next entry.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn evaluate(
        &mut self,
        request: Self::Request,
        log: &Log<Self::Payload>,
        now: Timestamp,
        settings: &Settings,
    ) -> Result<Self::Payload, Unreadable>;

    /// The protocol version that a node needs to read the log and the state; zero for any.
    fn protocol(&self) -> u16 {
        0
    }

    /// Time has passed, in any role.
    fn tick(&mut self, _now: Timestamp) {}

    /// Queues a client's request about leases for [`lead`](Self::lead). This node leads an established epoch.
    ///
    /// # Errors
    /// The request, if the machine has no leases.
    fn on_lease_request(&mut self, request: LeaseRequest) -> Result<(), LeaseRequest> {
        Err(request)
    }

    /// Does the work of a leader that no write causes. Returns the next entry, if one is due; it is then called
    /// again. This node leads an established epoch.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn lead(
        &mut self,
        _log: &Log<Self::Payload>,
        _turn: &mut LeaderTurn,
    ) -> Result<Option<Self::Payload>, Unreadable> {
        Ok(None)
    }

    /// This node no longer leads. Returns the lease requests that stay unanswered.
    fn stepped_down(&mut self) -> Vec<Token> {
        Vec::new()
    }

    /// The state holds everything up to `applied`, and the log nothing after it.
    fn reset(&mut self, _applied: LogIndex) {}

    /// The entry was appended to the log.
    fn appended(&mut self, _entry: &Entry<Self::Payload>) {}

    /// The entry was dropped from the log, and all after it before.
    fn dropped(&mut self, _entry: &Entry<Self::Payload>) {}

    /// The state holds everything up to here.
    fn applied(&mut self, _upto: LogIndex) {}

    /// The version that clients know the state by after an entry, from the last applied one on.
    fn version_at(&self, index: LogIndex, _log: &Log<Self::Payload>) -> Version {
        index.as_version()
    }

    /// The index of a request's entry, if it is logged but not applied.
    fn unapplied_index(&self, _request: RequestId) -> Option<LogIndex> {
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
        _limit: LogIndex,
        _log: &Log<Self::Payload>,
    ) -> Result<KeyAnswer, Unreadable> {
        Ok(KeyAnswer::Absent { deleted: None })
    }

    /// Like [`key_answer`](Self::key_answer), but the value may be omitted if the reader holds it.
    ///
    /// # Errors
    /// [`Unreadable`].
    fn probe_answer(
        &self,
        probe: &KeyProbe,
        limit: LogIndex,
        log: &Log<Self::Payload>,
    ) -> Result<KeyAnswer, Unreadable> {
        self.key_answer(&probe.key, limit, log)
    }
}

/// The leader's input to [`Machine::lead`], and the machine's requests to the leader.
#[derive(Debug)]
pub struct LeaderTurn<'a> {
    /// The time.
    pub now: Timestamp,
    /// The latest time at which no later epoch can have been established.
    pub confirmed: Timestamp,
    /// No request from before this time waits in the shell.
    pub requests_taken: Timestamp,
    /// The last committed index.
    pub committed: LogIndex,
    /// Whether the log takes more entries that can wait, such as expiries.
    pub has_capacity: bool,
    /// Whether the disks of so many voters are nearly full that the others are no quorum.
    pub is_disk_full: bool,
    /// Whether every member has offered [`Settings::protocol`], and the log does not say so yet.
    pub can_upgrade: bool,
    /// The settings of the replica.
    pub settings: &'a Settings,
    /// Receives the answers to clients.
    pub replies: &'a mut Vec<(Token, Reply)>,
    /// Set by the machine: a time that should be confirmed without waiting for the next heartbeat.
    pub unconfirmed: Option<Timestamp>,
}

/// A client's request to renew or list leases.
#[derive(Clone, Debug)]
pub struct LeaseRequest {
    /// Identifies the request.
    pub token: Token,
    /// The [valid](LeaseQuery::validate) query.
    pub query: LeaseQuery,
    /// Its author.
    pub actor: Actor,
    /// When the client stops waiting.
    pub deadline: Timestamp,
}

/// A client's request for a change, before the leader has evaluated it.
pub trait Request: Clone + fmt::Debug {
    /// The request's identity, which a retry repeats.
    fn id(&self) -> RequestId;

    /// A version that the client knew to be committed before it sent this for the first time.
    fn since(&self) -> Version;

    /// The protocol version that a node needs to read its entry; zero for any.
    fn protocol(&self) -> u16 {
        0
    }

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
