//! The quorum read, by the rule of `docs/design/reads.md`.
//!
//! There may be any number of reads, in sequence. One that overlaps another is one of them: reads change
//! nothing that the other could see, and what was read while it was in progress does not bind it. A read
//! begins with its first response: had it begun earlier, less would be demanded of it. For the same reason a
//! read that restarts after a conflict represents one that continues.

use crate::config::{Bug, Config, Reads};
use crate::events::{Event, Events};
use crate::log::{Epoch, Index, Log};
use crate::properties::{self, Violation};
use crate::state::{Answer, ReadCandidate, Replica, State};

/// The write that deletes the key.
const DELETE: u8 = 2;

/// Whether a replica can tell a read something new.
pub(crate) fn may_answer(config: &Config, state: &State, node: usize) -> bool {
    let replica = &state.replicas[node];
    match (config.reads, replica.answer) {
        (Reads::None, _) => false,
        (Reads::Sampled | Reads::Contested, None) => true,
        // Responses can be reordered; of one member's, the one with the longer log is the later.
        (Reads::Sampled | Reads::Contested, Some(known)) => {
            let now = response_of(config, replica);
            state.candidate.is_some() && now != known && now.log.last_id() >= known.log.last_id()
        }
    }
}

/// Whether a replica has answered the read in progress, and would answer the same now. Where a read that has
/// met a conflict continues, its responses replace one another, so that order is ignored.
pub(crate) fn is_fresh(config: &Config, state: &State, node: usize) -> bool {
    let replica = &state.replicas[node];
    config.reads == Reads::Sampled
        && replica.answer.is_some_and(|answer| answer == response_of(config, replica))
}

/// A replica's response to a read: the entries that are durable, here or, because they are committed, on a
/// quorum.
fn response_of(config: &Config, replica: &Replica) -> Answer {
    let durable = replica.durable.common(replica.log).max(replica.committed);
    let log = if config.has(Bug::ReadShowsUnsynced) { replica.log } else { replica.log.upto(durable) };
    // Commits beyond the key's last entry are irrelevant; and if that entry is committed, so is who else
    // holds it.
    let committed = replica.committed.min(log.touched());
    let is_known = committed == log.touched() && config.is_right();
    let settled = replica.promise == log.last_epoch() || is_known;
    Answer { log, committed, settled }
}

pub(crate) fn answer(
    config: &Config,
    state: &mut State,
    node: usize,
    events: &mut Events,
) -> Result<(), Violation> {
    let is_first = state.replicas.iter().all(|peer| peer.answer.is_none());
    if is_first {
        state.floor = state.shown().touched();
    }
    let new = response_of(config, &state.replicas[node]);
    state.replicas[node].answer = Some(new);
    let answers: Vec<Answer> = state.replicas.iter().filter_map(|peer| peer.answer).collect();
    if answers.len() < config.read_quorum {
        return Ok(());
    }
    let candidate = match state.candidate {
        Some(candidate) if new.log.last_epoch() <= candidate.epoch => candidate,
        Some(_) | None => candidate(config, &answers),
    };
    match verdict(config, candidate, &answers) {
        Some(rule) => {
            events.record(rule);
            properties::returned(state, candidate.log)?;
            state.end_read();
        }
        None => {
            events.record(Event::Conflict);
            match config.reads {
                Reads::Contested => state.candidate = Some(candidate),
                Reads::None | Reads::Sampled => state.end_read(),
            }
        }
    }
    Ok(())
}

/// The candidate among the responses: that of the highest epoch, and within it of the longest log.
fn candidate(config: &Config, answers: &[Answer]) -> ReadCandidate {
    let decider = if config.has(Bug::ReadLongestDecides) {
        answers.iter().max_by_key(|answer| (answer.log.last(), answer.log.last_epoch()))
    } else if config.has(Bug::ReadPrefersPresent) {
        answers.iter().max_by_key(|answer| (present(answer.log), answer.log.last_id()))
    } else {
        answers.iter().max_by_key(|answer| answer.log.last_id())
    };
    let log = decider.map_or(Log::EMPTY, |answer| answer.log);
    ReadCandidate { epoch: log.last_epoch(), log: log.upto(log.touched()) }
}

/// Index of the value that a log gives the key; 0 if it has none.
fn present(log: Log) -> Index {
    match log.touched() {
        0 => 0,
        index if log.entry(index).write == DELETE => 0,
        index => index,
    }
}

/// By which rule the candidate may be returned, if by any.
fn verdict(config: &Config, candidate: ReadCandidate, answers: &[Answer]) -> Option<Event> {
    // A row of the state has only its version, which is at most its index. That proves no more than the index does
    // for an entry that its voter knows to be committed, and too much for any other.
    let is_applied = answers.iter().any(|answer| answer.log.upto(answer.committed).holds(candidate.log));
    let by_version = config.has(Bug::ReadComparesVersion) || (is_applied && config.is_right());
    let index = candidate.log.last().min(if by_version { candidate.log.version() } else { Index::MAX });
    if config.has(Bug::ReadIgnoresEpochs) {
        let value = |log: Log| (log.touched(), (log.touched() > 0).then(|| log.entry(log.touched()).write));
        let agree = answers.iter().all(|answer| value(answer.log) == value(candidate.log));
        return agree.then_some(Event::ReadChosen);
    }
    let is_from = |answer: &&Answer, epoch: Epoch| answer.log.last_epoch() == epoch;
    if answers.iter().any(|answer| is_from(&answer, candidate.epoch) && index <= answer.committed) {
        return Some(Event::ReadKnownCommitted);
    }
    let is_vote = |answer: &&Answer| {
        (is_from(answer, candidate.epoch) || config.has(Bug::ReadCountsOtherEpochs))
            && (answer.settled || config.has(Bug::ReadCountsUnsettled))
            && answer.log.last() >= index
    };
    (answers.iter().filter(is_vote).count() >= config.read_quorum).then_some(Event::ReadChosen)
}
