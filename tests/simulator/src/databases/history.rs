//! The history of all databases, and the part of it that clients know.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_sequel::core::Reply;

use super::content::{Changes, Content, Fingerprint, Ran};

#[derive(Default)]
pub(super) struct History {
    results: BTreeMap<u64, Ran>,
    prints: BTreeMap<u64, Fingerprint>,
    acknowledged: BTreeSet<u64>,
    refused: BTreeSet<u64>,
    /// The transactions that have got their turns.
    pub(super) granted: BTreeSet<u64>,
    /// The results of the writes of open transactions, as their clients have seen them.
    pub(super) shown: BTreeMap<u64, i64>,
    /// The last number that the session of the turn at each position has drawn.
    pub(super) drawn: BTreeMap<u64, i64>,
    /// The writes whose changes a server has collected, after which they cannot be cancelled.
    pub(super) collected: BTreeSet<u64>,
    /// The positions of batches that an operator has removed.
    pub(super) taken_out: BTreeSet<u64>,
    /// After the last request that any client has seen the effect of.
    pub(super) seen: u64,
}

impl History {
    /// A database has committed something.
    pub(super) fn committed(&mut self, server: usize, content: &Content, changes: &Changes) {
        for ran in &changes.ran {
            let id = ran.id;
            assert!(
                !self.taken_out.contains(&ran.moment.position),
                "request {id} was skipped, and is executed"
            );
            let first = self.results.entry(id).or_insert(*ran);
            assert_eq!(first, ran, "request {id} has another result on server {server}");
            assert!(!self.refused.contains(&id), "request {id} was refused, and is executed");
            assert!(
                self.shown.get(&id).is_none_or(|shown| *shown == ran.value),
                "write {id} commits with another result than its client has seen"
            );
        }
        let (position, print) = (content.progress.position, content.print());
        let first = self.prints.entry(position).or_insert_with(|| print.clone());
        assert_eq!(first, &print, "server {server} differs from another one at position {position}");
    }

    /// Records an acknowledged result.
    pub(super) fn acknowledged(&mut self, id: u64, reply: &Reply) {
        let ran = self.results.get(&id);
        let ran = ran.unwrap_or_else(|| panic!("request {id} is acknowledged, and was not executed"));
        assert_eq!(reply.failed, ran.failed, "request {id} has a response that differs from its execution");
        if !ran.failed {
            let text = ran.value.to_string();
            assert!(
                reply.frames.first().is_some_and(|row| *row == text),
                "request {id} is answered with its result"
            );
        }
        self.acknowledged.insert(id);
        self.seen = self.seen.max(ran.moment.position + 1);
    }

    /// Records an acknowledged write of an open transaction.
    pub(super) fn committed_in_turn(&mut self, id: u64) {
        let ran = self.results.get(&id);
        let ran = ran
            .unwrap_or_else(|| panic!("write {id} of a transaction is acknowledged, and was not executed"));
        self.seen = self.seen.max(ran.moment.position + 1);
        self.acknowledged.insert(id);
    }

    /// A client was told that its request was executed.
    pub(super) fn expect(&self, id: u64) {
        assert!(self.results.contains_key(&id), "request {id} has lost its result, and never had one");
    }

    /// A client was told that its request will not be executed.
    pub(super) fn refused(&mut self, id: u64) {
        assert!(!self.results.contains_key(&id), "request {id} is refused, and was executed");
        self.refused.insert(id);
    }

    /// Checks that every acknowledged request is present. Uniqueness was checked at execution.
    pub(super) fn expect_all(&self, content: &Content) {
        for id in &self.acknowledged {
            assert!(content.executed.contains_key(id), "request {id} was acknowledged, and is lost");
        }
    }
}
