//! The exit codes of kvctl, and the one-line messages with what happened and what to do.

use std::borrow::Cow;
use std::io;

use quorumkv_client::{
    Cause, ConnectError, ConnectionError, ErrorCode, NodeError, ReadError, Rejection, RequestError,
    WriteError,
};
use quorumkv_secure::PLAIN_REFUSED;
use serde_json::{Map, Value, json};

use crate::warnings::{one_line, warn};

/// Exit codes other than 0. Their numbers and names are stable: scripts depend on them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Code {
    /// An error without a more specific code.
    Other = 1,
    /// The command line is invalid. No request was sent.
    Usage = 2,
    /// The key, or the node named, does not exist.
    NotFound = 3,
    /// The key was not at the expected version; nothing changed.
    PreconditionFailed = 4,
    /// No node could be reached, or be trusted; nothing was applied.
    Unreachable = 5,
    /// No quorum responded in time: a write was not applied, a read has no result.
    NoQuorum = 6,
    /// A write was sent, and its outcome is unknown.
    OutcomeUnknown = 7,
    /// The node does not permit this to this client.
    NotPermitted = 8,
    /// A size or load is over a limit, or the disk is nearly full; nothing was applied.
    Limit = 9,
    /// The cluster is not healthy.
    Unhealthy = 10,
}

impl Code {
    /// The name in JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Other => "other",
            Self::Usage => "usage",
            Self::NotFound => "not_found",
            Self::PreconditionFailed => "precondition_failed",
            Self::Unreachable => "unreachable",
            Self::NoQuorum => "no_quorum",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::NotPermitted => "not_permitted",
            Self::Limit => "limit",
            Self::Unhealthy => "unhealthy",
        }
    }

    /// Advice for the user, unless the message itself gives it.
    const fn advice(self) -> Option<&'static str> {
        match self {
            Self::Usage => Some("see `kvctl --help`, or `kvctl COMMAND --help`"),
            Self::Unreachable => {
                Some("check that the nodes are running, and the addresses (-e, KVCTL_ENDPOINTS)")
            }
            Self::NoQuorum => Some("see `kvctl status`, then retry"),
            Self::OutcomeUnknown => Some("read the key before you decide whether to write again"),
            Self::Other
            | Self::NotFound
            | Self::PreconditionFailed
            | Self::NotPermitted
            | Self::Limit
            | Self::Unhealthy => None,
        }
    }

    /// The exit code for a node's error code. A write with such a response was not applied.
    const fn of(code: ErrorCode) -> Self {
        match code {
            ErrorCode::NotPermitted => Self::NotPermitted,
            ErrorCode::TooLarge | ErrorCode::Overloaded | ErrorCode::DiskFull => Self::Limit,
            ErrorCode::OutcomeUnknown | ErrorCode::RequestExpired => Self::OutcomeUnknown,
            ErrorCode::NotReady
            | ErrorCode::NotLeader
            | ErrorCode::NoQuorum
            | ErrorCode::Superseded
            | ErrorCode::Conflict
            | ErrorCode::ReadTimedOut
            | ErrorCode::ShuttingDown
            | ErrorCode::NotMember => Self::NoQuorum,
            ErrorCode::Malformed
            | ErrorCode::UnsupportedVersion
            | ErrorCode::WrongCluster
            | ErrorCode::Corruption => Self::Other,
        }
    }
}

/// Why a command did not succeed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The reader of stdout has exited (`kvctl scan | head`). This is not an error.
    BrokenPipe,
    /// Another program has already reported the problem on stderr.
    AlreadyReported(Code),
    /// The user's command failed with this status, which becomes that of kvctl.
    CommandStatus(u8),
    /// A problem to report.
    Report(Box<Report>),
}

/// A failure as the user sees it: the event, and advice.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) code: Code,
    message: String,
    advice: Option<Cow<'static, str>>,
    /// Additional members of the JSON object.
    details: Map<String, Value>,
}

impl Failure {
    /// A failure with the default advice for its code.
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        let advice = code.advice().map(Cow::Borrowed);
        Self::Report(Box::new(Report { code, message: message.into(), advice, details: Map::new() }))
    }

    /// Replaces the default advice.
    pub(crate) fn advise(mut self, advice: impl Into<Cow<'static, str>>) -> Self {
        if let Self::Report(report) = &mut self {
            report.advice = Some(advice.into());
        }
        self
    }

    /// For a command that fails after some of its writes. It gives up a code which promises that nothing has changed.
    pub(crate) fn after_writes(mut self) -> Self {
        if let Self::Report(report) = &mut self
            && matches!(
                report.code,
                Code::PreconditionFailed | Code::Unreachable | Code::NoQuorum | Code::Limit
            )
        {
            report.details.insert("cause".to_owned(), report.code.name().into());
            report.code = Code::Other;
        }
        self
    }

    /// Puts the context before the message.
    pub(crate) fn context(mut self, what: &str) -> Self {
        if let Self::Report(report) = &mut self {
            report.message = format!("{what}: {}", report.message);
        }
        self
    }

    /// Adds a member to the JSON object.
    pub(crate) fn detail(mut self, name: &str, value: impl Into<Value>) -> Self {
        if let Self::Report(report) = &mut self {
            report.details.insert(name.to_owned(), value.into());
        }
        self
    }

    /// Prints a problem as a warning.
    pub(crate) fn print_warning(&self) {
        if let Self::Report(report) = self {
            warn(&report.text());
        }
    }

    /// The code, if there is anything to report.
    pub(crate) fn code(&self) -> Option<Code> {
        match self {
            Self::BrokenPipe | Self::CommandStatus(_) => None,
            Self::AlreadyReported(code) => Some(*code),
            Self::Report(report) => Some(report.code),
        }
    }

    /// An operation on a file or stream failed. `doing` is a verb with its object.
    pub(crate) fn io(doing: &str, error: &io::Error) -> Self {
        Self::new(Code::Other, format!("cannot {doing}: {error}"))
    }

    /// Writing to stdout failed.
    pub(crate) fn stdout(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::BrokenPipe,
            _ => Self::io("write to stdout", error),
        }
    }

    /// A request that is invalid, or that the state of the cluster does not permit.
    pub(crate) fn rejected(reason: Rejection, message: String) -> Self {
        let code = match reason {
            Rejection::LimitExceeded(_) => Code::Limit,
            Rejection::MalformedTransaction | Rejection::DuplicateKey { .. } => Code::Usage,
            Rejection::InvalidName | Rejection::MalformedAccess => Code::Usage,
            Rejection::LeaseNotFound(_) | Rejection::RoleNotFound => Code::NotFound,
            Rejection::NotPermitted => Code::NotPermitted,
            _ => Code::PreconditionFailed,
        };
        let failure = Self::new(code, message).detail("reason", reason.name());
        match reason {
            Rejection::Compacted { oldest } => failure.detail("oldest_version", oldest.to_string()),
            Rejection::FutureVersion { newest } => failure.detail("newest_version", newest.to_string()),
            _ => failure,
        }
    }

    fn from_node(code: Code, message: String, reason: Option<ErrorCode>) -> Self {
        let needs_tls = code == Code::NotPermitted && message.contains(PLAIN_REFUSED);
        let failure = Self::new(code, message);
        let failure = if needs_tls { failure.advise("give --secure DIR or --tls-ca FILE") } else { failure };
        match reason {
            Some(reason) => failure.detail("reason", reason.name()),
            None => failure,
        }
    }

    /// The message about an untrusted node has its own advice, and checking that nodes run would not help.
    fn caused_by(mut self, connection: Option<&ConnectionError>) -> Self {
        let (Self::Report(report), Some(connection)) = (&mut self, connection) else { return self };
        if !connection.failure.is_untrusted() {
            return self;
        }
        report.advice = None;
        self.detail("reason", "untrusted")
    }

    /// The error of a read-only request to one node, such as a status request.
    pub(crate) fn status(error: &NodeError) -> Self {
        let (code, reason) = match error {
            NodeError::Endpoint(_) => (Code::Usage, None),
            NodeError::Unreachable(connection) | NodeError::Lost(connection) => of_connection(connection),
            NodeError::TimedOut(_) => (Code::Unreachable, None),
            NodeError::Refused(refusal) => (Code::of(refusal.code), Some(refusal.code)),
            NodeError::UnexpectedAnswer(_) => (Code::Other, None),
        };
        let connection = if let NodeError::Unreachable(connection) = error { Some(connection) } else { None };
        Self::from_node(code, error.to_string(), reason).caused_by(connection)
    }

    /// The error of a request to stop a node. Without a response, the node may be stopping.
    pub(crate) fn stop(error: &NodeError) -> Self {
        match error {
            NodeError::Lost(_) | NodeError::TimedOut(_) => {
                let message = format!("the stop request was sent, but may not have been received: {error}");
                Self::new(Code::OutcomeUnknown, message).advise("see `kvctl status`")
            }
            NodeError::Endpoint(_)
            | NodeError::Unreachable(_)
            | NodeError::Refused(_)
            | NodeError::UnexpectedAnswer(_) => Self::status(error),
        }
    }
}

impl Report {
    /// Formats one line of text.
    pub(crate) fn line(&self) -> String {
        format!("kvctl: {}", one_line(&self.text()))
    }

    fn text(&self) -> String {
        match &self.advice {
            Some(advice) => format!("{}; {advice}", self.message),
            None => self.message.clone(),
        }
    }

    /// Formats one line of JSON.
    pub(crate) fn json(&self) -> String {
        let mut error = Map::new();
        error.insert("code".to_owned(), self.code.name().into());
        error.insert("message".to_owned(), self.message.as_str().into());
        error.insert("exit_code".to_owned(), (self.code as u8).into());
        if let Some(advice) = &self.advice {
            error.insert("advice".to_owned(), advice.as_ref().into());
        }
        error.extend(self.details.clone());
        quorumkv_records::text::to_json(&json!({ "error": error }))
    }
}

/// The code if a connection could not be opened, or was lost.
fn of_connection(error: &ConnectionError) -> (Code, Option<ErrorCode>) {
    match error.failure.code() {
        Some(code) => (Code::of(code), Some(code)),
        None => (Code::Unreachable, None),
    }
}

fn of_cause(cause: &Cause) -> (Code, Option<ErrorCode>) {
    match cause {
        Cause::Refused(refusal) => (Code::of(refusal.code), Some(refusal.code)),
        Cause::TooLarge(_) => (Code::Limit, Some(ErrorCode::TooLarge)),
        Cause::Connection(error) => of_connection(error),
        Cause::TimedOut => (Code::NoQuorum, None),
        Cause::UnexpectedAnswer(_) => (Code::Other, None),
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        let (code, reason) = match &error {
            WriteError::Unreachable(connection) => of_connection(connection),
            WriteError::Unknown { cause } => (Code::OutcomeUnknown, cause.code()),
            // Nothing was sent before the deadline, so no node was reachable.
            WriteError::NotApplied { cause: Cause::TimedOut } => (Code::Unreachable, None),
            WriteError::NotApplied { cause } => of_cause(cause),
        };
        let connection =
            if let WriteError::Unreachable(connection) = &error { Some(connection) } else { None };
        Self::from_node(code, error.to_string(), reason).caused_by(connection)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        let (code, reason) = match &error {
            ReadError::Conflict(refusal) | ReadError::Refused(refusal) => {
                (Code::of(refusal.code), Some(refusal.code))
            }
            ReadError::TimedOut { cause } => of_cause(cause),
            ReadError::Unreachable(connection) => of_connection(connection),
            ReadError::TooLarge(_) => (Code::Limit, Some(ErrorCode::TooLarge)),
            ReadError::UnexpectedAnswer(_) => (Code::Other, None),
        };
        let connection =
            if let ReadError::Unreachable(connection) = &error { Some(connection) } else { None };
        // A node that refuses the login was reached.
        let refusal = connection.filter(|_| code == Code::NotPermitted);
        let message = refusal.map_or_else(|| error.to_string(), ToString::to_string);
        Self::from_node(code, message, reason).caused_by(connection)
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let message = error.to_string();
        match error {
            RequestError::Read(error) => error.into(),
            RequestError::Write(error) => error.into(),
            RequestError::Rejected { reason, .. } => Self::rejected(reason, message),
            RequestError::Unsupported(_) => Self::rejected(Rejection::NotUpgraded, message),
            error => Self::from_node(Code::Other, message, error.code()),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self::new(Code::Usage, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use expect_test::expect;

    use super::*;

    fn connection() -> ConnectionError {
        use quorumkv_client::ConnectionFailure;
        ConnectionError { endpoint: "n:1".parse().unwrap(), failure: ConnectionFailure::Ended }
    }

    #[test]
    fn a_write_in_doubt_is_always_reported_as_unknown() {
        for cause in [Cause::TimedOut, Cause::Connection(connection())] {
            let failure = Failure::from(WriteError::Unknown { cause });
            assert_eq!(failure.code(), Some(Code::OutcomeUnknown));
        }
    }

    #[test]
    fn a_write_that_reached_nobody_is_unreachable() {
        for error in
            [WriteError::Unreachable(connection()), WriteError::NotApplied { cause: Cause::TimedOut }]
        {
            assert_eq!(Failure::from(error).code(), Some(Code::Unreachable));
        }
    }

    #[test]
    fn a_stop_without_a_response_is_unknown_and_without_a_connection_unreachable() {
        assert_eq!(Failure::stop(&NodeError::Lost(connection())).code(), Some(Code::OutcomeUnknown));
        assert_eq!(Failure::stop(&NodeError::Unreachable(connection())).code(), Some(Code::Unreachable));
    }

    #[test]
    fn a_closed_pipe_is_no_failure() {
        let gone = Failure::stdout(&ErrorKind::BrokenPipe.into());
        assert_eq!(gone.code(), None);
        let full = Failure::stdout(&ErrorKind::StorageFull.into());
        assert_eq!(full.code(), Some(Code::Other));
    }

    #[test]
    fn a_report_is_one_line_of_text_or_of_json() {
        let failure = Failure::from(WriteError::Unknown { cause: Cause::TimedOut }).detail("key", "a\nb");
        let Failure::Report(report) = failure else { panic!("there is something to tell") };
        let text = format!("{}\n{}", report.line(), report.json());
        expect![[r#"
            kvctl: outcome unknown, it may have been applied: no response before the deadline; read the key before you decide whether to write again
            {"error":{"advice":"read the key before you decide whether to write again","code":"outcome_unknown","exit_code":7,"key":"a\nb","message":"outcome unknown, it may have been applied: no response before the deadline"}}"#]]
        .assert_eq(&text);
    }
}
