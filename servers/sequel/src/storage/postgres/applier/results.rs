//! Turns PostgreSQL's answers to a pipeline into the results of its steps.

use bytes::Bytes;

use super::Applier;
use crate::core::request::Work;
use crate::core::{Done, Failure, Outcome, Reply, Step};
use crate::storage::postgres::pipeline::{Answers, PipelineError};
use crate::storage::postgres::values::{explain, first_value};
use crate::storage::recall;
use crate::wire::{Frame, error_field};

impl Applier {
    pub(super) fn outcome(&mut self, steps: &[Step], owners: &[usize], answers: Answers) -> Outcome {
        let Answers { done, begun, failure, mut collector } = answers;
        let whole = owners.get(done.len()).copied().unwrap_or(steps.len());
        let mut frames = owners.iter().zip(done).peekable();
        let mut results = Vec::new();
        for (index, step) in steps.iter().enumerate().take(whole) {
            let own =
                std::iter::from_fn(|| frames.next_if(|(owner, _)| **owner == index).map(|(_, bytes)| bytes));
            let own: Vec<Bytes> = own.filter(|bytes| !bytes.is_empty()).collect();
            match step {
                Step::Execute { request, .. } => {
                    results.push(self.writes.done(request, Reply { failed: false, frames: own }));
                }
                Step::Collect { named, .. } => {
                    match collector.take().unwrap_or_default().finish(named, &self.writes.notifications) {
                        Ok(changes) => results.push(Done::Collected(Box::new(changes))),
                        Err(error) => {
                            let reply = Reply { failed: true, frames: vec![error.bytes()] };
                            let failure =
                                Some(Failure::Error { code: error.code, message: error.message, reply });
                            return Outcome { steps: index, results, failure };
                        }
                    }
                }
                Step::Recall { .. } => {
                    let known = own.first().and_then(first_value).and_then(|bytes| recall(&bytes));
                    results.push(Done::Recalled(known));
                }
                Step::Finish { .. } | Step::Rollback => {
                    let answer = own.first().and_then(first_value);
                    self.history.note(answer.is_some_and(|value| value[..] == [1]));
                }
                Step::Commit => {
                    // A sync may come between a failed attempt and the retry that depends on this flag.
                    if self.history.has_requests() {
                        // The next session has all statements again.
                        self.history.note(std::mem::take(&mut self.has_lost_prepared));
                    }
                    if self.history.has_redefined() {
                        self.redefinitions.add();
                    }
                }
                _ => {}
            }
        }
        let failure = failure.map(|failure| {
            // Statements that PostgreSQL has not reached are not prepared.
            self.prepared.forget_all();
            match failure {
                PipelineError::Lost(reason) => {
                    self.link = None;
                    Failure::Lost(reason)
                }
                PipelineError::Refused(frame) => {
                    let before = frames.map(|(_, bytes)| bytes).filter(|bytes| !bytes.is_empty());
                    let error = [&begun[..], &frame.bytes()[..]].concat().into();
                    self.refused(&frame, steps.get(whole), before.chain([error]).collect())
                }
            }
        });
        self.has_failed_late &= failure.is_some() || steps.last() != Some(&Step::Commit);
        Outcome { steps: whole, results, failure }
    }

    /// `frames` is the client's response: the results of the request's earlier statements, and the error with
    /// its notices.
    fn refused(&mut self, frame: &Frame, step: Option<&Step>, frames: Vec<Bytes>) -> Failure {
        let code = error_field(frame.body(), b'C').unwrap_or_default();
        if code == "XXSEQ" && matches!(step, Some(Step::Begin { .. } | Step::Finish { .. })) {
            return Failure::Misplaced;
        }
        if code == "XXDEF" && matches!(step, Some(Step::Finish { .. })) {
            return Failure::Repeat;
        }
        let is_write =
            matches!(step, Some(Step::Execute { request, .. }) if matches!(request.work, Work::Write { .. }));
        // The statements are no longer prepared in the next attempt.
        if is_write && error_field(frame.body(), b'R') == Some("RevalidateCachedQuery") {
            return Failure::Repeat;
        }
        if code == "26000" && !std::mem::replace(&mut self.has_lost_prepared, true) {
            return Failure::Repeat;
        }
        self.has_failed_late |= matches!(step, Some(Step::Commit));
        self.was_cancelled |= code == "57014" && !is_write;
        // The PostgreSQL routine that raised the error.
        let code = match error_field(frame.body(), b'R') {
            // A stale prepared statement is a local matter.
            Some("RevalidateCachedQuery") => "40001",
            // RAISE may choose any code, and it chooses the same on every server.
            Some("exec_stmt_raise") => "P0001",
            // A row security violation has the code of a missing privilege, but follows from the data.
            Some("ExecWithCheckOptions") => "44000",
            // The transaction has begun with READ WRITE, so a request has made it read-only.
            _ if code == "25006" => "25000",
            _ => code,
        };
        Failure::Error {
            code: code.to_owned(),
            message: match code {
                "55P03" => format!(
                    "{}: an idle transaction may hold the lock; pg_blocking_pids() names it",
                    explain(frame)
                ),
                _ => explain(frame),
            },
            reply: Reply { failed: true, frames },
        }
    }
}
