//! Functions that only deliberate bugs call.

use quorumkv_protocol::peer::{KeyAnswer, KeyProbe, ReadSampleReply};
use quorumkv_protocol::{EntryId, Epoch, NodeId};

use super::Reader;
use super::rule::Answer;
use crate::core::Core;
use crate::machine::Machine;

/// Ranks an answer by the version that it names, whatever its epoch.
pub(super) const fn version_of_key(answer: &Answer) -> EntryId {
    match answer.key {
        KeyAnswer::Present { write, .. } => EntryId::new(Epoch::ZERO, write.index),
        KeyAnswer::Absent { .. } => EntryId::ZERO,
    }
}

impl Reader {
    /// Answers reads that came after the sample by what it found.
    pub(super) fn join_reads<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        probes: &[KeyProbe],
        answers: &[(NodeId, ReadSampleReply)],
    ) {
        for read in std::mem::take(&mut self.waiting) {
            let Some(at) = probes.iter().position(|probe| probe.key == read.key) else {
                self.waiting.push_back(read);
                continue;
            };
            let answer = |(node, reply): &(NodeId, ReadSampleReply)| Answer {
                node: *node,
                round: 1,
                standing: reply.standing,
                key: reply.keys[at].clone(),
            };
            let answers = answers.iter().map(answer).collect();
            self.decide(core, read, answers);
        }
    }
}
