//! Hedging and expiry of reads.

use std::time::Duration;

use quorumkv_protocol::peer::{PeerMessage, ReadSample};
use quorumkv_protocol::{ErrorCode, NodeId};

use super::Reader;
use super::read::Read;
use crate::core::Core;
use crate::effects::Reply;
use crate::machine::Machine;
use crate::time::Timestamp;

/// How often deadlines are checked: a client's answer may come this much late.
const EXPIRY_SCAN: Duration = Duration::from_millis(25);

/// A member is given this many times its usual latency before another is asked in its place.
const HEDGE_FACTOR: u32 = 4;

impl Reader {
    /// A link broke: a read that waits for that member asks another at the next tick.
    pub(crate) fn on_peer_down(&mut self, node: NodeId) {
        for sample in self.samples.values_mut() {
            if sample.asked.contains(&node) && sample.answers.iter().all(|(answered, _)| *answered != node) {
                sample.sent = Timestamp::ZERO;
            }
        }
    }

    pub(crate) fn tick<M: Machine>(&mut self, core: &mut Core<M>) {
        self.release_void(core.now);
        self.hedge(core);
        self.tick_contested(core);
        if core.now.since(self.scanned) >= EXPIRY_SCAN {
            self.scanned = core.now;
            self.expire_reads(core);
        }
    }

    /// Asks another member if one is unusually slow, and retransmits once all have been asked.
    fn hedge<M: Machine>(&mut self, core: &mut Core<M>) {
        let (now, settings, configuration) = (core.now, &core.settings, core.configurations.latest());
        for (&correlation, sample) in &mut self.samples {
            let unanswered =
                || sample.asked.iter().filter(|node| sample.answers.iter().all(|(from, _)| from != *node));
            let usual =
                unanswered().filter_map(|node| self.latency.get(node)).max().copied().unwrap_or_default();
            let waited = now.since(sample.sent);
            if waited < (usual * HEDGE_FACTOR).min(settings.resend).max(settings.hedge) {
                continue;
            }
            let voters = core.links.iter().copied().filter(|&node| configuration.is_voter(node));
            let fresh = voters.into_iter().find(|node| !sample.asked.contains(node));
            let again: Vec<NodeId> = match fresh {
                Some(node) => vec![node],
                None if waited >= settings.resend => {
                    unanswered().copied().filter(|node| core.links.contains(node)).collect()
                }
                None => continue,
            };
            sample.sent = now;
            sample.asked.extend(fresh);
            for node in again {
                let request =
                    ReadSample { configuration: configuration.id, pass: None, keys: sample.probes.clone() };
                core.out.send_as(node, correlation, PeerMessage::ReadSample(request));
            }
        }
    }

    /// Fails reads whose deadline has come.
    fn expire_reads<M: Machine>(&mut self, core: &mut Core<M>) {
        let (now, out) = (core.now, &mut core.out);
        let mut expired = 0;
        let mut expires = |read: &Read| {
            let is_late = read.deadline <= now;
            if is_late {
                expired += 1;
                out.answer(read.token, timed_out(read.voids));
            }
            is_late
        };
        self.waiting.retain(|read| !expires(read));
        for again in &mut self.void {
            again.reads.retain(|read| !expires(read));
        }
        for slot in self.samples.values_mut().flat_map(|sample| &mut sample.reads) {
            slot.take_if(|read| expires(read));
        }
        self.in_flight -= expired;
        let forming = self.samples.values_mut().map(|sample| &mut sample.barriers);
        let void = self.void.iter_mut().map(|again| &mut again.barriers);
        for barriers in forming.chain(void).chain([&mut self.barriers_waiting]) {
            for barrier in barriers.extract_if(.., |barrier| barrier.deadline <= now) {
                self.barriers_in_flight -= 1;
                out.answer(barrier.token, timed_out(barrier.voids));
            }
        }
        for (_, barrier) in self.barriers.extract_if(.., |(_, barrier)| barrier.deadline <= now) {
            self.barriers_in_flight -= 1;
            out.answer(barrier.token, timed_out(barrier.voids));
        }
        let held = &mut self.held;
        self.samples.retain(|&correlation, sample| {
            let is_wanted = self.age.probe == Some(correlation)
                || !sample.barriers.is_empty()
                || sample.reads.iter().any(Option::is_some);
            if !is_wanted {
                *held -= sample.held;
            }
            is_wanted
        });
    }
}

/// The answer to a read whose deadline has passed. A node whose samples were void is too far behind to know
/// its cluster: another one may well answer.
fn timed_out(voids: u32) -> Reply {
    let code = if voids > 0 { ErrorCode::NotReady } else { ErrorCode::ReadTimedOut };
    Reply::Failed { code, differing: None, evidence: None }
}
