//! Samples that are invalid because their configuration is no longer active.
//!
//! A quorum of one configuration need not intersect a quorum of the one after the next. Reads stay correct
//! because a sample intersects the *next*: if that is committed, a sampled member has it and reports it (see
//! [`rule::is_void`](super::rule::is_void)). The read then samples again: at once if this node's log gets a
//! new configuration, and otherwise after a backoff, because the newer one may be truncated or known to few
//! members. A node that is so far behind that all its samples are void reports that at the client's deadline.

use quorumkv_protocol::{EntryId, ErrorCode};

use super::Reader;
use super::contested::{MAX_ROUND, MIN_ROUND};
use super::read::Resample;
use crate::core::Core;
use crate::effects::{Notice, Reply};
use crate::machine::Machine;
use crate::time::Timestamp;

impl Reader {
    /// The sample with this correlation is void: a replica with that configuration answered.
    pub(super) fn void<M: Machine>(&mut self, core: &mut Core<M>, correlation: u64, configuration: EntryId) {
        core.out.notice(Notice::SampleVoid { configuration });
        let mut again = self.cancel_sample(correlation);
        let reads = again.reads.iter_mut().map(|read| &mut read.voids);
        let barriers = again.barriers.iter_mut().map(|barrier| &mut barrier.voids);
        let mut voids: u32 = 0;
        for count in reads.chain(barriers) {
            *count += 1;
            voids = voids.max(*count);
        }
        let pause = MIN_ROUND * (1 << voids.saturating_sub(1).min(10));
        again.due = core.now + pause.min(MAX_ROUND);
        self.void.push(again);
    }

    /// Restarts all samples after a configuration change.
    pub(crate) fn restart<M: Machine>(&mut self, core: &mut Core<M>) {
        let asked = self.samples.keys().chain(self.contested.keys());
        for correlation in asked.copied().collect::<Vec<u64>>() {
            let again = self.cancel_sample(correlation);
            self.void.push(again);
        }
        self.release_void(Timestamp::MAX);
        if !core.is_member() {
            self.fail_reads(core);
        }
    }

    /// Lets requests sample again whose pause is over at `now`.
    pub(super) fn release_void(&mut self, now: Timestamp) {
        for again in self.void.extract_if(.., |again| again.due <= now) {
            self.waiting.extend(again.reads);
            self.barriers_waiting.extend(again.barriers);
        }
    }

    /// Fails all reads: a non-member does not know which nodes to sample.
    fn fail_reads<M: Machine>(&mut self, core: &mut Core<M>) {
        for read in std::mem::take(&mut self.waiting) {
            self.finish(core, read.token, failed(ErrorCode::NotMember));
        }
        self.fail_barriers(core, ErrorCode::NotMember);
    }

    /// This node has no state to scan.
    pub(crate) fn fail_barriers<M: Machine>(&mut self, core: &mut Core<M>, code: ErrorCode) {
        let ready = std::mem::take(&mut self.barriers).into_iter().map(|(_, barrier)| barrier);
        for barrier in std::mem::take(&mut self.barriers_waiting).into_iter().chain(ready) {
            self.barriers_in_flight -= 1;
            core.out.answer(barrier.token, failed(code));
        }
    }

    /// Ends a sample, or a contested read.
    fn cancel_sample(&mut self, correlation: u64) -> Resample {
        if let Some(contested) = self.take_contested(correlation) {
            return Resample { reads: vec![contested.read], ..Resample::default() };
        }
        let Some(sample) = self.samples.remove(&correlation) else { return Resample::default() };
        self.held -= sample.held;
        let reads = sample.reads.into_iter().flatten().collect();
        Resample { reads, barriers: sample.barriers, ..Resample::default() }
    }
}

fn failed(code: ErrorCode) -> Reply {
    Reply::Failed { code, differing: None, evidence: None }
}
