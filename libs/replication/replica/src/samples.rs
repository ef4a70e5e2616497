//! The responder side of quorum reads ([`reads`](crate::reads) is the coordinator).
//!
//! Answers cover durable entries only: an unsynced entry proves nothing.

use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::{KeyAnswer, KeyProbe, PeerMessage, ReadSample, ReadSampleReply, Standing};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};

use crate::core::Core;
use crate::effects::Damage;
use crate::machine::{Machine, Unreadable};
use crate::time::Timestamp;

/// The maximum number of delayed samples. Beyond it, they are answered at once.
const MAX_DELAYED: usize = 4096;

/// Bytes of values in an answer after which no further value is sent. With one more of the longest, and the
/// ids of all keys, an answer still fits a frame.
const MAX_REPLY_BYTES: usize = 4 << 20;

/// A sample that is answered when this replica has passed an entry.
#[derive(Debug)]
struct DelayedSample {
    from: NodeId,
    correlation: u64,
    sample: ReadSample,
    pass: EntryId,
    until: Timestamp,
}

/// The samples that wait here.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    delayed: Vec<DelayedSample>,
}

impl Samples {
    /// How many wait.
    pub(crate) const fn len(&self) -> usize {
        self.delayed.len()
    }

    /// Drops all delayed samples.
    pub(crate) fn clear(&mut self) {
        self.delayed.clear();
    }

    /// Handles a sample request.
    ///
    /// A non-voter's answer is never counted, but it tells a reader that its configuration is outdated.
    pub(crate) fn on_sample<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        correlation: u64,
        sample: ReadSample,
    ) {
        if let Some(since) = core.excluded_by(from, sample.configuration) {
            return core.out.reply(
                from,
                correlation,
                PeerMessage::NotMember { since, named: sample.configuration },
            );
        }
        if !core.is_voter() && (!core.is_member() || core.configuration().id <= sample.configuration) {
            return;
        }
        if mutant!(DamagedShowsState => false, else core.integrity.is_damaged()) {
            // The reader asks another.
            return;
        }
        match sample.pass {
            Some(pass) if !core.has_passed(pass) && self.delayed.len() < MAX_DELAYED => {
                let until = core.now + core.settings.park;
                self.delayed.push(DelayedSample { from, correlation, sample, pass, until });
            }
            Some(_) | None => core.answer_sample(from, correlation, &sample),
        }
    }

    /// Answers the delayed samples that are ready or have timed out.
    pub(crate) fn drive<M: Machine>(&mut self, core: &mut Core<M>) {
        if self.delayed.is_empty() {
            return;
        }
        let (ready, waiting) = std::mem::take(&mut self.delayed)
            .into_iter()
            .partition(|delayed: &DelayedSample| delayed.until <= core.now || core.has_passed(delayed.pass));
        self.delayed = waiting;
        for delayed in ready {
            core.answer_sample(delayed.from, delayed.correlation, &delayed.sample);
        }
    }
}

impl<M: Machine> Core<M> {
    fn answer_sample(&mut self, to: NodeId, correlation: u64, sample: &ReadSample) {
        let (mut value_bytes, durable) = (0, self.durable());
        let answer = |probe: &KeyProbe| {
            Ok(match self.machine.probe_answer(probe, durable, &self.log)? {
                KeyAnswer::Present { write, checksum, value: Some(value) } => {
                    // A value that would make the answer too long is left out; the reader asks again about
                    // that key alone.
                    let is_wanted = probe.held != Some(write.id) && value_bytes < MAX_REPLY_BYTES;
                    value_bytes += if is_wanted { value.len() } else { 0 };
                    KeyAnswer::Present { write, checksum, value: is_wanted.then_some(value) }
                }
                answer => answer,
            })
        };
        let Ok(keys) = sample.keys.iter().map(answer).collect::<Result<_, Unreadable>>() else {
            return self.integrity.found(Damage::Unreadable);
        };
        let configuration = self.configuration().id;
        let reply = ReadSampleReply { configuration, standing: self.standing(), keys };
        self.out.reply(to, correlation, PeerMessage::ReadSampleReply(reply));
    }

    /// The position of this replica's durable log.
    pub(crate) fn standing(&self) -> Standing {
        let last = self.log.id_at(self.durable()).expect("what is durable is in the log");
        Standing { last, promise: self.promise, committed: self.committed }
    }

    /// This replica's answer for a key, by the last durable entry that touched it.
    pub(crate) fn key_answer(&self, key: &[u8]) -> Result<KeyAnswer, Unreadable> {
        self.machine.key_answer(key, self.durable(), &self.log)
    }

    /// Everything up to here is durable on this replica, or committed and so durable on a quorum.
    fn durable(&self) -> LogIndex {
        mutant!(SampleShowsUnsynced => self.log.last(), else self.log.durable().max(self.committed))
    }

    /// Whether the durable log has reached an entry, or its epoch has moved on.
    fn has_passed(&self, entry: EntryId) -> bool {
        self.standing().last >= entry || self.promise > entry.epoch
    }
}
