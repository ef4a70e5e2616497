//! Replays the requests on the model in the order of their versions, and compares the responses.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::anomaly::{Anomaly, Evidence, Guarantee, described};
use super::order::{Occurrence, Position};
use super::record::{Call, Event, History, Item, Request, Span, Step, Transaction};
use super::store::{Store, holds};

/// The result of a replay.
#[derive(Default)]
pub(super) struct Replayed<'a> {
    /// Every change whose version is known, in order, with its previous value and its cause.
    pub(super) changes: Vec<(Event, Evidence<'a>)>,
    pub(super) leases: BTreeMap<u64, LeaseTrace<'a>>,
}

/// What the versions tell about a lease.
#[derive(Default)]
pub(super) struct LeaseTrace<'a> {
    pub(super) keys: BTreeSet<String>,
    /// The highest version at which it is known to have existed.
    pub(super) alive_at: u64,
    /// The linearizable request with the latest call among those that saw it exist.
    pub(super) last_alive: Option<&'a Request>,
    pub(super) end: Option<LeaseEnd<'a>>,
}

/// The end of a lease.
#[derive(Clone, Copy)]
pub(super) struct LeaseEnd<'a> {
    pub(super) version: u64,
    /// Whether it ended at `version`. Otherwise it ended at some version up to that.
    pub(super) is_exact: bool,
    pub(super) seen: Evidence<'a>,
}

pub(super) fn replay<'a>(history: &History, order: &[Position<'a>]) -> Result<Replayed<'a>, Box<Anomaly>> {
    let mut replay = Replay {
        store: Store::new(history.has_history),
        causes: HashMap::new(),
        result: Replayed::default(),
    };
    for Position { version, occurrence } in order {
        let version = *version;
        match *occurrence {
            Occurrence::Expiry { lease, seen } => {
                replay.end_lease(lease, LeaseEnd { version, is_exact: true, seen });
            }
            Occurrence::Write { request, held } | Occurrence::Read { request, held } => match &request.call {
                Call::Transaction(transaction) => {
                    let before = version.saturating_sub(1);
                    replay.execute(&Execution { request, transaction, held, before, version })?;
                }
                Call::Read { transaction, .. } => {
                    replay.execute(&Execution { request, transaction, held, before: version, version })?;
                }
                // It has deleted no key, and its version is that of an earlier change.
                Call::Revoke { .. } if matches!(occurrence, Occurrence::Read { .. }) => {}
                Call::Revoke { lease } => {
                    replay.use_lease(*lease, request, version.saturating_sub(1))?;
                    replay.end_lease(
                        *lease,
                        LeaseEnd { version, is_exact: true, seen: Evidence::Request(request) },
                    );
                }
                Call::Grant { .. } | Call::Renew { .. } | Call::Lock | Call::FencedWrite { .. } => {}
            },
        }
    }
    Ok(replay.result)
}

struct Replay<'a> {
    store: Store,
    /// The cause of each key's last change.
    causes: HashMap<String, Evidence<'a>>,
    result: Replayed<'a>,
}

/// A transaction as the cluster claims to have executed it.
struct Execution<'a> {
    request: &'a Request,
    transaction: &'a Transaction,
    held: bool,
    /// The version of the state that it saw.
    before: u64,
    /// The version of its writes.
    version: u64,
}

impl<'a> Replay<'a> {
    fn execute(&mut self, execution: &Execution<'a>) -> Result<(), Box<Anomaly>> {
        let &Execution { request, transaction, held, before, version } = execution;
        for lease in self.leases_seen_ended(execution) {
            self.end_lease(
                lease,
                LeaseEnd { version: before, is_exact: false, seen: Evidence::Request(request) },
            );
        }
        self.check_tests(execution)?;
        let steps = transaction.branch(held);
        let gets = steps.iter().filter(|step| matches!(step, Step::Get { .. })).count();
        if request.reads().is_some_and(|reads| reads.len() != gets) {
            let reason = format!("A transaction with {gets} gets returned another number of results.");
            return Guarantee::Reads.violated(reason, [Evidence::Request(request)]);
        }
        let mut reads = request.reads().into_iter().flatten();
        for step in steps {
            match step {
                Step::Put { key, value, lease } => {
                    if let Some(lease) = lease {
                        self.use_lease(*lease, request, version)?.keys.insert(key.clone());
                    }
                    let event = self.store.put(key, value, *lease, version);
                    self.record(event, Evidence::Request(request));
                }
                Step::Delete(span) => {
                    let keys: Vec<String> = self.store.range(span).map(|item| item.key.clone()).collect();
                    for key in keys {
                        let event = self.store.delete(&key, version).expect("the key was just listed");
                        self.record(event, Evidence::Request(request));
                    }
                }
                Step::Get { span, limit, reverse } => {
                    let Some(found) = reads.next() else { continue };
                    self.check_read(execution, &self.read(span, *limit, *reverse), found)?;
                    for lease in found.iter().filter_map(|item| item.lease) {
                        self.use_lease(lease, request, version)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// The leases whose end is the only explanation of a response: a get misses one of their keys, or the tests
    /// came out as they would without their keys.
    fn leases_seen_ended(&self, execution: &Execution<'a>) -> BTreeSet<u64> {
        let Execution { request, transaction, held, .. } = execution;
        let mut ended = BTreeSet::new();
        if self.tests_hold(transaction, None) != *held {
            let mut tested = transaction.tests.iter().filter_map(|test| self.store.get(&test.key)?.lease);
            ended.extend(tested.find(|lease| self.tests_hold(transaction, Some(*lease)) == *held));
        }
        let gets = transaction.branch(*held).iter().filter_map(|step| match step {
            Step::Get { span, limit, .. } => Some((span, limit)),
            Step::Put { .. } | Step::Delete(_) => None,
        });
        for ((span, limit), found) in gets.zip(request.reads().into_iter().flatten()) {
            if limit.is_none() {
                let found: BTreeSet<&str> = found.iter().map(|item| item.key.as_str()).collect();
                let missing = self.store.range(span).filter(|item| !found.contains(item.key.as_str()));
                ended.extend(missing.filter_map(|item| item.lease));
            }
        }
        ended
    }

    /// Whether all tests hold, supposing that the lease `without` has ended.
    fn tests_hold(&self, transaction: &Transaction, without: Option<u64>) -> bool {
        let remains = |item: &&Item| without.is_none() || item.lease != without;
        transaction.tests.iter().all(|test| holds(test, self.store.get(&test.key).filter(remains)))
    }

    fn check_tests(&self, execution: &Execution<'a>) -> Result<(), Box<Anomaly>> {
        let Execution { request, transaction, held, before, .. } = execution;
        if self.tests_hold(transaction, None) == *held {
            return Ok(());
        }
        let (claim, truth) = if *held { ("held", "not all do") } else { ("failed", "all hold") };
        let reason = format!("The tests of a transaction {claim}, but {truth} at version {before}.");
        let causes = transaction.tests.iter().filter_map(|test| self.causes.get(&test.key).copied());
        Guarantee::Tests.violated(reason, causes.chain([Evidence::Request(request)]))
    }

    fn read(&self, span: &Span, limit: Option<u32>, reverse: bool) -> Vec<&Item> {
        let mut items: Vec<&Item> = self.store.range(span).collect();
        if reverse {
            items.reverse();
        }
        items.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
        items
    }

    fn check_read(
        &self,
        execution: &Execution<'a>,
        expected: &[&Item],
        found: &[Item],
    ) -> Result<(), Box<Anomaly>> {
        let pairs = (0..expected.len().max(found.len())).map(|i| (expected.get(i).copied(), found.get(i)));
        let Some((expected, found)) = pairs.into_iter().find(|(expected, found)| expected != found) else {
            return Ok(());
        };
        let reason = format!(
            "A get returned {} where the state at version {} has {}.",
            described(found),
            execution.version,
            described(expected)
        );
        let causes = expected.into_iter().chain(found).filter_map(|item| self.causes.get(&item.key).copied());
        Guarantee::Reads.violated(reason, causes.chain([Evidence::Request(execution.request)]))
    }

    /// Notes that a request has found a lease alive at a version.
    fn use_lease(
        &mut self,
        lease: u64,
        request: &'a Request,
        version: u64,
    ) -> Result<&mut LeaseTrace<'a>, Box<Anomaly>> {
        let trace = self.result.leases.entry(lease).or_default();
        if let Some(end) = trace.end {
            let reason =
                format!("Lease {lease:x} had ended by version {}, but exists at {version}.", end.version);
            return Guarantee::LeaseFinality.violated(reason, [end.seen, Evidence::Request(request)]);
        }
        trace.alive_at = version;
        if request.is_linearizable() && trace.last_alive.is_none_or(|last| last.called < request.called) {
            trace.last_alive = Some(request);
        }
        Ok(trace)
    }

    /// Deletes the keys of a lease. If it has ended already, the check of the watches finds the second report.
    fn end_lease(&mut self, lease: u64, end: LeaseEnd<'a>) {
        let trace = self.result.leases.entry(lease).or_default();
        trace.end.get_or_insert(end);
        let events: Vec<Event> =
            trace.keys.iter().filter_map(|key| self.store.delete(key, end.version)).collect();
        for event in events {
            if end.is_exact {
                self.record(event, end.seen);
            } else {
                self.causes.insert(event.key, end.seen);
            }
        }
    }

    fn record(&mut self, event: Event, cause: Evidence<'a>) {
        self.causes.insert(event.key.clone(), cause);
        self.result.changes.push((event, cause));
    }
}
