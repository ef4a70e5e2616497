//! The state of pending reads and scans.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::WriteId;
use quorumkv_protocol::client::{Evidence, Rule, Versioned, Witness};
use quorumkv_protocol::peer::KeyAnswer;

use super::rule::{self, Answer, Candidate};
use crate::effects::Token;
use crate::time::Timestamp;

/// A client's read of one key.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) token: Token,
    pub(super) key: Bytes,
    pub(super) evidence: bool,
    pub(super) started: Timestamp,
    pub(super) deadline: Timestamp,
    /// How many of its samples were void.
    pub(super) voids: u32,
}

/// A client's scan: it needs only to know how fresh a snapshot must be.
#[derive(Debug)]
pub(super) struct Barrier {
    pub(super) token: Token,
    pub(super) deadline: Timestamp,
    /// How many of its samples were void.
    pub(super) voids: u32,
}

/// Reads and scans whose sample was void: they are sampled for again when `due`.
#[derive(Debug, Default)]
pub(super) struct Resample {
    pub(super) due: Timestamp,
    pub(super) reads: Vec<Read>,
    pub(super) barriers: Vec<Barrier>,
}

/// Rounds of sampling so far, and how many of them ended in conflict.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rounds {
    pub(super) sampled: u32,
    pub(super) conflicts: u32,
}

impl Rounds {
    pub(super) const FIRST: Self = Self { sampled: 1, conflicts: 0 };
}

/// The entry whose value is held.
pub(super) fn present(answer: &KeyAnswer) -> Option<WriteId> {
    match answer {
        KeyAnswer::Present { write, .. } => Some(write.id),
        KeyAnswer::Absent { .. } => None,
    }
}

/// Bytes of the value in an answer.
pub(super) fn value_bytes(answer: &KeyAnswer) -> usize {
    match answer {
        KeyAnswer::Present { value: Some(value), .. } => value.len(),
        KeyAnswer::Present { value: None, .. } | KeyAnswer::Absent { .. } => 0,
    }
}

/// The value that a read would return.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Found {
    /// This, or `None` if the key is absent.
    Value(Option<Versioned>),
    /// No answer has carried the value yet.
    Missing,
}

/// The value that the candidate entry wrote. The voter that named the entry sent the value, unless the reader
/// holds it too or the answer would have become too long.
pub(super) fn find_value(candidate: &Candidate, answers: &[Answer]) -> Found {
    let named = match candidate.entry {
        Some(entry) if candidate.is_present => entry.id,
        Some(_) | None => return Found::Value(None),
    };
    let value = answers.iter().find_map(|answer| match &answer.key {
        KeyAnswer::Present { write, value: Some(value), .. } if write.id == named => Some(value),
        KeyAnswer::Present { .. } | KeyAnswer::Absent { .. } => None,
    });
    value.map_or(Found::Missing, |value| {
        Found::Value(Some(Versioned { version: named.version, value: value.clone() }))
    })
}

/// The answers that a read has gathered.
pub(super) struct Seen<'a> {
    pub(super) answers: &'a [Answer],
    pub(super) candidate: &'a Candidate,
    pub(super) rounds: Rounds,
}

impl Seen<'_> {
    /// The answer of each sampled node.
    pub(super) fn evidence(
        &self,
        quorum: usize,
        read: &Read,
        now: Timestamp,
        rule: Option<Rule>,
    ) -> Evidence {
        let witness = |answer: &Answer| Witness {
            node: answer.node,
            round: answer.round,
            last: answer.standing.last,
            promise: answer.standing.promise,
            committed: answer.standing.committed,
            touched: answer.key.last_write().map(|write| write.id),
            decided: answer.node == self.candidate.node,
        };
        Evidence {
            witnesses: self.answers.iter().map(witness).collect(),
            quorum: u32::try_from(quorum).unwrap_or(u32::MAX),
            rounds: self.rounds.sampled,
            conflicts: self.rounds.conflicts,
            elapsed_us: u64::try_from(now.since(read.started).as_micros()).unwrap_or(u64::MAX),
            rule,
        }
    }
}

/// A read in conflict.
#[derive(Debug)]
pub(super) struct Contested {
    pub(super) read: Read,
    /// The last answer of each member.
    pub(super) answers: Vec<Answer>,
    pub(super) candidate: Candidate,
    /// The value that the read returns if the candidate is committed.
    pub(super) value: Found,
    /// Bytes of values that it was found to hold when it became contested.
    pub(super) held: usize,
    pub(super) rounds: Rounds,
    pub(super) next_round: Timestamp,
    pub(super) pause: Duration,
}

impl Contested {
    /// Records an answer. A higher epoch than the candidate's invalidates the candidate.
    pub(super) fn add_answer(&mut self, answer: Answer) {
        let newer = answer.standing.last.epoch > self.candidate.epoch;
        match self.answers.iter_mut().find(|known| known.node == answer.node) {
            // Answers can be reordered. Of two from one member, the one with the longer log is newer.
            Some(known) if known.standing.last > answer.standing.last => return,
            Some(known) => *known = answer,
            None => self.answers.push(answer),
        }
        // If no answer carried the candidate's value, choose the candidate again from the current answers.
        if (newer || self.value == Found::Missing)
            && let Some(candidate) = rule::candidate(&self.answers)
        {
            self.candidate = candidate;
            self.value = find_value(&candidate, &self.answers);
        }
    }

    pub(super) fn evidence(&self, quorum: usize, now: Timestamp, rule: Option<Rule>) -> Evidence {
        let seen = Seen { answers: &self.answers, candidate: &self.candidate, rounds: self.rounds };
        seen.evidence(quorum, &self.read, now, rule)
    }
}
