//! Error codes: why a request failed, and what that implies for a write.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a request failed. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The frame is not a message, or one that this connection's role may not send.
    Malformed,
    /// The two sides share no protocol version.
    UnsupportedVersion,
    /// The other side belongs to another cluster.
    WrongCluster,
    /// The caller is not permitted to do this.
    NotPermitted,
    /// A key, value, or number of results is over the limit.
    TooLarge,
    /// Too many requests are in flight; a retry may succeed shortly.
    Overloaded,
    /// This node is not ready: the cluster is still bootstrapping, the node is too far behind to know its
    /// members, or its state is damaged and about to be replaced.
    NotReady,
    /// The request was forwarded, and this node is not the leader.
    NotLeader,
    /// No leader with a quorum was found in time; nothing was logged.
    NoQuorum,
    /// The write was logged by a leader, and whether it will commit was not known in time.
    OutcomeUnknown,
    /// The write was logged, and a later leader's log replaced it: it will never be applied.
    Superseded,
    /// The request id is older than the retained results, so it is unknown whether it was applied.
    RequestExpired,
    /// The members sampled by a read did not agree in time.
    Conflict,
    /// Too few members responded to a read in time.
    ReadTimedOut,
    /// Two replicas hold different data under one entry id.
    Corruption,
    /// The disk is nearly full: writes are refused, reads and deletes continue.
    DiskFull,
    /// The node is shutting down.
    ShuttingDown,
    /// This node does not belong to the cluster: it was removed, or has not been added yet.
    NotMember,
}

/// Whether a write that failed may have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Certainty {
    /// It was not applied and never will be.
    NotApplied,
    /// It may have been applied, or may yet be.
    Unknown,
}

impl ErrorCode {
    /// The outcome of a write that was answered with this code, given that it was sent only once.
    #[must_use]
    pub const fn certainty(self) -> Certainty {
        match self {
            Self::OutcomeUnknown | Self::RequestExpired => Certainty::Unknown,
            Self::Malformed
            | Self::UnsupportedVersion
            | Self::WrongCluster
            | Self::NotPermitted
            | Self::TooLarge
            | Self::Overloaded
            | Self::NotReady
            | Self::NotLeader
            | Self::NoQuorum
            | Self::Superseded
            | Self::Conflict
            | Self::ReadTimedOut
            | Self::Corruption
            | Self::DiskFull
            | Self::ShuttingDown
            | Self::NotMember => Certainty::NotApplied,
        }
    }

    /// Whether a retry, on another node or a little later, is likely to succeed.
    #[must_use]
    pub const fn is_worth_retrying(self) -> bool {
        match self {
            Self::Overloaded
            | Self::NotReady
            | Self::NotLeader
            | Self::ShuttingDown
            | Self::Superseded
            | Self::NotMember => true,
            Self::Malformed
            | Self::UnsupportedVersion
            | Self::WrongCluster
            | Self::NotPermitted
            | Self::TooLarge
            | Self::NoQuorum
            | Self::OutcomeUnknown
            | Self::RequestExpired
            | Self::Conflict
            | Self::ReadTimedOut
            | Self::Corruption
            | Self::DiskFull => false,
        }
    }

    /// Whether the failure may pass by itself, so that the same node may serve a later attempt.
    ///
    /// Unlike [`is_worth_retrying`](Self::is_worth_retrying), this includes failures for which the node has already
    /// waited in vain, such as [`NoQuorum`](Self::NoQuorum), and excludes those that only another node avoids, such as
    /// [`ShuttingDown`](Self::ShuttingDown). A write that failed transiently may have been applied: see
    /// [`certainty`](Self::certainty).
    #[must_use]
    pub const fn is_transient(self) -> bool {
        match self {
            Self::Overloaded
            | Self::NotReady
            | Self::NotLeader
            | Self::NoQuorum
            | Self::OutcomeUnknown
            | Self::Superseded
            | Self::Conflict
            | Self::ReadTimedOut => true,
            Self::Malformed
            | Self::UnsupportedVersion
            | Self::WrongCluster
            | Self::NotPermitted
            | Self::TooLarge
            | Self::RequestExpired
            | Self::Corruption
            | Self::DiskFull
            | Self::ShuttingDown
            | Self::NotMember => false,
        }
    }

    /// The code's name in JSON and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::UnsupportedVersion => "unsupported_version",
            Self::WrongCluster => "wrong_cluster",
            Self::NotPermitted => "not_permitted",
            Self::TooLarge => "too_large",
            Self::Overloaded => "overloaded",
            Self::NotReady => "not_ready",
            Self::NotLeader => "not_leader",
            Self::NoQuorum => "no_quorum",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::Superseded => "superseded",
            Self::RequestExpired => "request_expired",
            Self::Conflict => "conflict",
            Self::ReadTimedOut => "read_timed_out",
            Self::Corruption => "corruption",
            Self::DiskFull => "disk_full",
            Self::ShuttingDown => "shutting_down",
            Self::NotMember => "not_member",
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
