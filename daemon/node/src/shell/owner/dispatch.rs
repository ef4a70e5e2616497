//! Translates events and completed tasks into inputs of the replica.

use std::time::Instant;

use quorumkv_links::PeerEvent;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::{Failure, NodeRole};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{ErrorCode, LogIndex, NodeId, Response};
use quorumkv_replica::{Input, Proposal, Reply, Token};
use slotmap::{DefaultKey, Key};

use super::Owner;
use crate::serve::Replay;
use crate::shared::{
    AWAITS_SECOND_VOTER, Arrival, Done, Event, LeaderCall, LeaderOperation, ReplyTo, unstarted,
};
use crate::shell::members;
use crate::shell::pending::Waiting;
use crate::shell::removal;

impl Owner {
    pub(super) fn on_event(&mut self, event: Event) {
        if let Some(event) = self.prefetcher.screen(event) {
            self.dispatch(event);
        }
    }

    /// Handles an event whose keys are in memory.
    fn dispatch(&mut self, event: Event) {
        if let Event::Peer(PeerEvent::Down(node) | PeerEvent::Refused(node)) = event {
            self.on_link_lost(node);
        }
        let input = match event {
            Event::Batch(_) => unreachable!("the inbox flattens batches"),
            Event::Prefetched { events, expired, rows } => {
                self.prefetcher.on_loaded(&events, expired, rows);
                return events.into_iter().for_each(|event| self.dispatch(event));
            }
            Event::Peer(PeerEvent::Message { from, envelope }) => match envelope.body {
                PeerMessage::Rows { at, cursor } => {
                    return self.lend_rows(from, envelope.correlation, at, cursor);
                }
                PeerMessage::RowsReply { chunk } => {
                    return self.repair.on_answer((from, envelope.correlation, chunk));
                }
                _ => Input::Message { from, envelope },
            },
            // The event may come from a link that was closed since.
            Event::Peer(PeerEvent::Up(node)) if !self.links.contains(node) => return,
            Event::Peer(PeerEvent::Up(node)) => Input::PeerUp(node),
            Event::Peer(PeerEvent::Protocol { node, protocol }) => {
                self.node.topology.set_peer_protocol(node, protocol);
                Input::PeerProtocol { node, protocol }
            }
            Event::Peer(PeerEvent::Heard(node)) => Input::PeerHeard(node),
            Event::KnownMembers(members) => {
                self.known_members = members;
                return self.reconfigured();
            }
            Event::Removed(_) if removal::has_leader(&self.replica.status(), self.now()) => return,
            Event::Removed(since) => return self.on_removed(since),
            Event::Nominate(target) => return self.nominate(target),
            Event::Drain { undo } => return self.election.drain(!undo),
            Event::StateDamaged { database, what } => return self.state_damaged(database, what),
            Event::Change(mut request) => {
                unstarted::screen(&mut request, self.replica.configuration());
                // Nobody waits for the reply, because the configuration shows the result.
                let (token, deadline) = (Token(DefaultKey::null().data().as_ffi()), self.now());
                Input::Change { token, request, dry_run: false, deadline }
            }
            Event::Peer(PeerEvent::Down(node)) => Input::PeerDown(node),
            Event::Peer(PeerEvent::Refused(node)) => Input::PeerRefused(node),
            Event::Call(call) => return self.on_call(call),
            Event::Read { key, evidence, deadline, reply } => {
                let token = self.pending.add(Waiting::read(reply, &key));
                Input::Read { token, key, evidence, deadline: self.timestamp(deadline) }
            }
            Event::Scan { scan, deadline, reply } => {
                let token = self.pending.add(Waiting::Scan(reply, Box::new(scan)));
                Input::Barrier { token, deadline: self.timestamp(deadline) }
            }
            Event::Barrier { deadline, passed } => {
                let token = self.pending.add(Waiting::Barrier(passed));
                Input::Barrier { token, deadline: self.timestamp(deadline) }
            }
        };
        self.step_replica(input);
    }

    /// Handles a client's request as the leader.
    fn on_call(&mut self, call: LeaderCall) {
        let LeaderCall { operation, actor, deadline: until, arrival, reply } = call;
        let deadline = self.timestamp(until);
        match operation {
            LeaderOperation::Command(request) => {
                self.propose(Proposal { request, actor }, until, arrival, reply);
            }
            LeaderOperation::Block(requests) => {
                for (reply, request) in reply.split(requests.len()).zip(requests) {
                    let actor = actor.clone();
                    if self.prefetcher.is_resident(&request.command) {
                        self.propose(Proposal { request, actor }, until, arrival, reply);
                    } else {
                        // The others must not wait for the disk with it.
                        let operation = LeaderOperation::Command(request);
                        self.on_event(Event::Call(LeaderCall {
                            operation,
                            actor,
                            deadline: until,
                            arrival,
                            reply,
                        }));
                    }
                }
            }
            LeaderOperation::Lease(query) => {
                let token = self.pending.add(Waiting::Lease(reply));
                self.step_replica(Input::Lease { token, query, actor, deadline });
            }
            LeaderOperation::Change { mut request, dry_run } => {
                unstarted::screen(&mut request, self.replica.configuration());
                let token = self.pending.add(Waiting::Write { reply, arrival });
                if let Err(denial) = self.replica.authorize_change(&actor) {
                    return self.pending.answer(token, Reply::NotPermitted(denial));
                }
                self.step_replica(Input::Change { token, request, dry_run, deadline });
            }
            LeaderOperation::Members => {
                match members::account(self.cluster, &self.replica, &self.snapshots) {
                    Some(members) => reply.send(Response::Members(Box::new(members))),
                    None => reply.send(Response::Failed(Failure {
                        code: ErrorCode::NotLeader,
                        message: "this node is not the leader".to_owned(),
                        leader: self
                            .replica
                            .status()
                            .leader
                            .and_then(|leader| self.node.topology.address_of(leader)),
                        evidence: None,
                    })),
                }
            }
        }
    }

    /// Passes a command to the replica, and remembers its client.
    fn propose(&mut self, proposal: Proposal, deadline: Instant, arrival: Arrival, reply: ReplyTo) {
        // etcd's port needs the history before it serves reads, and sets it again if the entry is lost.
        let is_own =
            matches!((&proposal.actor, &proposal.request.command), (Actor::Node, Command::SetHistory(_)));
        if self.node.formation.is_waiting() && !is_own {
            let (code, message) = (ErrorCode::NotReady, AWAITS_SECOND_VOTER.to_owned());
            return reply.send(Response::Failed(Failure { code, message, leader: None, evidence: None }));
        }
        let token = self.pending.add(match &proposal.request.command {
            Command::Write(_) => Waiting::Write { reply, arrival },
            command => Waiting::Command { reply, arrival, replay: Replay::of(command, deadline) },
        });
        self.step_replica(Input::Write { token, request: proposal, deadline: self.timestamp(deadline) });
    }

    pub(super) fn on_done(&mut self, done: Done) {
        let input = match done {
            Done::Persisted(id) => {
                self.log.push();
                Input::Persisted(id)
            }
            Done::Applied(version) => Input::Applied(version),
            Done::StatePersisted(persisted) => {
                for replica in self.replica.progress().iter().filter(|replica| replica.caught_up) {
                    self.snapshots.release(replica.node);
                }
                let needed = self.slowest_follower().into_iter().chain(self.repair.needed()).min();
                let Some(base) = self.maintenance.on_persisted(persisted, needed, &mut self.log) else {
                    return;
                };
                Input::Trimmed(base)
            }
            Done::StateAt { task, view } => return self.digest(task, view),
            // The digested state was replaced since.
            Done::Digested { database, .. } if database != self.node.state().database() => return,
            Done::Digested { epoch, round, digest, next, .. } => {
                Input::Digested { epoch, round, digest, next }
            }
            Done::StateDamaged { database, what } => return self.state_damaged(database, what),
            Done::StateBroken { database, what } => return self.state_broken(database, what),
            Done::StateChecked { database, checked } => return self.on_state_checked(database, checked),
            Done::StateCopied { database, copy } => return self.on_state_copied(database, copy),
            Done::StateReplaced(result) => return self.on_state_replaced(result),
            Done::Scrubbed(report) => {
                let Some((database, what)) = self.maintenance.on_scrubbed(*report, &mut self.log) else {
                    return;
                };
                return self.state_damaged(database, what);
            }
            Done::LogRead { read, entries } => Input::LogRead { read, entries },
            Done::ChunkRead { to, chunk } => Input::ChunkRead { to, chunk },
            Done::ChunkWritten { snapshot, next } => {
                self.repair.chunk_written(next.as_ref());
                Input::ChunkWritten { snapshot, next }
            }
            Done::ChunkRejected { snapshot } => Input::ChunkRejected { snapshot },
            Done::Installed { snapshot } => return self.installed(snapshot),
            Done::Epoch(counter) => {
                let action = self.election.on_epoch(counter, &self.replica.status());
                return self.apply_election_action(action);
            }
            Done::Deposed => return self.election.on_deposed(),
            Done::Resigned(is_done) => return self.election.on_resigned(is_done, &self.replica.status()),
            Done::DiskChecked(shortage) => {
                let is_full = self.maintenance.on_disk_checked(shortage);
                self.step_replica(Input::DiskFull(is_full));
                let leads = self.replica.status().role == NodeRole::Leader;
                return self.node.health.set_refuses_growth(leads && self.replica.refuses_growth());
            }
        };
        self.step_replica(input);
    }

    /// The progress of the slowest live follower. Without the entries after it, that follower would need a
    /// snapshot, and sending one takes longer than clients take to write as much again.
    fn slowest_follower(&self) -> Option<LogIndex> {
        let replicas =
            self.replica.progress().into_iter().filter(|it| !self.replica.is_peer_stalled(it.node));
        replicas.filter(|replica| replica.live && !replica.restoring).map(|replica| replica.matched).min()
    }

    /// Handles an event from ZooKeeper's election.
    pub(super) fn on_election(&mut self, event: kvd_election::ElectionEvent) {
        let status = self.replica.status();
        if event == kvd_election::ElectionEvent::Elected
            && !self.node.availability.is_drained()
            && status.role == NodeRole::Follower
        {
            self.takeover.elected(status.leader_heard, self.now());
        }
        let action = self.election.on_event(event, &status);
        self.apply_election_action(action);
    }

    /// The link to a member broke. If that member leads, this may be the beginning of a takeover.
    fn on_link_lost(&mut self, node: NodeId) {
        let status = self.replica.status();
        if status.leader == Some(node) {
            self.takeover.noticed(status.leader_heard, self.now());
        }
    }
}
