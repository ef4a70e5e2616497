//! A group of requests that the database executes in one transaction, and its steps.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::ballot::BallotSubject;
use super::changes::Changes;
use super::outcomes::{self, Executed, REPEATED};
use super::ownership::{LOGIN, marked};
use super::reader::Entry;
use super::{DEDUPLICATION_WINDOW, Done, Moment, Named, Progress, Reply, Step};
use crate::core::request::{Request, Work};

/// A position that is not checked. Only a deliberate bug uses it.
pub const ANYWHERE: u64 = u64::MAX;

#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// The entries of the log, and whether each is executed.
    pub(super) entries: Vec<(Entry, bool)>,
    /// The progress after it, with the senders that have changed.
    pub(super) end: Progress,
    /// Whether the commit has to be on disk.
    pub(super) durable: bool,
    /// Whether a failed request can be rolled back on its own.
    pub(super) savepoints: bool,
    /// Its start time.
    pub(super) since: i64,
    /// Set if this server's writes are executed in it, and then their changes.
    pub(super) own_turn: Option<OwnTurn>,
    pub(super) changes: Option<Changes>,
    /// Whether it passes an aborted turn.
    pub(super) is_aborted_turn: bool,
    jobs: Vec<Job>,
    /// The jobs before this one have their results.
    done: usize,
    /// The jobs whose names are being looked up.
    recalled: VecDeque<usize>,
    begun: bool,
    /// Whether the last job has failed, and has to be rolled back.
    failed: bool,
    /// The range of the last submitted steps that execute requests.
    executing: Range<usize>,
    /// Whether all steps but the commit were submitted.
    prepared: bool,
    /// Whether the commit was submitted.
    finishing: bool,
    named: Vec<Named>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OwnTurn {
    /// Whether it ends the turn of a session, whose numbers are not given again.
    pub(super) keeps_draws: bool,
    pub(super) for_older_servers: bool,
}

#[derive(Debug)]
struct Job {
    request: Arc<Request>,
    moment: Moment,
    wanted: bool,
    reply: Option<Reply>,
    /// `None` for a named request that is not executed again.
    outcome: Option<String>,
}

impl Transaction {
    /// Creates an empty transaction.
    pub(super) fn new(end: Progress, durable: bool, savepoints: bool) -> Self {
        Self { end, durable, savepoints, ..Self::default() }
    }

    pub(super) const fn requests(&self) -> usize {
        self.jobs.len()
    }

    /// Whether its requests come from more than one position.
    pub(super) fn has_several_batches(&self) -> bool {
        let position = |job: &Job| job.moment.position;
        self.jobs.first().map(position) != self.jobs.last().map(position)
    }

    /// The position of its first request.
    pub(super) fn first_position(&self) -> Option<u64> {
        self.jobs.first().map(|job| job.moment.position)
    }

    /// Whether it has requests from before this position.
    pub(super) fn has_batch_before(&self, position: u64) -> bool {
        self.jobs.first().is_some_and(|job| job.moment.position < position)
    }

    /// Adds a request. `wanted` says whether a client of this server waits for it.
    pub(super) fn add(&mut self, request: &Arc<Request>, moment: Moment, wanted: bool) {
        // A client may retry a named request on any server.
        let wanted = wanted || request.name.is_some();
        self.jobs.push(Job { request: Arc::clone(request), moment, wanted, reply: None, outcome: None });
    }

    /// The database's next steps: all of them, unless names have to be looked up, or a result is needed
    /// first.
    pub(super) fn steps(&mut self, stored: u64, restore: bool) -> Vec<Step> {
        let mut steps = Vec::with_capacity(self.jobs.len() - self.done + 3);
        (self.prepared, self.executing) = (false, 0..0);
        if !std::mem::replace(&mut self.begun, true) {
            let keeps_draws = self.own_turn.is_some_and(|own| own.keeps_draws);
            steps.push(Step::Begin {
                durable: self.durable,
                restore: mutant!(SequencesNotRestored => false, else restore && !keeps_draws),
                evicts: restore.then_some(mutant!(PositionNotCompared => ANYWHERE, else stored)),
                executes: self.own_turn.is_some(),
                savepoints: self.savepoints,
            });
            steps.extend(keeps_draws.then_some(Step::KeepDraws));
            for (index, job) in self.jobs.iter().enumerate() {
                if let Some(name) = &job.request.name {
                    let since = job.moment.position.saturating_sub(DEDUPLICATION_WINDOW);
                    steps.push(Step::Recall { name: name.clone(), since });
                    self.recalled.push_back(index);
                }
            }
            if !self.recalled.is_empty() {
                return steps;
            }
        }
        if std::mem::take(&mut self.failed) {
            steps.push(Step::Undo);
        }
        if self.execute(&mut steps) {
            self.finish(stored, &mut steps);
        }
        steps
    }

    /// Adds the steps that execute requests. Returns false if their results are needed before anything else
    /// can be done.
    fn execute(&mut self, steps: &mut Vec<Step>) -> bool {
        self.executing = steps.len()..steps.len();
        let mut names = Vec::new();
        for job in self.jobs.iter_mut().skip(self.done).filter(|job| job.reply.is_none()) {
            if let Some(name) = &job.request.name {
                let mut named = self.named.iter();
                let known =
                    named.find(|known| mutant!(NamedRequestRunsAgain => false, else known.name == *name));
                if let Some(Named { reply, .. }) = known {
                    job.reply = Some(reply.clone());
                    continue;
                }
                if names.contains(&name.as_str()) {
                    return false;
                }
                names.push(name.as_str());
            }
            let (request, moment) = (Arc::clone(&job.request), job.moment);
            steps.push(Step::Execute { request, moment, wanted: job.wanted });
            self.executing.end += 1;
        }
        // Their results have to be stored with the position.
        names.is_empty()
    }

    fn finish(&mut self, stored: u64, steps: &mut Vec<Step>) {
        self.prepared = true;
        if let Some(OwnTurn { for_older_servers, .. }) = self.own_turn {
            let named = mutant!(NamedResultsOnOneServer => Vec::new(), else self.named.clone());
            steps.push(Step::Collect { named, for_older_servers });
        }
        mutant!(PositionOutsideTransaction => {
            steps.push(Step::Commit);
            steps.push(Step::Begin { durable: false, restore: false, evicts: None, executes: false, savepoints: false });
        });
        steps.push(Step::Finish {
            previous: mutant!(PositionNotCompared => ANYWHERE, else stored),
            progress: self.end.clone(),
            named: self.named.clone(),
        });
        if self.own_turn.is_none() && !self.jobs.iter().any(|job| job.request.may_be_recorded()) {
            self.finishing = true;
            steps.push(Step::Commit);
        }
    }

    /// The last step.
    pub(super) fn commit(&mut self) -> Vec<Step> {
        (self.finishing, self.executing) = (true, 0..0);
        vec![Step::Commit]
    }

    /// Whether only the commit remains once the submitted steps complete.
    pub(super) const fn is_prepared(&self) -> bool {
        self.prepared
    }

    /// The batches that have writes, with their outcomes.
    pub(super) fn executed(&self) -> Vec<Executed<'_>> {
        let mut jobs = self.jobs.iter().filter(|job| job.request.may_be_recorded()).peekable();
        let batches = self.entries.iter().filter_map(|(Entry { position, batch }, _)| {
            let own = std::iter::from_fn(|| jobs.next_if(|job| job.moment.position == *position));
            let writes: Vec<_> =
                own.map(|job| (&*job.request, job.outcome.as_deref().unwrap_or(REPEATED))).collect();
            let sender = batch.as_ref()?.sender;
            (!writes.is_empty()).then_some(Executed { position: *position, sender, writes })
        });
        batches.collect()
    }

    /// Whether the step that follows the completed ones executes a request.
    pub(super) fn was_executing(&self, steps: usize) -> bool {
        self.executing.contains(&steps)
    }

    /// Whether that step collects the changes.
    pub(super) const fn was_collecting(&self, steps: usize) -> bool {
        self.prepared && self.own_turn.is_some() && steps == self.executing.end
    }

    /// Whether its first pending request has the changes of a turn.
    pub(super) fn was_applying(&self) -> bool {
        let pending = self.jobs.iter().skip(self.done).find(|job| job.reply.is_none());
        pending.is_some_and(|job| matches!(job.request.work, Work::Changes(_)))
    }

    /// Whether the commit was submitted, so that nothing remains once it completes.
    pub(super) const fn is_finishing(&self) -> bool {
        self.finishing
    }

    /// Handles the result of a step.
    pub(super) fn take(&mut self, done: Done) {
        match done {
            Done::Recalled(known) => {
                if let Some(index) = self.recalled.pop_front() {
                    self.jobs[index].reply = mutant!(NamedRequestRunsAgain => None, else known);
                }
            }
            Done::Executed(reply) => self.complete(reply, outcomes::of_success),
            Done::Collected(changes) => self.changes = Some(*changes),
        }
    }

    /// Sets the result of the first pending request.
    fn complete(&mut self, reply: Reply, outcome: impl FnOnce(&Request, &Reply) -> String) {
        while self.jobs.get(self.done).is_some_and(|job| job.reply.is_some()) {
            self.done += 1;
        }
        let Some(job) = self.jobs.get_mut(self.done) else { return };
        // The name belongs to the attempt that executes the write.
        let is_lookup = matches!(&job.request.work, Work::Write { statements, .. } if statements.is_empty());
        if let Some(name) = job.request.name.as_ref().filter(|_| !is_lookup && reply != Reply::OUTDATED) {
            self.named.push(Named {
                name: name.clone(),
                position: job.moment.position,
                reply: marked(&reply, job.request.setting(LOGIN)),
            });
        }
        job.outcome = job.request.may_be_recorded().then(|| outcome(&job.request, &reply));
        job.reply = Some(reply);
        self.done += 1;
    }

    /// The position and the description of the first request that has no result yet.
    pub(super) fn pending(&self) -> Option<(u64, String)> {
        let job = self.jobs.iter().skip(self.done).find(|job| job.reply.is_none())?;
        Some((job.moment.position, outcomes::describe(&job.request)))
    }

    /// The ballot subject for the first pending request.
    pub(super) fn ballot_subject(&self, needs_majority: bool) -> Option<BallotSubject> {
        let Moment { position, time, .. } =
            self.jobs.iter().skip(self.done).find(|job| job.reply.is_none())?.moment;
        let (entry, _) = self.entries.iter().find(|(entry, _)| entry.position == position)?;
        Some(BallotSubject { position, time, sender: entry.batch.as_ref()?.sender, needs_majority })
    }

    /// Makes an error the result of the first pending request.
    pub(super) fn fail(&mut self, code: &str, reply: Reply) {
        self.complete(reply, |_, reply| outcomes::of_failure(code, reply));
        self.failed = true;
    }

    /// The results, in the order of the requests.
    pub(super) fn replies(&mut self) -> impl Iterator<Item = Reply> + use<> {
        std::mem::take(&mut self.jobs).into_iter().map(|job| job.reply.unwrap_or_default())
    }
}
