//! Transactions, leases, users, upgrades and sick nodes in scripts.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::access::{
    AccessChange, Actor, Edit, Grant, Identity, Record, Role, RowKey, Scope, User,
};
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::hello::COUNTED_VERSIONS;
use quorumkv_protocol::history::TRANSACTIONS;
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, NodeId, Version};
use quorumkv_replica::{Input, Proposal, Settings};

use super::{Asked, CLIENT_TIMEOUT, Cluster, settings};
use crate::model::render;

impl Cluster {
    /// A cluster of the new release that checkpoints leases every two seconds, and deletes two of their keys
    /// with each entry.
    pub(crate) fn upgraded(count: u64) -> Self {
        let lease_checkpoint = Duration::from_secs(2);
        let mut cluster =
            Self::begin(count, Settings { lease_checkpoint, lease_keys_per_entry: 2, ..settings(None) });
        for id in cluster.members() {
            cluster.speak(id, TRANSACTIONS);
        }
        cluster
    }

    /// A cluster whose nodes can all count versions.
    pub(crate) fn counting(count: u64) -> Self {
        let mut cluster = Self::begin(count, Settings { protocol: COUNTED_VERSIONS, ..settings(None) });
        for id in cluster.members() {
            cluster.speak(id, COUNTED_VERSIONS);
        }
        cluster
    }

    /// The other nodes learn the protocol version of a node.
    pub(crate) fn speak(&mut self, node: NodeId, protocol: u16) {
        for peer in self.members().into_iter().filter(|&peer| peer != node) {
            self.input(peer, Input::PeerProtocol { node, protocol });
        }
    }

    pub(crate) fn peer_speaks(&mut self, id: NodeId, peer: NodeId, protocol: u16) -> bool {
        self.node(id).replica.peer_speaks(peer, protocol)
    }

    pub(crate) fn command(&mut self, id: NodeId, command: Command) {
        self.command_as(id, None, command);
    }

    /// Creates a user who may write the keys with a prefix, by a role of the same name.
    pub(crate) fn add_user(&mut self, id: NodeId, name: &str, prefix: &str) {
        let scope = Scope::Prefix(Bytes::copy_from_slice(prefix.as_bytes()));
        let role = Role { grants: vec![Grant { scope, read: false, write: true }], ..Role::new(name) };
        let user = User { roles: vec![name.to_owned()], ..User::new(name) };
        let edits = [Record::Role(role), Record::User(user)].map(|record| Edit::put(Version::ZERO, record));
        self.command(id, Command::Access(AccessChange { edits: edits.into() }));
    }

    pub(crate) fn remove_role(&mut self, id: NodeId, name: &str, expected: Version) {
        let edits = vec![Edit::remove(expected, RowKey::Role(name.to_owned()))];
        self.command(id, Command::Access(AccessChange { edits }));
    }

    pub(crate) fn write_as(&mut self, id: NodeId, pair: &str, name: &str) {
        let [key, value] = key_and_value(pair);
        let user = Identity { name: name.into(), created: Version::ZERO };
        self.command_as(id, Some(user), Command::Write(Write::Put { key, value }));
    }

    fn command_as(&mut self, id: NodeId, user: Option<Identity>, command: Command) {
        let request =
            CommandRequest { request: self.next_request(), floor: 1, since: Version::ZERO, command };
        self.request(
            id,
            Asked::Write(Proposal { request, actor: user.map_or(Actor::Anonymous, Actor::from) }),
        );
    }

    /// Puts all `key=value` pairs, with the lease, if none of the keys exists.
    pub(crate) fn create(&mut self, id: NodeId, pairs: &[&str], lease: Option<LeaseId>) {
        let (mut tests, mut puts) = (Vec::new(), Vec::new());
        for pair in pairs {
            let [key, value] = key_and_value(pair);
            let (comparison, operand) = (Comparison::Equal, Operand::Version(Version::ZERO));
            tests.push(Test { span: Span::Key(key.clone()), comparison, operand });
            puts.push(Step::Put { key, value, lease });
        }
        let condition = Step::If { tests, then: u32::try_from(puts.len()).expect("few keys"), otherwise: 0 };
        let steps = [condition].into_iter().chain(puts).collect();
        self.command(id, Command::Transaction(Transaction { steps }));
    }

    pub(crate) fn renew(&mut self, id: NodeId, lease: LeaseId) {
        let (token, deadline) = (self.token(None), self.now + CLIENT_TIMEOUT);
        self.input(
            id,
            Input::Lease {
                token,
                query: LeaseQuery::Renew { leases: vec![lease] },
                actor: Actor::Anonymous,
                deadline,
            },
        );
    }

    /// Time passes in short ticks, and all nodes do everything there is to do, except that one kind of work hangs at
    /// the `sick` ones. Reports the first of equal notices, and then the stalls and turns.
    pub(crate) fn wait_without(&mut self, time: Duration, hung: &str, sick: &[NodeId]) {
        type Work = fn(&mut Cluster, NodeId);
        let work: [(&str, Work); 3] =
            [("syncs", Self::persist), ("applies", Self::apply), ("work", Self::work)];
        let (mut seen, mut lines) = (Vec::new(), Vec::new());
        for passed in (50..=time.as_millis()).step_by(50) {
            for id in self.members() {
                for (_, work) in work.iter().filter(|(kind, _)| *kind != hung || !sick.contains(&id)) {
                    work(self, id);
                }
            }
            self.wait(Duration::from_millis(50));
            for notice in self.take_output() {
                if !seen.contains(&notice) {
                    lines.push(format!("after {passed}ms, {notice}"));
                    seen.push(notice);
                }
            }
        }
        for id in self.members() {
            let (status, name) = (self.node(id).replica.status(), render::node(id));
            lines.extend(status.stall.map(|stall| format!("{name}: is stalled: {stall:?}")));
            lines.extend(status.turn.map(|turn| format!("{name}: passes over the nominee after {turn:?}")));
        }
        self.output = lines;
    }

    /// Time passes in ticks of 100 ms, and these nodes do everything there is to do. Reports what the first of
    /// them applies and answers, and when.
    pub(crate) fn run(&mut self, time: Duration, nodes: &[NodeId]) -> Vec<String> {
        let shown = ["applies", "answers"].map(|verb| format!("{}: {verb} ", render::node(nodes[0])));
        let mut lines = Vec::new();
        for passed in (0..=time.as_millis()).step_by(100) {
            if passed > 0 {
                self.tick(Duration::from_millis(100));
            }
            self.run_until_idle(nodes);
            let output =
                self.output.drain(..).filter(|line| shown.iter().any(|start| line.starts_with(start)));
            lines.extend(output.map(|line| format!("after {passed}ms, {line}")));
        }
        lines
    }
}

fn key_and_value(pair: &str) -> [Bytes; 2] {
    <[&str; 2]>::from(pair.split_once('=').expect("key=value"))
        .map(|text| Bytes::copy_from_slice(text.as_bytes()))
}
