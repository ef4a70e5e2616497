//! The requests and responses that protocol versions after 2 add.
//!
//! Programs match [`Request`] and [`Response`] exhaustively, so a new variant there would stop them from
//! compiling. New messages are variants of the non-exhaustive [`ExtensionRequest`] and [`ExtensionResponse`]
//! instead. On the wire, these are one more variant of the base enums, with the index [`EXTENSION_INDEX`].
//! [`AnyRequest`] and [`AnyResponse`] hold either kind.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::value::{EnumAccessDeserializer, U32Deserializer};
use serde::de::{DeserializeSeed, EnumAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::block::{Block, BlockResult, MAX_BLOCK_REQUESTS};
use crate::budget::bounded;
use crate::client::{Consistency, MAX_SCAN_ITEMS, Request, Response, WriteRequest};
use crate::command::{CommandRequest, CommandResult};
use crate::export::{ExportPage, ExportRequest};
use crate::hello::{ACTORS, BLOCKS, COMMIT_TIMES, LISTS_KEYS, TRANSACTIONS};
use crate::history::{CommitTime, HistoryPage, HistoryRequest, HistoryStatus};
use crate::ids::Version;
use crate::lease::{LeaseAnswer, LeaseKeysRequest, LeaseQuery};
use crate::membership::ChangeRequest;
use crate::range::{RangePage, RangeRequest, ReadPoint};
use crate::rejection::Rejection;
use crate::request::Needs;
use crate::transaction::{Transaction, TransactionResult};
use crate::users::actor::Actor;
use crate::users::report::{AccessRows, SecurityStatus, Whoami};
use crate::users::table::Identity;

/// The variant index that introduces an extension, in requests and in responses.
pub const EXTENSION_INDEX: u32 = 127;

/// A request of any protocol version.
pub type AnyRequest = Extended<Request, ExtensionRequest>;

/// A response of any protocol version.
pub type AnyResponse = Extended<Response, ExtensionResponse>;

/// A variant of a base enum, or an extension of that enum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Extended<Base, Extension> {
    /// A message of protocol versions 1 and 2. Its bytes are those of the message alone.
    Base(Base),
    /// A message of a later version.
    Extension(Extension),
}

/// A [`RequestEnvelope`](crate::client::RequestEnvelope) for a request of any version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AnyRequestEnvelope {
    /// Chosen by the client, echoed in the response.
    pub correlation: u64,
    /// How long the client will wait, in milliseconds; the response is sent before that.
    pub timeout_ms: u32,
    /// The request.
    pub body: AnyRequest,
}

/// A [`ResponseEnvelope`](crate::client::ResponseEnvelope) for a response of any version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AnyResponseEnvelope {
    /// The correlation id of the request.
    pub correlation: u64,
    /// The response.
    pub body: AnyResponse,
}

/// A request that a version after 2 adds. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtensionRequest {
    /// As [`Request::Scan`], without values. Since version [`LISTS_KEYS`].
    ScanKeys {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Only keys after this one: the last key of the previous page.
        after: Option<Bytes>,
        /// Maximum number of keys to return; capped at [`MAX_SCAN_ITEMS`], and by the frame's size.
        limit: u32,
        /// The read consistency level.
        consistency: Consistency,
    },
    /// Count the keys that begin with a prefix, in one snapshot. The node responds after a bounded step of
    /// work. If keys remain, it keeps the snapshot for the next step. Since version [`LISTS_KEYS`].
    Count {
        /// The prefix of the keys.
        prefix: Bytes,
        /// Where the previous step has ended; `None` takes a new snapshot.
        cursor: Option<CountCursor>,
        /// Maximum number of keys to count in this step; at least one is counted.
        limit: u32,
        /// The consistency level of a new snapshot.
        consistency: Consistency,
    },
    /// Execute a command; answered with [`ExtensionResponse::Executed`]. Served by the leader; other nodes
    /// forward it. This and the variants up to `As` exist since version [`TRANSACTIONS`].
    Command(CommandRequest),
    /// Execute a transaction that only reads; answered with [`ExtensionResponse::Queried`]. Nothing is logged.
    Query {
        /// The transaction.
        transaction: Transaction,
        /// The state to read.
        at: ReadPoint,
    },
    /// Read one page of a range; answered with [`ExtensionResponse::Range`].
    Range(RangeRequest),
    /// Renew or list leases; answered with [`ExtensionResponse::Lease`]. Served by the leader; other nodes
    /// forward it.
    Lease(LeaseQuery),
    /// List the keys of a lease, linearizably; answered with [`ExtensionResponse::Keys`].
    LeaseKeys(LeaseKeysRequest),
    /// Read the changes of one key, linearizably; answered with [`ExtensionResponse::History`].
    History(HistoryRequest),
    /// Read the settings and the size of the history, linearizably; answered with
    /// [`ExtensionResponse::HistoryStatus`].
    HistoryStatus,
    /// Read one page of a backup; answered with [`ExtensionResponse::Exported`].
    Export(ExportRequest),
    /// Turn this connection into a [watch stream](crate::watch); answered with
    /// [`ExtensionResponse::WatchStreamOpened`]. It must be the connection's first request.
    OpenWatchStream,
    /// Read all users and roles, linearizably; answered with [`ExtensionResponse::Access`].
    ReadAccess {
        /// Whether the node keeps the snapshot, so that a backup can [export](Self::Export) the keys from it.
        keeps_snapshot: bool,
    },
    /// Request the caller's name and rights; answered with [`ExtensionResponse::Whoami`].
    Whoami,
    /// Request the security status of this node; answered with [`ExtensionResponse::Security`].
    Security,
    /// A user's request that a node forwards, so that the leader checks the user's rights. It is answered as that
    /// request is. Clients may not send it.
    As {
        /// The user.
        user: Identity,
        /// The request.
        request: UserRequest,
    },
    /// Transactions that a node forwards together; answered with [`ExtensionResponse::Block`]. Clients may not send
    /// it. Since version [`BLOCKS`].
    Block(Block),
    /// Ask when this node saw versions committed; answered with [`ExtensionResponse::CommitTimes`]. Since version
    /// [`COMMIT_TIMES`].
    CommitTimes(#[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")] Vec<Version>),
    /// A request that a node forwards, with the actor that the leader judges. It is answered as that request is.
    /// Clients may not send it. Since version [`ACTORS`], in which it takes the place of `As` and `Block`.
    Forwarded {
        /// The author of the request.
        actor: Actor,
        /// The request.
        request: ForwardedRequest,
    },
}

/// A request that a node forwards to the leader. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ForwardedRequest {
    /// A write, a command or a query about leases.
    Single(UserRequest),
    /// The requests of a [`Block`].
    Block(#[serde(deserialize_with = "bounded::<_, _, MAX_BLOCK_REQUESTS>")] Vec<CommandRequest>),
    /// [`Request::Change`]
    Change {
        /// The change to make.
        request: ChangeRequest,
        /// Whether only to validate the change.
        dry_run: bool,
    },
}

/// A request whose rights the leader checks. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum UserRequest {
    /// [`Request::Write`]
    Write(WriteRequest),
    /// [`ExtensionRequest::Command`]
    Command(CommandRequest),
    /// [`ExtensionRequest::Lease`]
    Lease(LeaseQuery),
}

/// A response that a version after 2 adds. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtensionResponse {
    /// One page of keys.
    Keys(KeyPage),
    /// One step of a count.
    Counted(CountStep),
    /// The request was rejected, and changed nothing. A retry gets the same answer.
    Rejected {
        /// The machine-readable reason.
        reason: Rejection,
        /// The human-readable reason, with advice.
        message: String,
    },
    /// The command is committed.
    Executed(CommandResult),
    /// The result of a transaction that only reads.
    Queried(TransactionResult),
    /// One page of a range.
    Range(RangePage),
    /// The answer to a query about leases.
    Lease(LeaseAnswer),
    /// One page of a key's changes.
    History(HistoryPage),
    /// The settings and the size of the history.
    HistoryStatus(HistoryStatus),
    /// One page of a backup.
    Exported(ExportPage),
    /// All further frames are those of a [watch stream](crate::watch).
    WatchStreamOpened,
    /// All users and roles.
    Access(AccessRows),
    /// The caller's name and rights.
    Whoami(Whoami),
    /// The node's security status.
    Security(SecurityStatus),
    /// All requests of a block are committed or have failed.
    Block(BlockResult),
    /// The time of each requested version, in order.
    CommitTimes(#[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")] Vec<CommitTime>),
}

/// One page of a scan without values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyPage {
    /// Keys in order.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub items: Vec<KeyItem>,
    /// Whether there are more after the last.
    pub more: bool,
    /// The version of the snapshot that this page shows.
    pub at: Version,
}

/// A key without its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyItem {
    /// The key.
    pub key: Bytes,
    /// The version of the entry that wrote it.
    pub version: Version,
}

/// One step of a count.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountStep {
    /// The number of keys in this step alone.
    pub keys: u64,
    /// Where the next step begins; `None` if no keys remain.
    pub next: Option<CountCursor>,
    /// The version of the snapshot.
    pub at: Version,
}

/// The position of an unfinished count. Only the node that returned it can continue from it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountCursor {
    /// The snapshot that the node keeps.
    pub snapshot: u64,
    /// The last key that was counted.
    pub after: Bytes,
}

impl From<Request> for AnyRequest {
    fn from(request: Request) -> Self {
        Self::Base(request)
    }
}

impl From<ExtensionRequest> for AnyRequest {
    fn from(request: ExtensionRequest) -> Self {
        Self::Extension(request)
    }
}

impl From<UserRequest> for AnyRequest {
    fn from(request: UserRequest) -> Self {
        match request {
            UserRequest::Write(request) => Request::Write(request).into(),
            UserRequest::Command(request) => ExtensionRequest::Command(request).into(),
            UserRequest::Lease(query) => ExtensionRequest::Lease(query).into(),
        }
    }
}

impl From<ForwardedRequest> for AnyRequest {
    fn from(request: ForwardedRequest) -> Self {
        match request {
            ForwardedRequest::Single(request) => request.into(),
            ForwardedRequest::Block(requests) => {
                ExtensionRequest::Block(Block { user: None, requests }).into()
            }
            ForwardedRequest::Change { request, dry_run } => Request::Change { request, dry_run }.into(),
        }
    }
}

impl From<Response> for AnyResponse {
    fn from(response: Response) -> Self {
        Self::Base(response)
    }
}

impl From<ExtensionResponse> for AnyResponse {
    fn from(response: ExtensionResponse) -> Self {
        Self::Extension(response)
    }
}

impl From<Rejection> for ExtensionResponse {
    fn from(reason: Rejection) -> Self {
        Self::Rejected { reason, message: reason.to_string() }
    }
}

impl AnyRequest {
    /// As [`Request::needs`].
    #[must_use]
    pub const fn needs(&self) -> Needs {
        let request = match self {
            Self::Base(request) => return request.needs(),
            Self::Extension(request) => request,
        };
        match request {
            ExtensionRequest::Count { cursor: Some(_), .. }
            | ExtensionRequest::Export(ExportRequest { cursor: Some(_), .. })
            | ExtensionRequest::Whoami
            | ExtensionRequest::CommitTimes(_)
            | ExtensionRequest::Security => Needs::Nobody,
            ExtensionRequest::ScanKeys { consistency, .. } | ExtensionRequest::Count { consistency, .. } => {
                match consistency {
                    Consistency::Quorum => Needs::Majority,
                    Consistency::Local => Needs::Nobody,
                }
            }
            ExtensionRequest::Query { at, .. } | ExtensionRequest::Range(RangeRequest { at, .. }) => {
                at.needs()
            }
            ExtensionRequest::Command(_)
            | ExtensionRequest::Lease(_)
            | ExtensionRequest::As { .. }
            | ExtensionRequest::Forwarded { .. }
            | ExtensionRequest::Block(_) => Needs::Leader,
            ExtensionRequest::LeaseKeys(_)
            | ExtensionRequest::History(_)
            | ExtensionRequest::HistoryStatus
            | ExtensionRequest::Export(_)
            | ExtensionRequest::OpenWatchStream
            | ExtensionRequest::ReadAccess { .. } => Needs::Majority,
        }
    }

    /// As [`Request::since`].
    #[must_use]
    pub const fn since(&self) -> u16 {
        match self {
            Self::Base(request) => request.since(),
            Self::Extension(ExtensionRequest::ScanKeys { .. } | ExtensionRequest::Count { .. }) => LISTS_KEYS,
            Self::Extension(ExtensionRequest::Block(_)) => BLOCKS,
            Self::Extension(ExtensionRequest::CommitTimes(_)) => COMMIT_TIMES,
            Self::Extension(ExtensionRequest::Forwarded { .. }) => ACTORS,
            Self::Extension(_) => TRANSACTIONS,
        }
    }

    /// As [`Request::operation`].
    #[must_use]
    pub const fn operation(&self) -> &'static str {
        let request = match self {
            Self::Base(request) => return request.operation(),
            Self::Extension(request) => request,
        };
        match request {
            ExtensionRequest::ScanKeys { .. } => "scan_keys",
            ExtensionRequest::Count { .. } => "count",
            ExtensionRequest::As { request: UserRequest::Write(_), .. } => "write",
            ExtensionRequest::Command(request)
            | ExtensionRequest::As { request: UserRequest::Command(request), .. } => {
                request.command.operation()
            }
            ExtensionRequest::Block(_) => "transaction",
            ExtensionRequest::Forwarded { .. } => "forwarded",
            ExtensionRequest::Query { .. } => "query",
            ExtensionRequest::Range(_) => "range",
            ExtensionRequest::Lease(query)
            | ExtensionRequest::As { request: UserRequest::Lease(query), .. } => match query {
                LeaseQuery::Renew { .. } => "lease_renew",
                LeaseQuery::List { .. } => "lease_list",
            },
            ExtensionRequest::LeaseKeys(_) => "lease_keys",
            ExtensionRequest::History(_) => "history",
            ExtensionRequest::HistoryStatus => "history_status",
            ExtensionRequest::CommitTimes(_) => "commit_times",
            ExtensionRequest::Export(_) => "export",
            ExtensionRequest::OpenWatchStream => "watch",
            ExtensionRequest::ReadAccess { .. } => "access_read",
            ExtensionRequest::Whoami => "whoami",
            ExtensionRequest::Security => "security",
        }
    }

    /// As [`Request::lengths`]. A transaction reports its longest key and its longest value.
    #[must_use]
    pub fn lengths(&self) -> (usize, usize) {
        let request = match self {
            Self::Base(request) => return request.lengths(),
            Self::Extension(request) => request,
        };
        let longest = |key: &Bytes, after: Option<&Bytes>| (key.len().max(after.map_or(0, Bytes::len)), 0);
        match request {
            ExtensionRequest::ScanKeys { prefix, after, .. } => longest(prefix, after.as_ref()),
            ExtensionRequest::Count { prefix, cursor, .. } => {
                longest(prefix, cursor.as_ref().map(|cursor| &cursor.after))
            }
            ExtensionRequest::As { request: UserRequest::Write(WriteRequest { write, .. }), .. } => {
                (write.key().len(), write.value().map_or(0, Bytes::len))
            }
            ExtensionRequest::Command(request)
            | ExtensionRequest::As { request: UserRequest::Command(request), .. } => {
                request.command.lengths()
            }
            ExtensionRequest::Block(block) => {
                let lengths = block.requests.iter().map(|request| request.command.lengths());
                lengths.fold((0, 0), |longest, (key, value)| (longest.0.max(key), longest.1.max(value)))
            }
            ExtensionRequest::Forwarded { request, .. } => Self::from(request.clone()).lengths(),
            ExtensionRequest::Query { transaction, .. } => transaction.lengths(),
            ExtensionRequest::Range(request) => (request.span.key_length(), 0),
            ExtensionRequest::History(request) => longest(&request.key, None),
            ExtensionRequest::Export(request) => longest(&request.prefix, None),
            ExtensionRequest::Lease(_)
            | ExtensionRequest::LeaseKeys(_)
            | ExtensionRequest::CommitTimes(_)
            | ExtensionRequest::HistoryStatus
            | ExtensionRequest::OpenWatchStream
            | ExtensionRequest::ReadAccess { .. }
            | ExtensionRequest::Whoami
            | ExtensionRequest::Security
            | ExtensionRequest::As { request: UserRequest::Lease(_), .. } => (0, 0),
        }
    }
}

impl<Base: Serialize, Extension: Serialize> Serialize for Extended<Base, Extension> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Base(base) => base.serialize(serializer),
            Self::Extension(extension) => {
                serializer.serialize_newtype_variant("Extended", EXTENSION_INDEX, "Extension", extension)
            }
        }
    }
}

impl<'de, Base: Deserialize<'de>, Extension: Deserialize<'de>> Deserialize<'de>
    for Extended<Base, Extension>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // postcard identifies variants by their index, and needs no names.
        deserializer.deserialize_enum("Extended", &[], ExtendedVisitor(PhantomData))
    }
}

struct ExtendedVisitor<Base, Extension>(PhantomData<(Base, Extension)>);

impl<'de, Base: Deserialize<'de>, Extension: Deserialize<'de>> Visitor<'de>
    for ExtendedVisitor<Base, Extension>
{
    type Value = Extended<Base, Extension>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a variant of an enum, or its extension")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
        match access.variant()? {
            (EXTENSION_INDEX, content) => content.newtype_variant().map(Extended::Extension),
            (index, content) => {
                Base::deserialize(EnumAccessDeserializer::new(IndexedVariant { index, content }))
                    .map(Extended::Base)
            }
        }
    }
}

/// A variant whose index was already read. It gives that index to the decoder of the base enum.
struct IndexedVariant<Content> {
    index: u32,
    content: Content,
}

impl<'de, Content: VariantAccess<'de>> EnumAccess<'de> for IndexedVariant<Content> {
    type Error = Content::Error;
    type Variant = Content;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Content), Content::Error> {
        Ok((seed.deserialize(U32Deserializer::<Content::Error>::new(self.index))?, self.content))
    }
}
