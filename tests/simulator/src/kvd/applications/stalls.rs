//! Disks that stall while heartbeats flow, and the backpressure that follows: requests of clients wait in a queue,
//! and messages of peers do not.

use std::collections::VecDeque;

use quorumkv_replica::{Input, Intake, Timestamp};

use crate::kvd::invariants::lifetimes::Moment;
use crate::kvd::world::World;

/// The queue of requests before a node's replica.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Each request, with the moment of its arrival.
    requests: VecDeque<(Moment, Input)>,
    intake: Intake,
    /// Until when the node takes no requests.
    blocked_until: u64,
}

impl Backlog {
    /// When the request arrived that has waited longest.
    pub(crate) fn oldest(&self) -> Option<Moment> {
        self.requests.front().map(|&(arrived, _)| arrived)
    }

    /// Turns the inputs that have arrived for a step into those that the replica gets.
    pub(crate) fn admit(&mut self, inbox: &mut Vec<Input>, now: u64, clock: Timestamp, moment: Moment) {
        if now < self.blocked_until {
            let is_request = |input: &mut Input| {
                matches!(
                    input,
                    Input::Write { .. } | Input::Lease { .. } | Input::Read { .. } | Input::Barrier { .. }
                )
            };
            self.requests.extend(inbox.extract_if(.., is_request).map(|request| (moment, request)));
        } else {
            self.intake.taken(self.requests.len());
            inbox.extend(self.requests.drain(..).map(|(_, request)| request));
        }
        if inbox.iter().any(|input| matches!(input, Input::Tick)) {
            self.intake.mark(clock, self.requests.len());
        }
        inbox.extend(self.intake.pass().map(Input::RequestsTaken));
    }
}

impl World {
    /// Stalls the disks of all followers, or that of the leader, which then takes no requests.
    pub(crate) fn stall_disks(&mut self) {
        let Some(leader) = self.leader() else { return };
        let (end, hits_leader) = (self.now + self.rng.u64(300_000..3_000_000), self.rng.bool());
        for id in self.running().into_iter().filter(|&id| (id == leader) == hits_leader) {
            self.note(|_| format!("the disk of {id} stalls until {end}"));
            self.summary.stalls += 1;
            let node = self.node(id);
            node.last_sync = node.last_sync.max(end);
            if hits_leader && let Some(process) = &mut node.process {
                process.backlog.blocked_until = end;
            }
        }
        self.applications.disturbed_until = self.applications.disturbed_until.max(end);
    }
}
