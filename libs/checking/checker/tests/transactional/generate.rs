//! Generates correct histories: a sequential store executes random requests, whose calls and responses overlap.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorumkv_checker::transactional::{
    Batch, Call, Comparison, Event, Field, History, Item, Period, ReadPoint, Reply, Request, Span, Step,
    Test, Transaction, Watch,
};

/// The time between two requests, and the maximum delay of a message.
pub(crate) const TICK: u64 = 1_000_000;
const MAX_DELAY: u64 = 4 * TICK;

pub(crate) const TTL: u64 = 40 * TICK;

type Keys = BTreeMap<String, Item>;

/// A correct history with about this many requests. With `watched`, its watches see everything. Otherwise they
/// have gaps, so that the versions of some expiries are unknown.
pub(crate) fn good(seed: u64, requests: usize, watched: bool) -> History {
    let mut random = Rng::with_seed(seed);
    let history = History { has_history: random.bool(), ..History::default() };
    let mut world = World { random, history, now: 10 * TICK, version: 1, ..World::default() };
    for _ in 0..requests {
        world.step();
    }
    world.now += 2 * MAX_DELAY;
    world.read(all(""), ReadPoint::Linearizable);
    world.watch(&Span::Prefix(String::new()), watched);
    world.watch(&Span::Key("data/1".to_owned()), watched);
    world.history.healthy.push(Period { from: 0, to: world.now });
    world.history
}

#[derive(Default)]
struct World {
    random: Rng,
    history: History,
    now: u64,
    version: u64,
    keys: Keys,
    /// The deadlines of the live leases.
    leases: BTreeMap<u64, u64>,
    granted: u64,
    /// The last fencing version.
    holder: u64,
    receipts: u64,
    /// All changes, with their times.
    log: Vec<(u64, Event)>,
    /// An earlier state, with its version.
    old: (u64, Keys),
}

fn all(prefix: &str) -> Transaction {
    let get = Step::Get { span: Span::Prefix(prefix.to_owned()), limit: None, reverse: false };
    Transaction { then: vec![get], ..Transaction::default() }
}

impl World {
    fn step(&mut self) {
        self.now += TICK;
        let due: Vec<u64> =
            self.leases.iter().filter(|(_, end)| **end < self.now).map(|(id, _)| *id).collect();
        due.into_iter().for_each(|lease| self.end_lease(lease));
        // Other clients write as well.
        self.version += self.random.u64(..2);
        let lease = self.granted.saturating_sub(self.random.u64(..4));
        match self.random.u8(..32) {
            0..12 => {
                let transaction =
                    Transaction { tests: self.tests(), then: self.steps(), otherwise: self.steps() };
                self.write(transaction);
            }
            12..16 => {
                let transaction =
                    Transaction { tests: self.tests(), then: vec![self.get()], otherwise: all("data/").then };
                self.read(transaction, ReadPoint::Linearizable);
            }
            16 | 17 => self.read(all("leased/"), ReadPoint::Linearizable),
            18 => self.read(all("data/"), ReadPoint::At(self.old.0)),
            19 => self.read(all("leased/"), ReadPoint::Since(self.old.0)),
            20 => self.old = (self.version, self.keys.clone()),
            21 | 22 => self.grant(),
            23..28 if lease > 0 => self.use_lease(lease),
            28 => {
                self.version += 1;
                self.holder = self.version;
                self.record(Call::Lock, Reply::Locked { token: self.holder });
            }
            _ => {
                self.version += 1;
                let token = self.holder.saturating_sub(self.random.u64(..2));
                let reply = Reply::Done { version: self.version, held: token == self.holder, reads: None };
                self.record(Call::FencedWrite { token }, reply);
            }
        }
    }

    fn record(&mut self, call: Call, reply: Reply) {
        let called = self.now - self.random.u64(1..MAX_DELAY);
        let returned = (reply != Reply::Unknown).then(|| self.now + self.random.u64(1..MAX_DELAY));
        self.history.requests.push(Request { client: self.random.u32(..8), called, returned, call, reply });
    }

    fn done(&mut self, call: Call) {
        self.record(call, Reply::Done { version: self.version, held: true, reads: None });
    }

    fn key(&mut self) -> String {
        format!("data/{}", self.random.u8(..5))
    }

    fn put(&mut self, key: String, lease: Option<u64>) -> Step {
        Step::Put { key, value: format!("{:x}", self.random.u64(..)), lease }
    }

    fn get(&mut self) -> Step {
        let limit = self.random.bool().then(|| self.random.u32(1..3));
        Step::Get { span: Span::Prefix("data/".to_owned()), limit, reverse: self.random.bool() }
    }

    fn tests(&mut self) -> Vec<Test> {
        let key = self.key();
        let item = self.keys.get(&key);
        let field = match self.random.u8(..3) {
            0 => Field::Version(item.map_or(0, |item| item.version)),
            1 => Field::Created(self.old.0),
            _ => Field::Value(item.map_or(String::new(), |item| item.value.clone())),
        };
        let comparisons = [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];
        let mut tests = vec![Test { key, comparison: comparisons[self.random.usize(..4)], field }];
        if self.random.u8(..4) == 0 {
            let lease = self.granted.saturating_sub(self.random.u64(..4));
            let (key, field) = (format!("leased/{lease}/a"), Field::Lease(Some(lease)));
            tests.push(Test { key, comparison: Comparison::Equal, field });
        }
        tests
    }

    fn steps(&mut self) -> Vec<Step> {
        let first = self.random.u8(..4);
        let [first, second] = [first, first + 1].map(|key| format!("data/{key}"));
        match self.random.u8(..8) {
            0 => vec![Step::Delete(Span::Prefix("data/".to_owned())), self.get()],
            1 | 2 => vec![self.put(first, None), Step::Delete(Span::Key(second))],
            _ => vec![self.put(second, None), self.get(), self.put(first, None)],
        }
    }

    fn write(&mut self, mut transaction: Transaction) {
        let receipt = format!("receipt/{}", self.receipts);
        transaction.then.push(self.put(receipt.clone(), None));
        transaction.otherwise.push(self.put(receipt, None));
        let (takes_effect, reply) = match self.random.u8(..20) {
            0 => (false, Some(Reply::Failed)),
            1 => (false, Some(Reply::Unknown)),
            2 => (true, Some(Reply::Unknown)),
            _ => (true, None),
        };
        self.receipts += u64::from(reply == Some(Reply::Unknown));
        self.version += u64::from(takes_effect);
        let executed = takes_effect.then(|| self.execute(&transaction));
        self.record(Call::Transaction(transaction), reply.or(executed).expect("it has a reply"));
    }

    fn read(&mut self, transaction: Transaction, at: ReadPoint) {
        let is_old = at != ReadPoint::Linearizable;
        let travel = |world: &mut Self| {
            if is_old {
                std::mem::swap(&mut world.version, &mut world.old.0);
                std::mem::swap(&mut world.keys, &mut world.old.1);
            }
        };
        travel(self);
        let reply = self.execute(&transaction);
        travel(self);
        self.record(Call::Read { transaction, at }, reply);
    }

    fn execute(&mut self, transaction: &Transaction) -> Reply {
        let held = transaction.tests.iter().all(|test| self.holds(test));
        let mut reads = Vec::new();
        for step in transaction.branch(held) {
            match step {
                Step::Put { key, value, lease } => {
                    let (key, value, lease, version) = (key.clone(), value.clone(), *lease, self.version);
                    let mut item =
                        Item { key: key.clone(), value, version, created: version, count: 1, lease };
                    if let Some(old) = self.keys.get(&key).filter(|_| self.history.has_history) {
                        (item.created, item.count) = (old.created, old.count + 1);
                    }
                    let previous = self.keys.insert(key.clone(), item.clone());
                    self.log.push((self.now, Event { key, version, item: Some(item), previous }));
                }
                Step::Delete(span) => self.delete(|item| span.contains(&item.key)),
                Step::Get { span, limit, reverse } => {
                    let mut items: Vec<Item> =
                        self.keys.values().filter(|item| span.contains(&item.key)).cloned().collect();
                    if *reverse {
                        items.reverse();
                    }
                    items.truncate(limit.unwrap_or(u32::MAX) as usize);
                    reads.push(items);
                }
            }
        }
        Reply::Done { version: self.version, held, reads: Some(reads) }
    }

    fn holds(&self, test: &Test) -> bool {
        let item = self.keys.get(&test.key);
        let ordering = match &test.field {
            Field::Version(version) => Some(item.map_or(0, |item| item.version).cmp(version)),
            Field::Created(version) => Some(item.map_or(0, |item| item.created).cmp(version)),
            Field::Lease(lease) => Some(item.and_then(|item| item.lease).cmp(lease)),
            Field::Value(value) => item.map(|item| item.value.cmp(value)),
        };
        ordering.is_some_and(|ordering| match test.comparison {
            Comparison::Equal => ordering.is_eq(),
            Comparison::NotEqual => ordering.is_ne(),
            Comparison::Less => ordering.is_lt(),
            Comparison::Greater => ordering.is_gt(),
        })
    }

    fn delete(&mut self, matches: impl Fn(&Item) -> bool) {
        for item in self.keys.values().filter(|item| matches(item)) {
            let event = Event {
                key: item.key.clone(),
                version: self.version,
                item: None,
                previous: Some(item.clone()),
            };
            self.log.push((self.now, event));
        }
        self.keys.retain(|_, item| !matches(item));
    }

    fn grant(&mut self) {
        self.granted += 1;
        self.version += 1;
        let lease = self.granted;
        self.leases.insert(lease, self.now + TTL);
        self.done(Call::Grant { lease, ttl: TTL });
        let then = ["a", "b"].map(|name| self.put(format!("leased/{lease}/{name}"), Some(lease))).into();
        self.write(Transaction { then, ..Transaction::default() });
    }

    fn use_lease(&mut self, lease: u64) {
        let revokes = self.random.u8(..8) == 0;
        let call = if revokes { Call::Revoke { lease } } else { Call::Renew { lease } };
        if !self.leases.contains_key(&lease) {
            self.record(call, Reply::LeaseNotFound { lease });
        } else if revokes {
            self.end_lease(lease);
            if self.random.bool() { self.done(call) } else { self.record(call, Reply::Unknown) }
        } else {
            self.leases.insert(lease, self.now + TTL);
            self.record(call, Reply::Renewed);
        }
    }

    fn end_lease(&mut self, lease: u64) {
        self.version += 1;
        self.leases.remove(&lease);
        self.delete(|item| item.lease == Some(lease));
    }

    /// Adds a chain of watches, each of which resumes the one before.
    fn watch(&mut self, span: &Span, is_complete: bool) {
        let mut cursor = 0;
        while cursor < self.version {
            let previous = self.random.bool();
            let (after, mut batches) = (cursor, Vec::new());
            while cursor < self.version && batches.len() < 20 {
                let upto = (cursor + self.random.u64(1..8)).min(self.version);
                let index = |version| self.log.partition_point(|(_, event)| event.version <= version);
                let changes = &self.log[index(cursor)..index(upto)];
                let received = changes.last().map_or(self.now, |(time, _)| time + 1);
                let events =
                    (changes.iter().filter(|(_, event)| span.contains(&event.key))).map(|(_, event)| Event {
                        previous: event.previous.clone().filter(|_| previous),
                        ..event.clone()
                    });
                batches.push(Batch { received, events: events.collect(), upto });
                cursor = upto;
            }
            let (span, resumes) = (span.clone(), (after > 0).then_some(after));
            self.history.watches.push(Watch {
                client: 9,
                called: 0,
                span,
                previous,
                resumes,
                after,
                batches,
            });
            cursor += if is_complete { 0 } else { self.random.u64(..200) };
        }
    }
}
