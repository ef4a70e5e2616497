//! gRPC statuses, with etcd's codes and texts. Its clients recognise errors by their text.

use std::borrow::Cow;

use quorumkv_protocol::access::Denial;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::{ErrorCode, Limit, Rejection};
use thiserror::Error;

/// A gRPC status code. The discriminants are the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "gRPC defines them")]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{message}")]
pub struct Status {
    /// The code.
    pub code: Code,
    /// The text.
    pub message: Cow<'static, str>,
}

macro_rules! statuses {
    ($($name:ident = $code:ident $text:literal;)*) => {$(
        #[doc = concat!("`etcdserver: ", $text, "`")]
        pub const $name: Self = Self { code: Code::$code, message: Cow::Borrowed(concat!("etcdserver: ", $text)) };
    )*};
}

impl Status {
    statuses! {
        EMPTY_KEY = InvalidArgument "key is not provided";
        KEY_NOT_FOUND = InvalidArgument "key not found";
        VALUE_PROVIDED = InvalidArgument "value is provided";
        LEASE_PROVIDED = InvalidArgument "lease is provided";
        TOO_MANY_OPERATIONS = InvalidArgument "too many operations in txn request";
        DUPLICATE_KEY = InvalidArgument "duplicate key given in txn request";
        INVALID_SORT_OPTION = InvalidArgument "invalid sort option";
        INVALID_API_VERSION = InvalidArgument "invalid client api version";
        REQUEST_TOO_LARGE = InvalidArgument "request is too large";
        COMPACTED = OutOfRange "mvcc: required revision has been compacted";
        FUTURE_REVISION = OutOfRange "mvcc: required revision is a future revision";
        NO_SPACE = ResourceExhausted "mvcc: database space exceeded";
        TOO_MANY_REQUESTS = ResourceExhausted "too many requests";
        LEASE_NOT_FOUND = NotFound "requested lease not found";
        LEASE_EXISTS = FailedPrecondition "lease already exists";
        LEASE_TTL_TOO_LARGE = OutOfRange "too large lease TTL";
        AUTH_NOT_ENABLED = FailedPrecondition "authentication is not enabled";
        AUTH_FAILED = InvalidArgument "authentication failed, invalid user ID or password";
        AUTH_OLD_REVISION = InvalidArgument "revision of auth store is old";
        INVALID_AUTH_TOKEN = Unauthenticated "invalid auth token";
        INVALID_AUTH_MANAGEMENT = InvalidArgument "invalid auth management";
        PERMISSION_DENIED = PermissionDenied "permission denied";
        PERMISSION_NOT_GIVEN = InvalidArgument "permission not given";
        PERMISSION_NOT_GRANTED = FailedPrecondition "permission is not granted to the role";
        ROOT_USER_MISSING = FailedPrecondition "root user does not exist";
        ROOT_ROLE_MISSING = FailedPrecondition "root user does not have root role";
        USER_EMPTY = InvalidArgument "user name is empty";
        USER_EXISTS = FailedPrecondition "user name already exists";
        USER_NOT_FOUND = FailedPrecondition "user name not found";
        ROLE_EMPTY = InvalidArgument "role name is empty";
        ROLE_EXISTS = FailedPrecondition "role name already exists";
        ROLE_NOT_FOUND = FailedPrecondition "role name not found";
        ROLE_NOT_GRANTED = FailedPrecondition "role is not granted to the user";
        PEER_URLS_EXIST = FailedPrecondition "Peer URLs already exists";
        INVALID_PEER_URLS = InvalidArgument "given member URLs are invalid";
        MEMBER_NOT_FOUND = NotFound "member not found";
        NOT_ENOUGH_STARTED = FailedPrecondition "re-configuration failed due to not enough started members";
        NOT_A_LEARNER = FailedPrecondition "can only promote a learner member";
        LEARNER_NOT_READY = FailedPrecondition "can only promote a learner member which is in sync with leader";
        TOO_MANY_LEARNERS = FailedPrecondition "too many learner members in cluster";
        NOT_FOR_LEARNER = FailedPrecondition "rpc not supported for learner";
        NOT_LEADER = FailedPrecondition "not leader";
        BAD_TRANSFEREE = FailedPrecondition "bad leader transferee";
        TRANSFER_TIMED_OUT = Unknown "request timed out, leader transfer took too long";
        NO_LEADER = Unavailable "no leader";
        STOPPED = Unavailable "server stopped";
        TIMED_OUT = Unavailable "request timed out";
        OUTCOME_UNKNOWN = Unavailable "request timed out, possibly due to connection lost";
        UNHEALTHY = Unavailable "unhealthy cluster";
        CORRUPT = DataLoss "corrupt cluster";
    }

    /// A status with any text.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    /// The same with a reason after its text. Clients then recognise only its code.
    #[must_use]
    pub fn because(self, reason: &impl std::fmt::Display) -> Self {
        Self::new(self.code, format!("{}: {reason}", self.message))
    }

    /// Whether the status says that the caller lacks a login or a right.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.code, Code::PermissionDenied | Code::Unauthenticated) || *self == Self::USER_EMPTY
    }

    /// Whether etcd's clients log in again after it.
    pub(crate) fn asks_for_login(&self) -> bool {
        [Self::USER_EMPTY, Self::INVALID_AUTH_TOKEN, Self::AUTH_OLD_REVISION].contains(self)
    }
}

impl Code {
    /// All codes, in the order of their numbers.
    pub const ALL: [Self; 17] = [
        Self::Ok,
        Self::Canceled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// The code's name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Canceled => "canceled",
            Self::Unknown => "unknown",
            Self::InvalidArgument => "invalid_argument",
            Self::DeadlineExceeded => "deadline_exceeded",
            Self::NotFound => "not_found",
            Self::AlreadyExists => "already_exists",
            Self::PermissionDenied => "permission_denied",
            Self::ResourceExhausted => "resource_exhausted",
            Self::FailedPrecondition => "failed_precondition",
            Self::Aborted => "aborted",
            Self::OutOfRange => "out_of_range",
            Self::Unimplemented => "unimplemented",
            Self::Internal => "internal",
            Self::Unavailable => "unavailable",
            Self::DataLoss => "data_loss",
            Self::Unauthenticated => "unauthenticated",
        }
    }

    /// The code with this number, or [`Unknown`](Self::Unknown).
    #[must_use]
    pub fn from_number(number: usize) -> Self {
        Self::ALL.get(number).copied().unwrap_or(Self::Unknown)
    }
}

impl From<Rejection> for Status {
    fn from(reason: Rejection) -> Self {
        match reason {
            Rejection::NotUpgraded => Self::new(Code::Unavailable, format!("kvd: {reason}")),
            Rejection::HistoryOff => Self::UNHEALTHY,
            Rejection::DuplicateKey { .. } => Self::DUPLICATE_KEY,
            Rejection::Compacted { .. } => Self::COMPACTED,
            Rejection::FutureVersion { .. } => Self::FUTURE_REVISION,
            Rejection::LeaseNotFound(_) => Self::LEASE_NOT_FOUND,
            Rejection::LeaseExists(_) => Self::LEASE_EXISTS,
            Rejection::KeyNotFound => Self::KEY_NOT_FOUND,
            Rejection::AccessChanged => Self::AUTH_OLD_REVISION,
            Rejection::RoleNotFound => Self::ROLE_NOT_FOUND,
            Rejection::NotPermitted => Self::PERMISSION_DENIED,
            Rejection::LimitExceeded(Limit::AccessBytes | Limit::AccessRows) => {
                Self::new(Code::ResourceExhausted, format!("kvd: {reason}"))
            }
            Rejection::LimitExceeded(
                Limit::Steps
                | Limit::Tests
                | Limit::LargeSteps
                | Limit::LargeTests
                | Limit::Nesting
                | Limit::LargeNesting
                | Limit::Conditions,
            ) => Self::TOO_MANY_OPERATIONS,
            Rejection::LimitExceeded(Limit::MaxTtl) => Self::LEASE_TTL_TOO_LARGE,
            Rejection::LimitExceeded(Limit::Leases | Limit::Watches | Limit::WatchBytes) => {
                Self::TOO_MANY_REQUESTS
            }
            Rejection::LimitExceeded(_) => Self::REQUEST_TOO_LARGE,
            _ => Self::new(Code::InvalidArgument, format!("kvd: {reason}")),
        }
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure.code {
            ErrorCode::NotLeader => Self::NO_LEADER,
            ErrorCode::NoQuorum | ErrorCode::ReadTimedOut | ErrorCode::Conflict | ErrorCode::Superseded => {
                Self::TIMED_OUT
            }
            ErrorCode::OutcomeUnknown | ErrorCode::RequestExpired => Self::OUTCOME_UNKNOWN,
            ErrorCode::ShuttingDown => Self::STOPPED,
            ErrorCode::NotReady | ErrorCode::NotMember | ErrorCode::UnsupportedVersion => Self::UNHEALTHY,
            ErrorCode::Overloaded => Self::TOO_MANY_REQUESTS,
            ErrorCode::DiskFull => Self::NO_SPACE,
            ErrorCode::TooLarge => Self::REQUEST_TOO_LARGE,
            ErrorCode::Corruption => Self::CORRUPT.because(&failure.message),
            // After these two, etcd's clients log in again. The code of a failure does not tell them from the others.
            ErrorCode::NotPermitted if failure.message == Denial::NoLogin.to_string() => Self::USER_EMPTY,
            ErrorCode::NotPermitted if failure.message == Denial::LoginOutdated.to_string() => {
                Self::INVALID_AUTH_TOKEN
            }
            ErrorCode::NotPermitted => Self::PERMISSION_DENIED,
            ErrorCode::Malformed | ErrorCode::WrongCluster => {
                Self::new(Code::Internal, format!("kvd: {}", failure.message))
            }
        }
    }
}
