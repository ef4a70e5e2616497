//! Draws the operations of applications. Tests compare with recent values, so that both branches are taken, and
//! renewals come at any time up to shortly after the expiry.

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::range::{Order, Projection, RangeOptions, ReadPoint, Span};
use quorumkv_protocol::transaction::{Comparison, LeaseUpdate, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, Version};
use quorumkv_replica::Proposal;

use super::{HeldLease, Operation};
use crate::kvd::world::World;

/// The number of leases that are in use at a time.
const LEASES: usize = 3;

/// The deepest nesting of conditions.
const DEPTH: u32 = 2;

/// The steps that a transaction may have besides conditions.
#[derive(Clone, Copy)]
enum Access {
    Read,
    Write,
    ReadWrite,
}

impl World {
    pub(crate) fn compose_operation(&mut self, client: u64) -> Operation {
        let mut actor = self.compose_actor(client);
        let due = self.due_leases();
        if !due.is_empty() {
            return Operation::Renew(due, actor);
        }
        let command = match self.rng.u8(0..100) {
            0..12 if self.applications.users.is_some() => {
                if !self.chance(1, 5) {
                    actor = Actor::Node;
                }
                self.compose_access_change()
            }
            0..20 => return self.compose_query(client),
            20..28 if self.applications.leases.len() < LEASES => self.compose_grant(),
            28..31 => match self.some_lease() {
                Some(lease) => Command::Revoke { lease },
                None => Command::SetHistory(None),
            },
            31..33 => self.compose_history_change(),
            45..50 if self.invariants.serial.settings().history.is_none() => self.compose_history_change(),
            33..35 => Command::Compact { version: self.recent_version() },
            35..45 => Command::Write(Write::Put { key: self.some_key(), value: self.clients.next_value() }),
            45..70 => Command::Transaction(self.compose_transaction(Access::ReadWrite)),
            _ => Command::Transaction(self.compose_transaction(Access::Write)),
        };
        let (request, floor, since) = self.next_request(client);
        self.clients.history.asks(request, None);
        self.invariants.serial.asks(request, command.clone(), actor.clone());
        Operation::Command(Proposal { request: CommandRequest { request, floor, since, command }, actor })
    }

    fn due_leases(&mut self) -> Vec<LeaseId> {
        let mut due = Vec::new();
        for held in self.applications.leases.iter_mut().filter(|held| held.renewal <= self.now) {
            held.renewal = self.now + self.rng.u64(0..held.ttl_ms * 1_400);
            due.push(held.id);
        }
        due
    }

    /// The replica does not depend on the minimum TTL, and shorter leases expire more often in a run.
    fn compose_grant(&mut self) -> Command {
        let longest = self.workload().ttl_ms;
        self.applications.granted += 1;
        let (id, ttl_ms) = (LeaseId::new(self.applications.granted), self.rng.u64(longest / 4..=longest));
        let renewal = self.now + self.rng.u64(0..ttl_ms * 1_400);
        self.applications.leases.push(HeldLease { id, ttl_ms, renewal });
        let sent = self.moment();
        self.invariants.lifetimes.requested(id, ttl_ms, sent);
        Command::Grant { lease: id, ttl_ms }
    }

    fn compose_history_change(&mut self) -> Command {
        let keep_ms = self.one_of([100, 500, 1_500, Retention::default().keep_ms]);
        let retention = Retention { keep_ms, max_bytes: self.one_of([400, 4_000]) };
        Command::SetHistory(self.chance(5, 6).then_some(retention))
    }

    fn compose_query(&mut self, client: u64) -> Operation {
        let points = [
            ReadPoint::Quorum,
            ReadPoint::Quorum,
            ReadPoint::Since(self.clients.known_version(client)),
            ReadPoint::At(self.recent_version()),
        ];
        Operation::Query(self.compose_transaction(Access::Read), self.one_of(points))
    }

    fn compose_transaction(&mut self, access: Access) -> Transaction {
        loop {
            let transaction = Transaction { steps: self.compose_block(access, 0) };
            if transaction.validate().is_ok() {
                return transaction;
            }
        }
    }

    fn compose_block(&mut self, access: Access, depth: u32) -> Vec<Step> {
        let mut steps = Vec::new();
        for _ in 0..self.rng.u32(u32::from(depth == 0)..4 - depth) {
            if depth == DEPTH || self.chance(2, 3) {
                steps.push(self.compose_step(access));
                continue;
            }
            let tests = (0..self.rng.u8(0..3)).map(|_| self.compose_test()).collect();
            let branches = [(); 2].map(|()| self.compose_block(access, depth + 1));
            let [then, otherwise] =
                branches.each_ref().map(|branch| u32::try_from(branch.len()).expect("branches are short"));
            steps.push(Step::If { tests, then, otherwise });
            steps.extend(branches.into_iter().flatten());
        }
        steps
    }

    fn compose_step(&mut self, access: Access) -> Step {
        let reads = match access {
            Access::Read => true,
            Access::Write => false,
            Access::ReadWrite => self.rng.bool(),
        };
        if reads {
            let options = RangeOptions {
                limit: self.rng.u32(0..3),
                order: self.one_of([Order::Ascending, Order::Descending]),
                projection: self.one_of([Projection::Values, Projection::Keys, Projection::Count]),
            };
            Step::Get { span: self.some_span(), options }
        } else if self.chance(1, 5) {
            Step::Delete { span: self.some_span() }
        } else {
            let lease = self.some_lease().filter(|_| self.chance(2, 3));
            let (key, value) = (self.some_key(), self.clients.next_value());
            match self.rng.u8(0..24) {
                0 | 1 => Step::Update { key, value: Some(value), lease: LeaseUpdate::Keep },
                2 => Step::Update { key, value: None, lease: LeaseUpdate::Set(lease) },
                3 => Step::RequireVersion { version: self.recent_version() },
                _ => Step::Put { key, value, lease },
            }
        }
    }

    fn compose_test(&mut self) -> Test {
        let span = self.some_span();
        let item = self.invariants.serial.newest().get(span.start());
        let operand = match self.rng.u8(0..8) {
            0 => Operand::Created(item.map_or(Version::ZERO, |item| item.created)),
            1 => Operand::Count(item.map_or(0, |item| item.count)),
            2 => Operand::Lease(item.and_then(|item| item.lease)),
            3 | 4 => Operand::Value(item.map(|item| item.value.clone()).unwrap_or_default()),
            _ => Operand::Version(item.map_or(Version::ZERO, |item| item.version)),
        };
        let comparisons = [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater];
        Test { span, comparison: self.one_of(comparisons), operand }
    }

    /// A key, a range that may be empty, or all keys of the applications.
    pub(super) fn some_span(&mut self) -> Span {
        match self.rng.u8(0..4) {
            0 => Span::prefix("a"),
            1 => Span::range(self.some_key(), self.some_key()),
            _ => Span::Key(self.some_key()),
        }
    }

    pub(super) fn some_key(&mut self) -> Bytes {
        let keys = self.workload().keys;
        format!("a{}", self.rng.u64(0..keys)).into()
    }

    fn some_lease(&mut self) -> Option<LeaseId> {
        self.rng.choice(&self.applications.leases).map(|held| held.id)
    }

    /// A version that may be compacted, or in the future.
    pub(super) fn recent_version(&mut self) -> Version {
        Version::new((self.invariants.committed_version().get() + 2).saturating_sub(self.rng.u64(0..16)))
    }

    pub(super) fn one_of<T: Copy, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices[self.rng.usize(..N)]
    }
}
