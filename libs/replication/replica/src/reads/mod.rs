//! The coordinator side of quorum reads.
//!
//! Concurrent reads share one sample. A read never joins a sample sent before it began, which could be stale.
//! Reads that meet a conflict continue individually as [contested] reads; those that meet a newer
//! configuration are [void] and restart.

mod age;
mod contested;
mod read;
pub(crate) mod rule;
mod timeouts;
mod void;
#[cfg(debug_assertions)]
mod wrong;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::{KeyAnswer, KeyProbe, PeerMessage, ReadSample, ReadSampleReply, Standing};
use quorumkv_protocol::{EntryId, ErrorCode, NodeId, WriteId};

use crate::core::Core;
use crate::effects::{Damage, Notice, Reply, Token};
use crate::machine::{Machine, Unreadable};
use crate::time::Timestamp;
use age::Age;
use read::{Barrier, Contested, Found, Read, Resample, Rounds, Seen, find_value, present, value_bytes};
use rule::Answer;

/// The limits of one sample: the number of keys, and the bytes of keys and local values.
const MAX_SAMPLE_KEYS: usize = 1024;
const MAX_SAMPLE_BYTES: usize = 4 << 20;

/// Bytes of values that reads in progress may hold. Beyond it reads wait until others are answered.
const MAX_HELD_BYTES: usize = 64 << 20;

/// All reads of this node that are not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// Reads received since the last sample was sent.
    waiting: VecDeque<Read>,
    /// Scans received since then.
    barriers_waiting: Vec<Barrier>,
    samples: BTreeMap<u64, Sample>,
    contested: BTreeMap<u64, Contested>,
    /// Scans that wait for the local state to reach an entry.
    barriers: Vec<(EntryId, Barrier)>,
    /// The reads that are to be sampled again after a while.
    void: Vec<Resample>,
    /// Smoothed time that each member takes to answer.
    latency: BTreeMap<NodeId, Duration>,
    in_flight: usize,
    /// The barriers that are not answered, wherever they wait.
    barriers_in_flight: usize,
    /// Bytes of values that samples and contested reads hold.
    held: usize,
    scanned: Timestamp,
    age: Age,
}

impl Reader {
    /// Reads of clients that are not answered.
    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) const fn barriers_in_flight(&self) -> usize {
        self.barriers_in_flight
    }

    pub(crate) const fn confirmed_at(&self) -> Option<Timestamp> {
        self.age.confirmed
    }
}

/// Reads that ask the same members with one message each.
#[derive(Debug)]
struct Sample {
    /// Each read; `None` once it has expired.
    reads: Vec<Option<Read>>,
    /// Their probes, in the same order.
    probes: Vec<KeyProbe>,
    barriers: Vec<Barrier>,
    asked: Vec<NodeId>,
    answers: Vec<(NodeId, ReadSampleReply)>,
    /// Bytes of this node's own values.
    held: usize,
    started: Timestamp,
    /// When members were last asked.
    sent: Timestamp,
}

impl<M: Machine> Core<M> {
    /// The number of answers that a read needs.
    pub(super) fn read_quorum(&self) -> usize {
        let quorum = self.configuration().quorum();
        mutant!(ReadLocalOnly => 1, ReadQuorumTooSmall => (quorum - 1).max(1), else quorum)
    }
}

impl Reader {
    /// A client wants to read a key.
    pub(crate) fn read<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        token: Token,
        key: Bytes,
        evidence: bool,
        deadline: Timestamp,
    ) {
        if !core.is_member() {
            return core.refuse(token, ErrorCode::NotMember);
        }
        if self.in_flight >= core.settings.reads {
            return core.refuse(token, ErrorCode::Overloaded);
        }
        self.in_flight += 1;
        self.waiting.push_back(Read { token, key, evidence, started: core.now, deadline, voids: 0 });
    }

    /// A client wants to read a snapshot.
    pub(crate) fn barrier<M: Machine>(&mut self, core: &mut Core<M>, token: Token, deadline: Timestamp) {
        if !core.is_member() {
            return core.refuse(token, ErrorCode::NotMember);
        }
        if core.integrity.is_damaged() {
            return core.refuse(token, ErrorCode::NotReady);
        }
        if self.barriers_in_flight >= core.settings.reads {
            return core.refuse(token, ErrorCode::Overloaded);
        }
        self.barriers_in_flight += 1;
        self.barriers_waiting.push(Barrier { token, deadline, voids: 0 });
    }

    /// Sends samples for new reads, and re-evaluates those that local progress may decide.
    pub(crate) fn drive<M: Machine>(&mut self, core: &mut Core<M>, entropy: u64) {
        self.release_barriers(core);
        self.drive_contested(core);
        self.age.advance(core);
        let mut needs_probe = self.age.needs_probe(core)
            && self.age.probe.is_none_or(|probe| !self.samples.contains_key(&probe));
        while (needs_probe || !self.waiting.is_empty() || !self.barriers_waiting.is_empty())
            && mutant!(ReadJoinsEarlierSample => self.held < MAX_HELD_BYTES && self.samples.is_empty(),
                else self.held < MAX_HELD_BYTES)
        {
            let configuration = core.configuration();
            let needed = core.read_quorum() - usize::from(core.serves_reads());
            let voters: Vec<NodeId> =
                core.links.iter().copied().filter(|&node| configuration.is_voter(node)).collect();
            if voters.len() < needed {
                return;
            }
            let correlation = self.sample(core, choose(voters, needed, entropy));
            if std::mem::take(&mut needs_probe) {
                self.age.on_probe_sent(correlation, core.now);
            }
        }
    }

    /// Samples `peers`, and this node if its state counts, for as many waiting reads as one message takes.
    /// Returns the sample's correlation.
    fn sample<M: Machine>(&mut self, core: &mut Core<M>, peers: Vec<NodeId>) -> u64 {
        let mut counts = core.serves_reads();
        let (mut reads, mut keys, mut key_bytes, mut held) = (Vec::new(), Vec::new(), 0, 0);
        while reads.len() < MAX_SAMPLE_KEYS
            && key_bytes + held < MAX_SAMPLE_BYTES
            && let Some(read) = self.waiting.pop_front()
        {
            // A node whose own state does not count (no vote, or damaged) has the values sent along.
            let unknown = KeyAnswer::Absent { deleted: None };
            let own = match if counts { core.key_answer(&read.key) } else { Ok(unknown.clone()) } {
                Ok(own) => own,
                Err(Unreadable) if core.tolerates_damage() => {
                    self.fail_unreadable(core, &read);
                    continue;
                }
                Err(Unreadable) => {
                    core.integrity.found(Damage::Unreadable);
                    counts = false;
                    unknown
                }
            };
            key_bytes += read.key.len();
            held += value_bytes(&own);
            keys.push(own);
            reads.push(read);
        }
        self.held += held;
        let probes: Vec<KeyProbe> = reads
            .iter()
            .zip(&keys)
            .map(|(read, held)| KeyProbe { key: read.key.clone(), held: present(held) })
            .collect();
        let (correlation, configuration) = (core.out.next_correlation(), core.configuration().id);
        for &peer in &peers {
            let request = ReadSample { configuration, pass: None, keys: probes.clone() };
            core.out.send_as(peer, correlation, PeerMessage::ReadSample(request));
        }
        let own = ReadSampleReply { configuration, standing: core.standing(), keys };
        let sample = Sample {
            reads: reads.into_iter().map(Some).collect(),
            barriers: std::mem::take(&mut self.barriers_waiting),
            probes,
            asked: peers,
            answers: counts.then_some((core.me, own)).into_iter().collect(),
            held,
            started: core.now,
            sent: core.now,
        };
        self.samples.insert(correlation, sample);
        self.conclude(core, correlation);
        correlation
    }

    /// A member answered a sample.
    pub(crate) fn on_sample_reply<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        correlation: u64,
        reply: ReadSampleReply,
    ) {
        let is_asked = match self.samples.get(&correlation) {
            Some(sample) => sample.asked.contains(&from),
            None => self.contested.contains_key(&correlation),
        };
        if !is_asked || !core.configuration().is_voter(from) {
            return;
        }
        let is_void = rule::is_void(core.configuration().id, reply.configuration, reply.standing.last);
        if mutant!(SampleIgnoresConfiguration => false, else is_void) {
            return self.void(core, correlation, reply.configuration);
        }
        if self.contested.contains_key(&correlation) {
            return self.on_contested_reply(core, from, correlation, reply);
        }
        let Some(sample) = self.samples.get_mut(&correlation) else { return };
        if reply.keys.len() != sample.reads.len() {
            return core.protocol_violation(from, "sample reply does not match the requested keys");
        }
        if sample.answers.iter().any(|(node, _)| *node == from) {
            return;
        }
        let took = core.now.since(sample.started);
        let usual = self.latency.entry(from).or_insert(took);
        *usual = (*usual * 7 + took) / 8;
        sample.answers.push((from, reply));
        self.conclude(core, correlation);
    }

    /// Answers the reads of a sample if a quorum has answered; those in conflict continue by themselves.
    fn conclude<M: Machine>(&mut self, core: &mut Core<M>, correlation: u64) {
        let quorum = core.read_quorum();
        if self.samples.get(&correlation).is_none_or(|sample| sample.answers.len() < quorum) {
            return;
        }
        let Some(sample) = self.samples.remove(&correlation) else { return };
        self.held -= sample.held;
        if let Some(target) = sample.answers.iter().map(|(_, reply)| reply.standing.last).max() {
            self.barriers.extend(sample.barriers.into_iter().map(|barrier| (target, barrier)));
            self.age.on_sample(core, sample.started, target);
        }
        mutant!(ReadJoinsEarlierSample => self.join_reads(core, &sample.probes, &sample.answers));
        let mut columns: Vec<(NodeId, Standing, std::vec::IntoIter<KeyAnswer>)> = sample
            .answers
            .into_iter()
            .map(|(node, reply)| (node, reply.standing, reply.keys.into_iter()))
            .collect();
        for read in sample.reads {
            let answers: Vec<Answer> = columns
                .iter_mut()
                .filter_map(|(node, standing, keys)| {
                    keys.next().map(|key| Answer { node: *node, round: 1, standing: *standing, key })
                })
                .collect();
            if let Some(read) = read {
                self.decide(core, read, answers);
            }
        }
        self.release_barriers(core);
    }

    /// Answers a read by its first answers, or lets it continue as contested.
    fn decide<M: Machine>(&mut self, core: &mut Core<M>, read: Read, answers: Vec<Answer>) {
        let Some(candidate) = rule::candidate(&answers) else { return };
        if let Some((one, other, entry)) = rule::differing(&answers) {
            return self.report_corruption(core, &read, (one, other), entry);
        }
        let quorum = core.read_quorum();
        let value = find_value(&candidate, &answers);
        match (rule::verdict(quorum, &candidate, &answers), value) {
            (Some(rule), Found::Value(value)) => {
                let seen = Seen { answers: &answers, candidate: &candidate, rounds: Rounds::FIRST };
                let evidence = read.evidence.then(|| seen.evidence(quorum, &read, core.now, Some(rule)));
                self.finish(core, read.token, Reply::Read { value, evidence });
            }
            (_, value) => self.contest(core, read, answers, candidate, value),
        }
    }

    fn report_corruption<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        read: &Read,
        differing: (NodeId, NodeId),
        entry: WriteId,
    ) {
        core.out.notice(Notice::Corruption { differing, entry });
        let failed =
            Reply::Failed { code: ErrorCode::Corruption, differing: Some(differing), evidence: None };
        self.finish(core, read.token, failed);
    }

    /// Fails a read of damaged data on a node that tolerates it.
    fn fail_unreadable<M: Machine>(&mut self, core: &mut Core<M>, read: &Read) {
        core.integrity.found(Damage::Unreadable);
        let failed = Reply::Failed { code: ErrorCode::Corruption, differing: None, evidence: None };
        self.finish(core, read.token, failed);
    }

    fn finish<M: Machine>(&mut self, core: &mut Core<M>, token: Token, reply: Reply) {
        self.in_flight -= 1;
        core.out.answer(token, reply);
    }

    /// Answers scans for which this node's state is fresh enough by now.
    fn release_barriers<M: Machine>(&mut self, core: &mut Core<M>) {
        if self.barriers.is_empty() {
            return;
        }
        let applied = core.applied_id();
        for (_, barrier) in self
            .barriers
            .extract_if(.., |(target, _)| mutant!(ScanDoesNotWait => true, else *target <= applied))
        {
            self.barriers_in_flight -= 1;
            core.out.answer(barrier.token, Reply::Ready);
        }
    }
}

/// `count` of the nodes at random.
fn choose(mut nodes: Vec<NodeId>, count: usize, entropy: u64) -> Vec<NodeId> {
    let mut entropy = entropy;
    for i in 0..count {
        let left = (nodes.len() - i) as u64;
        let pick = i + usize::try_from(entropy % left).expect("it is below the number of nodes");
        entropy /= left;
        nodes.swap(i, pick);
    }
    nodes.truncate(count);
    nodes
}
