//! A violated guarantee, and its description.

use std::fmt::{self, Display, Formatter};

use serde::Serialize;

use super::record::{
    Batch, Call, Comparison, Event, Field, Item, ReadPoint, Reply, Request, Span, Step, Test, Transaction,
    Watch,
};
use crate::row::{self, Row};
use crate::text::{milliseconds, shortened};

/// The maximum number of steps, keys or events that one cell of the table lists.
const MAX_LISTED: usize = 8;

/// A few operations that together violate a guarantee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Anomaly {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// The contradiction, in one sentence.
    pub reason: String,
    /// The operations that the reason refers to, in the order of their calls.
    pub operations: Vec<Row>,
}

/// The guarantees that are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// The order of versions agrees with real time.
    RealTime,
    /// A request takes effect at most once, at the version of its response, and a refused one never.
    ExactlyOnce,
    /// Tests are decided by the state before the transaction.
    Tests,
    /// A read returns the state at its version, with all of each transaction or none.
    Reads,
    /// A watch delivers events in the order of their versions.
    WatchOrdered,
    /// A watch delivers no event twice, and none that did not happen.
    WatchUnique,
    /// A watch omits no event.
    WatchReliable,
    /// A watch delivers the events of one version together.
    WatchAtomic,
    /// A watch begins at the version that was asked for.
    WatchResumable,
    /// A watch delivers no event at or before a bookmark that it has sent.
    WatchBookmarkable,
    /// An event has the previous value that was asked for.
    WatchPrevious,
    /// A lease lasts its TTL from the first send of each answered grant or renewal.
    LeaseDuration,
    /// A lease that has ended stays so.
    LeaseFinality,
    /// A lease that is not renewed ends.
    LeaseExpiry,
    /// Fencing versions grow, and no write of an earlier holder follows a later acquisition.
    Fencing,
}

/// Something that a client has observed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Evidence<'a> {
    Request(&'a Request),
    Watch(&'a Watch),
    Batch(&'a Watch, &'a Batch),
}

impl Guarantee {
    pub(super) fn violated<'a, T>(
        self,
        reason: impl Into<String>,
        evidence: impl IntoIterator<Item = Evidence<'a>>,
    ) -> Result<T, Box<Anomaly>> {
        let mut operations: Vec<Row> = evidence.into_iter().map(Evidence::row).collect();
        operations.sort();
        operations.dedup();
        Err(Box::new(Anomaly { guarantee: self, reason: reason.into(), operations }))
    }
}

impl Anomaly {
    /// A self-contained page with a timeline of the operations.
    #[must_use]
    pub fn html(&self) -> String {
        crate::html::of_rows(&self.reason, &self.operations)
    }
}

impl std::error::Error for Anomaly {}

impl Display for Anomaly {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        row::write_table(f, &self.reason, &self.operations)
    }
}

impl Evidence<'_> {
    fn row(self) -> Row {
        let of_watch = |watch: &Watch, time, answer| Row {
            called: time,
            returned: Some(time),
            client: watch.client,
            key: watch.span.to_string(),
            operation: watch.resumes.map_or("watch".to_owned(), |after| format!("watch after {after}")),
            answer,
            writes: false,
        };
        match self {
            Self::Request(request) => Row {
                called: request.called,
                returned: request.returned,
                client: request.client,
                key: "-".to_owned(),
                operation: request.call.to_string(),
                answer: request.reply.to_string(),
                writes: !matches!(request.call, Call::Read { .. }),
            },
            Self::Watch(watch) => of_watch(watch, watch.called, format!("begins after {}", watch.after)),
            Self::Batch(watch, Batch { received, events, upto }) => {
                of_watch(watch, *received, format!("[{}] up to {upto}", listed(events)))
            }
        }
    }
}

fn listed(elements: impl IntoIterator<Item = impl Display>) -> String {
    let mut elements = elements.into_iter();
    let mut texts: Vec<String> = elements.by_ref().take(MAX_LISTED).map(|each| each.to_string()).collect();
    texts.extend(elements.next().map(|_| "…".to_owned()));
    texts.join(", ")
}

/// The state of a key, in a sentence.
pub(super) fn described(item: Option<&Item>) -> String {
    item.map_or("nothing".to_owned(), |item| {
        let lease = item.lease.map_or(String::new(), |lease| format!(", lease {lease:x}"));
        format!("{item} (put {} since {}{lease})", item.count, item.created)
    })
}

impl Display for Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transaction(transaction) => transaction.fmt(f),
            Self::Read { transaction, at: ReadPoint::Linearizable } => transaction.fmt(f),
            Self::Read { transaction, at: ReadPoint::Since(version) } => {
                write!(f, "since {version}: {transaction}")
            }
            Self::Read { transaction, at: ReadPoint::At(version) } => {
                write!(f, "at {version}: {transaction}")
            }
            Self::Grant { lease, ttl } => write!(f, "grant {lease:x} for {} ms", milliseconds(*ttl)),
            Self::Renew { lease } => write!(f, "renew {lease:x}"),
            Self::Revoke { lease } => write!(f, "revoke {lease:x}"),
            Self::Lock => f.write_str("lock"),
            Self::FencedWrite { token } => write!(f, "write with fencing version {token}"),
        }
    }
}

impl Display for Reply {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done { version, held, reads } => {
                write!(f, "{} at {version}", if *held { "done" } else { "tests failed" })?;
                reads.iter().flatten().try_for_each(|items| write!(f, " [{}]", listed(items)))
            }
            Self::Renewed => f.write_str("renewed"),
            Self::Locked { token } => write!(f, "fencing version {token}"),
            Self::LeaseNotFound { lease } => write!(f, "lease {lease:x} not found"),
            Self::Failed => f.write_str("failed"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl Display for Transaction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.tests.is_empty() {
            return f.write_str(&listed(&self.then));
        }
        write!(f, "if {} then {} else {}", listed(&self.tests), listed(&self.then), listed(&self.otherwise))
    }
}

impl Display for Test {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (field, operand) = match &self.field {
            Field::Version(version) => ("version", version.to_string()),
            Field::Created(version) => ("created", version.to_string()),
            Field::Value(value) => ("value", shortened(value)),
            Field::Lease(lease) => ("lease", lease.map_or("none".to_owned(), |lease| format!("{lease:x}"))),
        };
        let comparison = match self.comparison {
            Comparison::Equal => "=",
            Comparison::NotEqual => "!=",
            Comparison::Less => "<",
            Comparison::Greater => ">",
        };
        write!(f, "{field}({}) {comparison} {operand}", shortened(&self.key))
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value, lease } => {
                write!(f, "put {}={}", shortened(key), shortened(value))?;
                lease.map_or(Ok(()), |lease| write!(f, " with lease {lease:x}"))
            }
            Self::Delete(span) => write!(f, "delete {span}"),
            Self::Get { span, limit, reverse } => {
                write!(f, "get {span}{}", if *reverse { " reversed" } else { "" })?;
                limit.map_or(Ok(()), |limit| write!(f, " limit {limit}"))
            }
        }
    }
}

impl Display for Span {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => f.write_str(&shortened(key)),
            Self::Prefix(prefix) => write!(f, "{}*", shortened(prefix)),
        }
    }
}

impl Display for Item {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}={} at {}", shortened(&self.key), shortened(&self.value), self.version)
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.item {
            Some(item) => write!(f, "put {item}"),
            None => write!(f, "delete {} at {}", shortened(&self.key), self.version),
        }
    }
}
