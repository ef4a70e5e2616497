//! A model of ZooKeeper: sequential znodes, and the sessions that watch them.

use std::collections::BTreeMap;

use quorumkv_sequel::core::outcomes::Record;
use quorumkv_sequel::core::trim;
use quorumkv_sequel::core::turn::Decision;

/// A connection of a server to ZooKeeper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Session {
    pub(super) server: usize,
    /// A unique id.
    pub(super) number: u64,
}

/// The content of one position.
#[derive(Clone, Debug)]
pub(super) enum Node {
    /// A znode with a request's name. It may still be foreign.
    Request(Vec<u8>),
    /// A foreign child, which has only consumed the number.
    Other,
}

pub(super) struct Log {
    nodes: BTreeMap<u64, Node>,
    /// The position of the next znode.
    pub(super) end: u64,
    /// The position up to which znodes are deleted.
    pub(super) trimmed: u64,
    watches: BTreeMap<u64, Vec<Session>>,
    pub(super) records: BTreeMap<u64, Record>,
    pub(super) record_watches: BTreeMap<u64, Vec<Session>>,
    pub(super) decisions: BTreeMap<u64, Decision>,
    pub(super) decision_watches: BTreeMap<u64, Vec<Session>>,
    /// The first position that ZooKeeper cannot number.
    pub(super) counter_end: u64,
    /// Whether a server has marked the counter as exhausted.
    pub(super) has_marker: bool,
}

/// The number that ZooKeeper gives to the znode at a position.
pub(super) const fn number(position: u64) -> i32 {
    let [a, b, c, d, ..] = position.to_le_bytes();
    i32::from_le_bytes([a, b, c, d])
}

impl Log {
    pub(super) const fn new(first: u64, counter_end: u64) -> Self {
        Self {
            nodes: BTreeMap::new(),
            end: first,
            trimmed: first,
            watches: BTreeMap::new(),
            records: BTreeMap::new(),
            record_watches: BTreeMap::new(),
            decisions: BTreeMap::new(),
            decision_watches: BTreeMap::new(),
            counter_end,
            has_marker: false,
        }
    }

    /// The position of a znode number. All numbers in use are near the end of the log.
    pub(super) fn position(&self, asked: i32) -> u64 {
        self.end.saturating_add_signed(i64::from(asked.wrapping_sub(number(self.end))))
    }

    /// Creates a znode. Returns its position, and the sessions that watch it.
    pub(super) fn create(&mut self, node: Node) -> (u64, Vec<Session>) {
        let position = self.end;
        self.end += 1;
        let is_seen = matches!(node, Node::Request(_));
        self.nodes.insert(position, node);
        let watches = if is_seen { self.watches.remove(&position).unwrap_or_default() } else { Vec::new() };
        (position, watches)
    }

    /// Replaces a batch with a tombstone.
    pub(super) fn remove_batch(&mut self, position: u64) {
        self.nodes.insert(position, Node::Request(Vec::new()));
    }

    /// The data of a request, or a watch for it.
    pub(super) fn read(&mut self, position: u64, session: Session) -> Option<Vec<u8>> {
        if let Some(Node::Request(data)) = self.nodes.get(&position) {
            return Some(data.clone());
        }
        self.watches.entry(position).or_default().push(session);
        None
    }

    /// Why there is no request at a position: true for a foreign znode, false if it was deleted, and `None`
    /// if it exists.
    pub(super) fn explain(&self, position: u64) -> Option<bool> {
        match self.nodes.get(&position) {
            Some(Node::Request(_)) => None,
            Some(Node::Other) => Some(true),
            None => {
                assert!(position < self.end, "a znode is missed before there is a later one");
                Some(false)
            }
        }
    }

    /// Deletes what no server needs. Returns the number of deleted znodes.
    pub(super) fn trim(&mut self, durable: &[u64]) -> u64 {
        let trimmed = trim::deletable(self.trimmed, self.end, durable);
        let deleted = trimmed - self.trimmed;
        self.trimmed = trimmed;
        self.nodes = self.nodes.split_off(&trimmed);
        self.decisions = self.decisions.split_off(&trimmed);
        self.records = self.records.split_off(&trimmed);
        deleted
    }
}
