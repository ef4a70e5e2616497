//! Translates between the terms of the history and those of the client library. Keys in the history lack the
//! prefix.

use bytes::Bytes;
use quorumkv_checker::transactional::{
    Comparison, Event, Field, Item, ReadPoint, Reply, Span, Step, Test, Transaction,
};
use quorumkv_client as kvd;
use quorumkv_client::{Certainty, LeaseId, Op, Rejection, RequestError, Txn, Version};

pub(crate) const DATA: &str = "data/";
pub(crate) const LEASED: &str = "leased/";

/// The number of keys that transactions contend for.
pub(crate) const DATA_KEYS: u8 = 6;

pub(crate) fn data_key(number: u8) -> String {
    format!("{DATA}{number}")
}

/// The keys of one workload.
#[derive(Clone)]
pub(crate) struct Keyspace {
    /// The prefix of the keys in the history.
    keys: String,
    pub(crate) lock: String,
    pub(crate) fenced: String,
}

impl Keyspace {
    pub(crate) fn new(prefix: &str) -> Self {
        Self {
            keys: format!("{prefix}keys/"),
            lock: format!("{prefix}lock"),
            fenced: format!("{prefix}fenced"),
        }
    }

    pub(crate) fn span(&self, span: &Span) -> kvd::Span {
        match span {
            Span::Key(key) => kvd::Span::key(self.key(key)),
            Span::Prefix(prefix) => kvd::Span::prefix(self.key(prefix)),
        }
    }

    pub(crate) fn transaction(&self, Transaction { tests, then, otherwise }: &Transaction) -> Txn {
        let steps = |steps: &[Step]| steps.iter().map(|step| self.step(step)).collect::<Vec<_>>();
        Txn::new()
            .when(tests.iter().map(|test| self.test(test)))
            .then(steps(then))
            .otherwise(steps(otherwise))
    }

    pub(crate) fn reply(&self, response: &kvd::TxnResponse) -> Reply {
        let reads = response.reads.iter().map(|read| self.items(&read.items));
        let reads = (!response.reads_lost).then(|| reads.collect());
        Reply::Done { version: response.version.get(), held: response.succeeded, reads }
    }

    pub(crate) fn items(&self, items: &[kvd::KeyValue]) -> Vec<Item> {
        items.iter().map(|item| self.item(item)).collect()
    }

    pub(crate) fn event(&self, event: &kvd::Event) -> Event {
        let item = self.item(&event.item);
        Event {
            key: item.key.clone(),
            version: item.version,
            item: (event.kind == kvd::EventKind::Put).then_some(item),
            previous: event.previous.as_deref().map(|previous| self.item(previous)),
        }
    }

    fn key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.keys).into()
    }

    fn item(&self, item: &kvd::KeyValue) -> Item {
        // A key without the prefix stays whole, and the check reports it.
        let key = item.key.strip_prefix(self.keys.as_bytes()).unwrap_or(&item.key);
        Item {
            key: String::from_utf8_lossy(key).into_owned(),
            value: String::from_utf8_lossy(&item.value).into_owned(),
            version: item.version.get(),
            created: item.created.get(),
            count: item.count,
            lease: item.lease.map(LeaseId::get),
        }
    }

    fn test(&self, test: &Test) -> kvd::Test {
        let comparison = match test.comparison {
            Comparison::Equal => kvd::Comparison::Equal,
            Comparison::NotEqual => kvd::Comparison::NotEqual,
            Comparison::Less => kvd::Comparison::Less,
            Comparison::Greater => kvd::Comparison::Greater,
        };
        let operand = match &test.field {
            Field::Version(version) => kvd::Operand::Version(Version::new(*version)),
            Field::Created(version) => kvd::Operand::Created(Version::new(*version)),
            Field::Value(value) => kvd::Operand::Value(value.clone().into()),
            Field::Lease(lease) => kvd::Operand::Lease(lease.map(LeaseId::new)),
        };
        kvd::Test { span: kvd::Span::key(self.key(&test.key)), comparison, operand }
    }

    fn step(&self, step: &Step) -> Op {
        match step {
            Step::Put { key, value, lease: None } => Op::put(self.key(key), value.clone()),
            Step::Put { key, value, lease: Some(lease) } => {
                Op::put_with_lease(self.key(key), value.clone(), LeaseId::new(*lease))
            }
            Step::Delete(span) => Op::delete(self.span(span)),
            Step::Get { span, limit, reverse } => {
                let order = if *reverse { kvd::Order::Descending } else { kvd::Order::Ascending };
                Op::get_with(
                    self.span(span),
                    kvd::RangeOptions { limit: limit.unwrap_or(0), order, ..Default::default() },
                )
            }
        }
    }
}

pub(crate) const fn read_point(at: ReadPoint) -> kvd::ReadPoint {
    match at {
        ReadPoint::Linearizable => kvd::ReadPoint::Quorum,
        ReadPoint::Since(version) => kvd::ReadPoint::Since(Version::new(version)),
        ReadPoint::At(version) => kvd::ReadPoint::At(Version::new(version)),
    }
}

/// The response to a request that was committed and has no other result.
pub(crate) const fn committed(version: Version) -> Reply {
    Reply::Done { version: version.get(), held: true, reads: None }
}

/// What an error says about its request.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_or_else`")]
pub(crate) fn refused(error: RequestError) -> Reply {
    match error.rejection() {
        Some(Rejection::LeaseNotFound(lease)) => Reply::LeaseNotFound { lease: lease.get() },
        _ if error.certainty() == Certainty::Unknown => Reply::Unknown,
        _ => Reply::Failed,
    }
}
