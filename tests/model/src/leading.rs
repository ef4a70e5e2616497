//! The steps of a leader: it accepts writes, and commits (docs/design/writes.md#replication).

use crate::action::Action;
use crate::config::{Bug, Config};
use crate::events::{Event, Events};
use crate::log::{Entry, Index};
use crate::properties::{self, Violation};
use crate::state::State;

/// Adds the possible actions of a leader.
pub(crate) fn actions(config: &Config, state: &State, node: usize, actions: &mut Vec<Action>) {
    let replica = &state.replicas[node];
    let is_established = replica.log.epoch_at(replica.committed) == replica.promise;
    if is_established && state.written < config.writes {
        actions.push(Action::Write { node });
    }
    for index in replica.committed + 1..=replica.log.last() {
        let is_own = replica.log.epoch_at(index) == replica.promise || config.has(Bug::CommitOldEpoch);
        if is_own && votes(config, state, node, index) >= config.write_quorum {
            actions.push(Action::Commit { node, index });
        }
    }
}

/// Replicas that hold the leader's log durably up to `index`, as far as it can know. Its own is not needed.
fn votes(config: &Config, state: &State, node: usize, index: Index) -> usize {
    let replica = &state.replicas[node];
    let slot = usize::from(replica.promise - 1);
    let own = if config.has(Bug::LeaderCountsUnsynced) {
        replica.log.last()
    } else {
        replica.durable.common(replica.log)
    };
    let others = state.replicas[..config.nodes].iter().filter(|peer| peer.votes[slot] >= index);
    others.count() + usize::from(own >= index)
}

pub(crate) fn write(state: &mut State, node: usize) {
    state.written += 1;
    let replica = &mut state.replicas[node];
    let epoch = replica.promise;
    replica.log = replica.log.with(Entry { epoch, write: state.written });
    state.epochs[usize::from(epoch - 1)].log = replica.log;
}

pub(crate) fn commit(
    state: &mut State,
    node: usize,
    index: Index,
    events: &mut Events,
) -> Result<(), Violation> {
    let replica = &mut state.replicas[node];
    let (log, epoch, before) = (replica.log, replica.promise, replica.committed);
    let establishes = log.epoch_at(index) == epoch && log.epoch_at(before) != epoch;
    replica.committed = index;
    state.epoch_mut(epoch).committed = index;
    if establishes {
        events.record(if state.acknowledged.last() > 0 {
            Event::EstablishedAgain
        } else {
            Event::Established
        });
    }
    if (before + 1..=index).any(|index| log.entry(index).write > 0) {
        events.record(Event::WriteCommitted);
    }
    properties::committed(state, log, index, establishes)
}
