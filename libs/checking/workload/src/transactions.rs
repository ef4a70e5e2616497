//! Clients that read and write several of a few keys at a time.

use std::collections::BTreeMap;

use quorumkv_checker::transactional::{
    Call, Comparison, Field, Item, ReadPoint, Reply, Span, Step, Test, Transaction,
};

use crate::actor::Actor;
use crate::keyspace::{DATA, DATA_KEYS, LEASED, data_key};

/// How far a read at an old version goes back at most, in versions.
const MAX_AGE: u64 = 2000;

/// The size of pages, small enough that most ranges have several.
const PAGE_SIZE: u32 = 4;

pub(crate) async fn run(actor: Actor) {
    let mut client = Transactor { actor, known: BTreeMap::new(), seen: 0 };
    while client.actor.pause(1).await {
        let reply = if client.actor.random.bool() { client.write().await } else { client.read().await };
        if let Reply::Done { version, reads, .. } = reply {
            client.seen = client.seen.max(version);
            let items = reads.into_iter().flatten().flatten().filter(|item| item.key.starts_with(DATA));
            client.known.extend(items.map(|item| (item.key.clone(), item)));
        }
    }
    client.actor.client.close().await;
}

/// Writes a key that every watch covers. Returns the version.
pub(crate) async fn touch(actor: &mut Actor) -> Option<u64> {
    let then = vec![actor.put(data_key(0), None)];
    version(&actor.write(Transaction { then, ..Transaction::default() }).await)
}

/// Reads all keys of the history. Returns the version.
pub(crate) async fn read_everything(actor: &Actor) -> Option<u64> {
    version(&read_range(actor, "", ReadPoint::Linearizable, u32::MAX).await)
}

/// Reads the contended keys as they were before a write. It may fail, since that version may be compacted.
pub(crate) async fn read_before(actor: &Actor, written: u64) {
    read_range(actor, DATA, ReadPoint::At(written - 1), PAGE_SIZE).await;
}

const fn version(reply: &Reply) -> Option<u64> {
    match reply {
        Reply::Done { version, .. } => Some(*version),
        _ => None,
    }
}

fn get_prefix(prefix: &str) -> Step {
    Step::Get { span: Span::Prefix(prefix.to_owned()), limit: None, reverse: false }
}

/// Reads a prefix in pages, all of which must be of one version.
async fn read_range(actor: &Actor, prefix: &str, at: ReadPoint, page_size: u32) -> Reply {
    let transaction = Transaction { then: vec![get_prefix(prefix)], ..Transaction::default() };
    actor.record(Call::Read { transaction, at }, actor.api.range(prefix, at, page_size)).await
}

struct Transactor {
    actor: Actor,
    /// The keys as it last saw them. Tests compare with these, so that both branches are taken.
    known: BTreeMap<String, Item>,
    /// The highest version that it has seen.
    seen: u64,
}

impl Transactor {
    async fn write(&mut self) -> Reply {
        let transaction = Transaction { tests: self.tests(), then: self.steps(), otherwise: self.steps() };
        self.actor.write(transaction).await
    }

    async fn read(&mut self) -> Reply {
        let at = match self.actor.random.u8(..4) {
            0 => ReadPoint::Since(self.seen),
            1 if self.actor.shared.has_history => {
                let age = self.actor.random.u64(..MAX_AGE) >> self.actor.random.u8(..10);
                ReadPoint::At(self.seen.saturating_sub(age))
            }
            _ => ReadPoint::Linearizable,
        };
        match self.actor.random.u8(..4) {
            0 => return read_range(&self.actor, DATA, at, PAGE_SIZE).await,
            1 => return read_range(&self.actor, LEASED, at, PAGE_SIZE).await,
            _ => {}
        }
        let transaction = Transaction {
            tests: self.tests(),
            then: vec![self.get(), self.get()],
            otherwise: vec![get_prefix(DATA)],
        };
        let response = self.actor.api.read(&transaction, at);
        self.actor.record(Call::Read { transaction: transaction.clone(), at }, response).await
    }

    fn tests(&mut self) -> Vec<Test> {
        (0..self.actor.random.u8(..3)).map(|_| self.test()).collect()
    }

    fn test(&mut self) -> Test {
        let random = &mut self.actor.random;
        let key = data_key(random.u8(..DATA_KEYS));
        let field = match (self.known.get(&key), random.u8(..4)) {
            (None, _) | (_, 0) => Field::Version(0),
            (Some(item), 1) => Field::Value(item.value.clone()),
            (Some(item), 2) if self.actor.shared.has_history => Field::Created(item.created),
            (Some(item), _) => Field::Version(item.version),
        };
        let comparisons = [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];
        Test { key, comparison: comparisons[random.usize(..comparisons.len())], field }
    }

    /// A branch, which writes each key at most once.
    fn steps(&mut self) -> Vec<Step> {
        let mut keys: Vec<u8> = (0..DATA_KEYS).collect();
        self.actor.random.shuffle(&mut keys);
        keys.truncate(self.actor.random.usize(..4));
        let mut steps: Vec<Step> = (keys.into_iter().map(data_key))
            .map(|key| {
                if self.actor.random.u8(..5) == 0 {
                    Step::Delete(Span::Key(key))
                } else {
                    self.actor.put(key, None)
                }
            })
            .collect();
        if self.actor.random.u8(..40) == 0 {
            steps = vec![Step::Delete(Span::Prefix(DATA.to_owned()))];
        }
        if self.actor.shared.has_history {
            let position = self.actor.random.usize(..=steps.len());
            steps.insert(position, self.get());
        }
        steps
    }

    fn get(&mut self) -> Step {
        let random = &mut self.actor.random;
        let span = if random.bool() {
            Span::Key(data_key(random.u8(..DATA_KEYS)))
        } else {
            Span::Prefix(DATA.to_owned())
        };
        Step::Get { span, limit: random.bool().then(|| random.u32(1..4)), reverse: random.bool() }
    }
}
