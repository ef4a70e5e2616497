//! What the clients of a transactional history record. Times are nanoseconds on one monotonic clock.

use serde::{Deserialize, Serialize};

/// Everything that the clients have sent and received. Its keys did not exist before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The requests, in any order.
    pub requests: Vec<Request>,
    /// The watches.
    pub watches: Vec<Watch>,
    /// The periods in which one leader kept committing. Only in these must a lease expire on time.
    pub healthy: Vec<Period>,
    /// Whether the cluster kept history throughout, so that keys have a creation and a count.
    pub has_history: bool,
}

/// An interval of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Its start.
    pub from: u64,
    /// Its end.
    pub to: u64,
}

/// One request, with all of its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The client.
    pub client: u32,
    /// When it was first sent.
    pub called: u64,
    /// When the response came; `None` if the outcome is unknown.
    pub returned: Option<u64>,
    /// The request.
    pub call: Call,
    /// The response.
    pub reply: Reply,
}

/// The kinds of requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// A transaction that may write. It takes a version, whichever branch is executed.
    Transaction(Transaction),
    /// A transaction that only reads.
    Read {
        /// The transaction.
        transaction: Transaction,
        /// The state to read.
        at: ReadPoint,
    },
    /// Creates a lease.
    Grant {
        /// Its identity. It is only meaningful if the grant was answered.
        lease: u64,
        /// Its time to live, in nanoseconds.
        ttl: u64,
    },
    /// Restarts the TTL of a lease.
    Renew {
        /// The lease.
        lease: u64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke {
        /// The lease.
        lease: u64,
    },
    /// Acquires the history's one lock, whose keys are not part of the history.
    Lock,
    /// Writes a key outside the history, if the lock is still held.
    FencedWrite {
        /// The fencing version of the acquisition.
        token: u64,
    },
}

/// The state that a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadPoint {
    /// The newest.
    Linearizable,
    /// Any that includes this version.
    Since(u64),
    /// Exactly this version.
    At(u64),
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The request was committed at a version, or has read that version.
    Done {
        /// The version.
        version: u64,
        /// Whether all tests held; true if there are none.
        held: bool,
        /// The results of the gets that were executed; `None` if the node could not provide them.
        reads: Option<Vec<Vec<Item>>>,
    },
    /// The lease was renewed.
    Renewed,
    /// The lock was acquired.
    Locked {
        /// The fencing version.
        token: u64,
    },
    /// The request had no effect, because this lease has ended.
    LeaseNotFound {
        /// The lease.
        lease: u64,
    },
    /// The request certainly had no effect.
    Failed,
    /// The request may have taken effect, or may still.
    Unknown,
}

/// A condition with two branches. The tests see the state before the transaction; a get sees earlier steps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The tests.
    pub tests: Vec<Test>,
    /// The steps if all tests hold.
    pub then: Vec<Step>,
    /// The steps otherwise.
    pub otherwise: Vec<Step>,
}

/// A comparison of one field of a key. An absent key has version 0, no lease, and fails every test of its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Test {
    /// The key.
    pub key: String,
    /// How the field must compare with the operand.
    pub comparison: Comparison,
    /// The field, and the operand.
    pub field: Field,
}

/// How a field must compare with an operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Comparison {
    /// `field == operand`
    Equal,
    /// `field != operand`
    NotEqual,
    /// `field < operand`
    Less,
    /// `field > operand`
    Greater,
}

/// A field of an [`Item`], with an operand.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Field {
    /// The version of the last put.
    Version(u64),
    /// The version of the creation.
    Created(u64),
    /// The value.
    Value(String),
    /// The lease.
    Lease(Option<u64>),
}

/// One step of a branch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Sets a key.
    Put {
        /// The key.
        key: String,
        /// A value that no other put has.
        value: String,
        /// The key's lease.
        lease: Option<u64>,
    },
    /// Deletes keys.
    Delete(Span),
    /// Reads keys.
    Get {
        /// The keys.
        span: Span,
        /// The maximum number of keys.
        limit: Option<u32>,
        /// Whether to start at the last key.
        reverse: bool,
    },
}

/// A set of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Span {
    /// One key.
    Key(String),
    /// The keys with a prefix.
    Prefix(String),
}

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
    /// The version of the last put.
    pub version: u64,
    /// The version of its creation.
    pub created: u64,
    /// The number of puts since its creation, from 1.
    pub count: u64,
    /// Its lease.
    pub lease: Option<u64>,
}

/// A watch that was created, and everything that it has delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The client.
    pub client: u32,
    /// When it was requested.
    pub called: u64,
    /// The keys.
    pub span: Span,
    /// Whether it asked for previous values.
    pub previous: bool,
    /// The version after which it asked to begin; `None` for the present.
    pub resumes: Option<u64>,
    /// The version after which it began.
    pub after: u64,
    /// The deliveries, in order.
    pub batches: Vec<Batch>,
}

/// One delivery of a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// When it was received.
    pub received: u64,
    /// The events; none for a progress notification.
    pub events: Vec<Event>,
    /// The bookmark: all events up to this version have been delivered.
    pub upto: u64,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The key.
    pub key: String,
    /// The version of the change.
    pub version: u64,
    /// The key afterwards; `None` if it was deleted.
    pub item: Option<Item>,
    /// The key before, if it existed and the watch asked for it.
    pub previous: Option<Item>,
}

impl History {
    pub(super) fn batches(&self) -> impl Iterator<Item = (&Watch, &Batch)> {
        self.watches.iter().flat_map(|watch| watch.batches.iter().map(move |batch| (watch, batch)))
    }
}

impl Request {
    /// The version in the response.
    #[must_use]
    pub const fn version(&self) -> Option<u64> {
        match self.reply {
            Reply::Done { version, .. } => Some(version),
            _ => None,
        }
    }

    /// Whether it must see everything that was committed before it was called.
    pub(super) const fn is_linearizable(&self) -> bool {
        !matches!(self.call, Call::Read { at: ReadPoint::Since(_) | ReadPoint::At(_), .. })
    }

    /// The results of its gets.
    pub(super) fn reads(&self) -> Option<&[Vec<Item>]> {
        match &self.reply {
            Reply::Done { reads, .. } => reads.as_deref(),
            _ => None,
        }
    }
}

impl Transaction {
    /// The steps that are executed if the tests held, or did not.
    #[must_use]
    pub fn branch(&self, held: bool) -> &[Step] {
        if held { &self.then } else { &self.otherwise }
    }
}

impl Span {
    /// Whether the key is in this span.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

impl Watch {
    /// The version up to which it has delivered all events.
    #[must_use]
    pub fn cursor(&self) -> u64 {
        self.batches.last().map_or(self.after, |batch| batch.upto)
    }
}
