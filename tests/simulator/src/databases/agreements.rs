//! Coordination outside the log: ballots on failed requests, and holds for removing a batch.

use quorumkv_sequel::core::ballot::{BallotSubject, Tally, Voter};
use quorumkv_sequel::core::turn::Decision;
use quorumkv_sequel::core::{Hold, Input};

use super::servers::Server;
use super::world::{Event, World};

/// The number of polls after which a ballot is delayed, after which it is overdue, and after which the server gives up.
const DELAYED_POLLS: u32 = 3;
const OVERDUE_POLLS: u32 = 10;
const GIVE_UP: u32 = 30;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

impl World {
    /// A server votes that a request has failed, and counts the votes.
    pub(super) fn consult(&mut self, id: usize, connection: u64, subject: BallotSubject, looks: u32) {
        let now = self.now.cast_signed();
        let absentees = &self.servers[id].process.as_ref().expect("only a running server votes").absentees;
        let voter = |(other, server): (usize, &Server)| Voter {
            name: NAMES[other],
            position: if other == id { subject.position } else { server.reached },
            is_sender: server.process.as_ref().is_some_and(|process| process.core.sender() == subject.sender),
            is_absentee: absentees.contains(now, NAMES[other], &subject),
            runs: server.process.is_some(),
            serves: server.process.as_ref().is_some_and(|process| process.core.is_serving()),
        };
        let voters: Vec<Voter<'_>> = self.servers.iter().enumerate().map(voter).collect();
        let ballot = self.ballots.entry((subject.position, subject.time)).or_default();
        ballot.failed.insert(NAMES[id].to_owned());
        match ballot.tally(subject.position, &voters, looks >= OVERDUE_POLLS) {
            Tally::Agreed => {
                ballot.agreed = true;
                self.feed_core(id, Input::Consulted(Ok(())));
            }
            Tally::Awaited(other) if looks < GIVE_UP => {
                if let Some(process) = self.servers[id].process.as_mut().filter(|_| looks >= DELAYED_POLLS) {
                    process.absentees.insert(now, other, &subject);
                }
                self.schedule(5_000, Event::Consult { id, connection, subject, looks: looks + 1 });
            }
            tally => self.feed_core(id, Input::Consulted(Err(format!("{tally:?}")))),
        }
    }

    /// Whether another server has published a position beyond this one. Only then is a ballot guaranteed to
    /// detect a local error, whichever servers are killed meanwhile.
    pub(super) fn another_has_passed(&self, id: usize, position: u64) -> bool {
        self.servers.iter().enumerate().any(|(other, server)| other != id && server.reached > position)
    }

    /// An operator places a hold on an upcoming batch.
    pub(super) fn begin_hold(&mut self) {
        if self.hold.is_none() {
            let hold = Hold { position: self.log.end + self.rng.u64(0..3), id: self.name() };
            self.set_hold(Some(hold));
            let delay = self.rng.u64(0..600_000);
            self.schedule(delay, Event::EndHold);
        }
    }

    /// The operator removes the batch if all servers have stopped before it, and gives up otherwise.
    pub(super) fn end_hold(&mut self) {
        let Some(hold) = self.hold else { return };
        let is_held = |server: &Server| {
            server.process.as_ref().is_some_and(|process| process.core.held() == Some(hold))
        };
        let is_committed = self.log.records.contains_key(&hold.position)
            || matches!(self.log.decisions.get(&hold.position), Some(Decision::Commit(_)));
        if self.servers.iter().all(is_held) && !is_committed {
            self.note(|| format!("the batch at {} is skipped", hold.position));
            self.log.remove_batch(hold.position);
            self.history.taken_out.insert(hold.position);
            self.summary.taken_out += 1;
        }
        self.set_hold(None);
    }

    fn set_hold(&mut self, hold: Option<Hold>) {
        self.hold = hold;
        (0..self.servers.len()).for_each(|id| self.feed_core(id, Input::Hold(hold)));
    }
}
