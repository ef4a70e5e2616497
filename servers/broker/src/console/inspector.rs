//! Asks the owner task for the parts of its state that are too large for every view: the settings of a topic,
//! and the offsets and members of groups.
//!
//! The owner only copies. Decoding is left to the request.

use std::collections::BTreeMap;

use tokio::sync::{mpsc, oneshot};

use crate::core::log::PartitionId;
use crate::core::state::{Group, State, is_reserved};

/// Capacity of the queue to the owner. When it is full, requests wait.
const QUEUED_QUERIES: usize = 16;

/// This much of each note is always copied, which holds that of a group without members.
const SMALL_NOTE_BYTES: usize = 1 << 10;

/// The console's end of the queue. Each method blocks, and returns `None` once the owner has stopped.
#[derive(Clone, Debug)]
pub struct Inspector(mpsc::Sender<Query>);

/// A question to the owner.
#[derive(Debug)]
pub struct Query(QueryKind);

#[derive(Debug)]
enum QueryKind {
    Settings(String, oneshot::Sender<BTreeMap<String, String>>),
    Notes(Vec<String>, usize, oneshot::Sender<Vec<Option<String>>>),
    Offsets(String, oneshot::Sender<BTreeMap<PartitionId, i64>>),
}

impl Inspector {
    /// An inspector, and the queue that the owner serves.
    #[must_use]
    pub fn new() -> (Self, mpsc::Receiver<Query>) {
        let (sender, receiver) = mpsc::channel(QUEUED_QUERIES);
        (Self(sender), receiver)
    }

    /// The settings of a topic that override the defaults.
    pub(super) fn settings(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        self.ask(|reply| QueryKind::Settings(topic.to_owned(), reply))
    }

    /// The note of each group; `None` for those that exceed `max_bytes` together.
    pub(super) fn notes(&self, groups: Vec<String>, max_bytes: usize) -> Option<Vec<Option<String>>> {
        self.ask(|reply| QueryKind::Notes(groups, max_bytes, reply))
    }

    /// The committed offsets of a group.
    pub(super) fn offsets(&self, group: &str) -> Option<BTreeMap<PartitionId, i64>> {
        self.ask(|reply| QueryKind::Offsets(group.to_owned(), reply))
    }

    fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> QueryKind) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.0.blocking_send(Query(question(reply))).ok()?;
        answer.blocking_recv().ok()
    }
}

impl Query {
    /// Answers from the applied state. The request that asked may have ended.
    pub fn answer(self, state: &State) {
        let group = |name: &str| state.groups.get(name).filter(|_| !is_reserved(name));
        match self.0 {
            QueryKind::Settings(topic, reply) => {
                let settings = state.named(&topic).map(|(_, topic)| topic.settings.clone());
                let _ = reply.send(settings.unwrap_or_default());
            }
            QueryKind::Notes(names, mut left, reply) => {
                let notes = names.iter().map(|name| {
                    let note = group(name).map_or("", Group::note);
                    left = left.checked_sub(note.len().saturating_sub(SMALL_NOTE_BYTES))?;
                    Some(note.to_owned())
                });
                let _ = reply.send(notes.collect());
            }
            QueryKind::Offsets(name, reply) => {
                let committed = group(&name).into_iter().flat_map(Group::committed);
                let _ = reply.send(committed.map(|it| (it.partition, it.offset)).collect());
            }
        }
    }
}
