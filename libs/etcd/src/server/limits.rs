//! The bounds on what clients can make a node hold.

use std::time::Duration;

use crate::service::RequestLimits;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The slowest upload that is awaited to its end.
pub(super) const MIN_BYTES_PER_SECOND: usize = 4 * KIB;

/// The body of a request that needs no login, where logins count: a name and a password, escaped in JSON.
pub(super) const LOGIN_BYTES: usize = 8 * KIB;

/// How long the small body of a refused request is awaited, so that its HTTP/1.1 connection can be used again.
pub(super) const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// The headers of a request.
pub(super) const HEADER_BYTES: usize = 16 * KIB;

/// The flow-control window of a request. A longer message waits for one of [`LARGE_REQUESTS`] turns.
pub(super) const WINDOW_BYTES: usize = 128 * KIB;

/// The requests longer than their window that a connection receives and executes at once, at most.
pub(super) const LARGE_REQUESTS: usize = 16;

/// What each call may hold outside the budgets, in each direction. Small calls therefore never wait for memory.
pub(super) const FREE_BYTES: usize = 4 * KIB;

/// The unwritten responses of a stream at which its handler has to wait.
pub(super) const STREAM_BACKLOG_BYTES: usize = 64 * KIB;

/// The size that the next message of a stream is expected to have at most.
pub(super) const STREAM_MESSAGE_BYTES: usize = MIB;

/// What a client has to read in each [`Limits::stall`] while the node is short of memory.
pub(super) const PROGRESS_BYTES: usize = MIB;

/// The deadline of a unary call that has none: etcd's, with its default election timeout.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(7);

/// The deadline of a stream or a blocking call that has none.
pub(super) const FOREVER: Duration = Duration::from_hours(10 * 365 * 24);

/// How long an HTTP/1.1 connection may take until the headers of its next request are complete.
pub(super) const IDLE: Duration = Duration::from_mins(10);

/// The longest message from the client of a WebSocket: a watch of a range between two of the longest keys.
pub(super) const SOCKET_MESSAGE_BYTES: usize = 256 * KIB;

/// The largest response has an eighth of the usable memory, so this gives a stream for each 64 KiB of that.
const RESPONSE_BYTES_PER_STREAM: usize = 8 * KIB;

/// The most that [`Limits::node_streams`] grows to, which it reaches at 16 GiB.
const MAX_STREAMS: usize = 1 << 18;

/// The limits that tests lower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The calls of the node that cannot wait for long. Further ones get `too many requests`.
    pub(super) node_calls: usize,
    /// The same for those that can: watches, other streams and locks. They take no place from the others.
    pub(super) node_streams: usize,
    /// The same for the streams that renew leases.
    pub(super) node_renewals: usize,
    /// Requests that are being received or executed. Further ones get `too many requests`.
    pub(super) connection_request_bytes: usize,
    pub(super) node_request_bytes: usize,
    /// See [`LARGE_REQUESTS`].
    pub(super) large_requests: usize,
    /// Responses that are being built or written. Further ones wait.
    pub(super) connection_response_bytes: usize,
    pub(super) node_response_bytes: usize,
    /// The time for the first bytes of a connection.
    pub(super) preface: Duration,
    /// The time for the body of a unary call, besides what its bytes earn at [`MIN_BYTES_PER_SECOND`].
    pub(super) body: Duration,
    /// How long a client may hold memory without progress while the node is short of it.
    pub(super) stall: Duration,
}

impl Limits {
    pub(super) const DEFAULT: Self = Self {
        node_calls: 100_000,
        node_streams: 100_000,
        node_renewals: 100_000,
        connection_request_bytes: 64 * MIB,
        node_request_bytes: 256 * MIB,
        large_requests: LARGE_REQUESTS,
        connection_response_bytes: 32 * MIB,
        node_response_bytes: 128 * MIB,
        preface: Duration::from_secs(20),
        body: Duration::from_secs(30),
        stall: Duration::from_secs(2),
    };

    /// The default limits, with memory for a few of the largest requests, and with as many streams as the node's memory
    /// allows. The size of its largest response is the measure of that.
    pub(super) fn for_node(requests: RequestLimits, response_bytes: usize) -> Self {
        let (usual, largest) = (Self::DEFAULT, requests.message_bytes());
        let connection_request_bytes = usual.connection_request_bytes.max(4 * largest);
        Self {
            node_streams: (response_bytes / RESPONSE_BYTES_PER_STREAM).clamp(usual.node_streams, MAX_STREAMS),
            connection_request_bytes,
            node_request_bytes: usual.node_request_bytes.max(8 * largest),
            large_requests: LARGE_REQUESTS.min(connection_request_bytes / largest),
            ..usual
        }
    }

    /// The concurrent streams of a connection. gRPC clients queue further calls, so one that has only waiting ones
    /// must not get here.
    pub(super) fn connection_calls(&self) -> u32 {
        u32::try_from(self.node_calls + self.node_streams + self.node_renewals).unwrap_or(u32::MAX)
    }
}

impl RequestLimits {
    /// etcd's limit for a gRPC message. A longer one is refused by its prefix.
    pub(crate) const fn message_bytes(self) -> usize {
        self.bytes + 512 * KIB
    }

    /// The text of a request in JSON: room for the longest message in base64, for white space, and for the names of
    /// the fields of further operations.
    pub(super) const fn json_bytes(self) -> usize {
        2 * self.message_bytes() + self.operations.saturating_sub(Self::DEFAULT.operations) * KIB / 2
    }

    /// The comparisons and operations of a transaction at all levels: as many as one that writes may have.
    pub(super) fn elements(self) -> usize {
        (4 * self.operations).max(97_000)
    }

    /// The same for JSON, which takes several values for an element.
    pub(super) fn json_values(self) -> usize {
        (32 * self.operations).max(1 << 16)
    }
}
