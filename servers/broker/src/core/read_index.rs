//! Answers that must not be older than the question: where partitions end, and where groups go on.
//!
//! A leader that others have given up believes for a while that it leads, and lacks what they have written
//! since. So it first has the replica find out that it has everything.

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;

use super::fetch::wanted;
use super::{Asked, Core, not_leader};
use crate::core::log::PartitionId;
use crate::wire::{Request, Response};

/// Requests that wait for certainty.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    /// Those since the last flush.
    new: Vec<Asked>,
    /// Those that wait for an answer of the replica, by its number.
    open: BTreeMap<u64, Vec<Asked>>,
    last: u64,
    /// The result of the check for the request that is being answered.
    is_certain: Option<bool>,
}

impl Doubts {
    /// The number of the question for the replica, if there is one.
    pub(super) fn ask(&mut self) -> Option<u64> {
        if self.new.is_empty() {
            return None;
        }
        self.last += 1;
        self.open.insert(self.last, std::mem::take(&mut self.new));
        Some(self.last)
    }
}

impl Core {
    /// Whether this broker certainly had everything when it was asked.
    pub(super) fn is_certain(&self) -> bool {
        mutant!(DeposedLeaderAnswers => self.leads(), else self.doubts.is_certain == Some(true))
    }

    /// Keeps a request until the replica knows more, if its answer would be older than the question
    /// otherwise.
    pub(super) fn doubt(&mut self, asked: Asked) -> Option<Asked> {
        let is_open = self.leads() && self.doubts.is_certain.is_none() && !self.is_certain();
        let needs_all = match &asked.request {
            Request::ListOffsets(_) | Request::OffsetFetch(_) | Request::OffsetForLeaderEpoch(_) => true,
            Request::Fetch(_) => self.asks_beyond_end(&asked),
            _ => false,
        };
        if is_open && needs_all {
            self.doubts.new.push(asked);
            return None;
        }
        Some(asked)
    }

    /// Whether a consumer knows of more records than this broker.
    fn asks_beyond_end(&self, asked: &Asked) -> bool {
        wanted(&asked.request).is_some_and(|request| {
            request.topics.iter().any(|topic| {
                let id = self.topic_id(asked.version, topic.topic_id, &topic.topic);
                topic.partitions.iter().any(|wanted| {
                    let partition = id.map(|topic| PartitionId { topic, index: wanted.partition });
                    let known = partition.and_then(|partition| self.state.partition(partition));
                    known.is_some_and(|known| wanted.fetch_offset > known.end)
                })
            })
        })
    }

    /// The replica has everything that was committed when it was asked, or cannot find out.
    pub(super) fn is_settled(&mut self, number: u64, is_certain: bool) {
        for asked in self.doubts.open.remove(&number).unwrap_or_default() {
            self.doubts.is_certain = Some(is_certain);
            self.asked(asked);
            self.doubts.is_certain = None;
        }
    }

    /// The answer to what only the leader can answer, if this is another broker.
    pub(super) fn sent_elsewhere(&self, asked: &Asked) -> Option<Response> {
        let needs_all = matches!(&asked.request, Request::ListOffsets(_) | Request::OffsetFetch(_));
        let may_answer = if needs_all { self.is_certain() } else { self.leads() };
        if may_answer { None } else { not_leader::answer(&asked.request) }
    }
}
