//! Executes the gets of a committed transaction, at the node that its client has contacted.
//!
//! The transaction is committed whatever happens here. So every failure ends in its result with `reads_lost`, and
//! never in an error, which would say that nothing has changed.

use std::sync::Arc;
use std::time::Instant;

use kvd_machine::{replay_gets, version_seen};
use kvd_state::View;
use quorumkv_mutants::mutant;
use quorumkv_protocol::Response;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::transaction::{Path, Step, Transaction};

use super::interrupt::Interruptible;
use super::{MAX_INLINE_KEYS, ReadFailure, are_few_keys, blocking_slot, span_of_get};
use crate::shared::{Lane, Node, ReplyTo, unreadable};

/// A transaction that has gets, until its path is known.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(crate) transaction: Transaction,
    /// The client's deadline.
    pub(crate) deadline: Instant,
}

impl Replay {
    /// The part of a command that a leader retains when it proposes the command. `None` if no branch has a
    /// get.
    pub(crate) fn of(command: &Command, deadline: Instant) -> Option<Self> {
        let Command::Transaction(transaction) = command else { return None };
        // Keys and values are shared, and the path will stand for the tests.
        let without_tests = |step: &Step| match *step {
            Step::If { then, otherwise, .. } => Step::If { tests: Vec::new(), then, otherwise },
            _ => step.clone(),
        };
        let steps = transaction.has_gets().then(|| transaction.steps.iter().map(without_tests).collect())?;
        Some(Self { transaction: Transaction { steps }, deadline })
    }

    pub(crate) fn has_gets_on(&self, path: Path) -> bool {
        self.transaction.steps_on(path).into_iter().any(|step| span_of_get(step).is_some())
    }

    /// Responds with `result`, to which it adds the reads if it can.
    pub(crate) fn start(mut self, node: &Arc<Node>, result: CommandResult, reply: ReplyTo) {
        // The other half of the time is for the response, and for another node if this one lags.
        let now = Instant::now();
        self.deadline =
            now + (self.deadline.saturating_duration_since(now) / 2).min(node.settings.read_timeout);
        let (tasks, node) = (&node.tasks, Arc::clone(node));
        tasks.spawn(async move {
            let applied = node.freshness.await_applied(result.version, self.deadline).await.ok();
            // The view keeps the replaced rows from being removed while the read waits for a thread.
            let seen = version_seen(&self.transaction, result.path, result.deleted, result.version);
            let Some(before) = applied.and_then(|()| node.state().reader().before(seen.next()).ok()) else {
                return lose_reads(&node, result, reply);
            };
            if self.is_short(result.path) && node.state().fits_cache() {
                return self.answer(&node, &before, result, reply);
            }
            if self.is_short(result.path) {
                let reader = Arc::clone(&node);
                let answer = move |_: &_, _: &mut _| self.answer(&reader, &before, result, reply);
                return drop(node.cold_reader.prefetch_with(Lane::Clients, answer).await);
            }
            let Ok(slot) = blocking_slot(&node, self.deadline).await else {
                return lose_reads(&node, result, reply);
            };
            node.tasks.clone().spawn_blocking(move || {
                self.answer(&node, &before, result, reply);
                drop(slot);
            });
        });
    }

    /// Whether the client may see the gets. The leader answers a used request id without a check, whatever the
    /// transaction that carries it.
    fn is_permitted(&self, reply: &ReplyTo) -> bool {
        mutant!(ReplayedGetsUnchecked => return true);
        reply.session().is_none_or(|session| session.permits_gets(&self.transaction))
    }

    /// Whether the replay reads only a few keys. A put before a get looks up its key too.
    fn is_short(&self, path: Path) -> bool {
        let steps = self.transaction.steps_on(path);
        steps.len() <= MAX_INLINE_KEYS && are_few_keys(steps.into_iter().filter_map(span_of_get))
    }

    fn answer(&self, node: &Node, before: &View, result: CommandResult, reply: ReplyTo) {
        let keys = Interruptible { view: before, node, deadline: self.deadline, reply: &reply };
        match replay_gets(&self.transaction, result.path, result.version, &keys) {
            Ok(reads) if !node.availability.is_damaged(before.database()) && self.is_permitted(&reply) => {
                return reply.send(Response::Executed(CommandResult { reads, reads_lost: false, ..result }));
            }
            Err(ReadFailure::Unreadable(error)) => drop(unreadable(node, &error, before.database())),
            Ok(_) | Err(_) => {}
        }
        lose_reads(node, result, reply);
    }
}

fn lose_reads(node: &Node, result: CommandResult, reply: ReplyTo) {
    node.metrics.reads_lost();
    reply.send(Response::Executed(CommandResult { reads_lost: true, ..result }));
}
