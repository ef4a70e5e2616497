//! The task that executes the core's commands on the database.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::admission::{Admission, admit, connected, continues, found, refuse_unsupported_servers, trimmed};
use super::ballots::consult;
use super::checksums::Checksummer;
use super::log::hold;
use super::owner::Run;
use super::servers::{differing_installations, has_older_servers, list};
use super::{AuditResult, Event, Status};
use crate::core::ballot::{Absentees, BallotSubject};
use crate::core::request::Work;
use crate::core::{Failure, Input, Outcome, Progress, Step};
use crate::storage::postgres::Redefinitions;
use crate::storage::{Database, DatabaseError, Installation, Instance, Interrupter};

/// Steps or a turn that take this long may be blocked on a table that is being checksummed.
const PREEMPT_AFTER: Duration = Duration::from_secs(2);

/// The parts of the server that a database task needs.
pub(super) struct TaskContext {
    pub(super) runs: mpsc::Receiver<Run>,
    pub(super) interrupts: Arc<Notify>,
    pub(super) status: watch::Receiver<Status>,
    pub(super) checksummer: Checksummer,
    pub(super) redefinitions: Redefinitions,
    /// The database's installation, once it is open.
    pub(super) installation: watch::Sender<(Installation, Option<Instance>)>,
    pub(super) events: mpsc::Sender<Event>,
    pub(super) session: watch::Receiver<Option<Session>>,
    /// The znode of the log.
    pub(super) root: String,
    /// The name of this server.
    pub(super) name: String,
    /// The log's metadata.
    pub(super) about: Arc<OnceLock<Vec<u8>>>,
}

pub(super) struct DatabaseTask<D> {
    database: D,
    context: TaskContext,
    /// The log to which the database was admitted.
    admitted: Option<String>,
    interrupter: Option<Interrupter>,
    /// Whether a request since the last commit may have changed definitions.
    redefines: bool,
    absentees: Absentees,
    started: Instant,
}

impl<D: Database> DatabaseTask<D> {
    pub(super) fn new(database: D, context: TaskContext) -> Self {
        Self {
            database,
            context,
            admitted: None,
            interrupter: None,
            redefines: false,
            absentees: Absentees::default(),
            started: Instant::now(),
        }
    }

    pub(super) async fn run(mut self) -> Option<String> {
        loop {
            let run = tokio::select! {
                biased;
                run = self.context.runs.recv() => run,
                reason = self.database.lost() => {
                    if self.context.events.send(Event::Input(lost(reason))).await.is_err() {
                        return None;
                    }
                    continue;
                }
                true = has_long_turn(&mut self.context.status), if self.context.checksummer.is_working() => {
                    self.context.checksummer.preempt().await;
                    continue;
                }
            };
            let event = match run? {
                Run::Open => match self.open().await {
                    Ok(progress) => Event::Input(Input::Opened(progress)),
                    Err(DatabaseError::Unavailable(reason)) => {
                        warn!(reason, "the database is not available; trying again");
                        Event::Input(Input::Unopened(reason))
                    }
                    Err(DatabaseError::Refused(reason)) => Event::Stop(reason),
                },
                Run::Consult(subject) => Event::Input(self.consult(subject).await),
                Run::Steps(steps) => Event::Input(Input::Ran(self.execute_and_compare(steps).await)),
            };
            if self.context.events.send(event).await.is_err() {
                return None;
            }
        }
    }

    /// A comparison has its own transaction, so the state committed before it is the same on all servers.
    async fn execute_and_compare(&mut self, steps: Vec<Step>) -> Outcome {
        let mut comparison = None;
        for step in &steps {
            let Step::Execute { request, moment, .. } = step else { continue };
            let replays = || !self.context.status.borrow().caught_up;
            match request.work {
                Work::Audit if replays() => comparison = Some((moment.position, None)),
                Work::Audit | Work::Compare => {
                    comparison = Some((moment.position, Some(self.database.snapshot().await)));
                }
                _ if request.redefines() => {
                    self.redefines = true;
                    if self.context.checksummer.is_working() {
                        self.context.checksummer.preempt().await;
                    }
                }
                _ => {}
            }
        }
        let commits = steps.last() == Some(&Step::Commit);
        let outcome = self.execute(steps).await;
        if commits && outcome.failure.is_none() && std::mem::take(&mut self.redefines) {
            self.context.redefinitions.add();
        }
        // Only the commit shows that the database was at that position.
        if let (None, Some((position, snapshot))) = (&outcome.failure, comparison) {
            self.context.checksummer.begin(position, snapshot);
        }
        outcome
    }

    async fn execute(&mut self, steps: Vec<Step>) -> Outcome {
        let mut running = std::pin::pin!(self.database.run(steps));
        loop {
            tokio::select! {
                outcome = &mut running => return outcome,
                () = sleep(PREEMPT_AFTER), if self.context.checksummer.is_working() => self.context.checksummer.preempt().await,
                () = self.context.interrupts.notified() => {
                    if let Some(interrupt) = &self.interrupter {
                        interrupt().await;
                    }
                }
            }
        }
    }

    async fn consult(&mut self, subject: BallotSubject) -> Input {
        let TaskContext { session, root, name, .. } = &mut self.context;
        let shared = async {
            let session = connected(session).await.map_err(|error| error.to_string())?;
            consult(&session, root, name, subject, &mut self.absentees, self.started)
                .await
                .map_err(|error| error.to_string())?
        };
        tokio::select! {
            shared = shared => Input::Consulted(shared),
            reason = self.database.lost() => lost(reason),
        }
    }

    async fn open(&mut self) -> Result<Progress, DatabaseError> {
        let identity = self.database.connect().await?;
        self.interrupter = self.database.interrupter();
        // The database may have lost commits, or have one whose response was lost.
        self.context.redefinitions.add();
        let session = connected(&mut self.context.session).await?;
        if self.admitted.is_none() {
            refuse_unsupported_servers(&session, &self.context.root, &self.context.name).await?;
        }
        // A restarted database is the same one if its log is. A different database may now have the address.
        if self.admitted.is_none() || self.admitted != identity.log {
            match admit(&session, &self.context.root, &self.context.name, &identity, &self.context.about)
                .await?
            {
                Admission::Member => self.admitted = identity.log,
                Admission::New(log) => {
                    self.database.adopt(&log).await?;
                    found(&session, &self.context.root).await?;
                    info!(log, "database joined the log at position 0");
                    self.admitted = Some(log);
                }
            }
        }
        let progress = self.database.progress().await?;
        let unavailable = |error: OperationError| DatabaseError::Unavailable(error.to_string());
        let trimmed = trimmed(&session, &self.context.root).await.map_err(unavailable)?;
        if !continues(&session, &self.context.root, &progress).await.map_err(unavailable)? {
            return Err(DatabaseError::Refused(format!(
                "this database is at position {}, but the log in ZooKeeper lacks the batch that it \
                 executed last: ZooKeeper was restored from an older state; \
                 docs/sequeld/recovery.md#a-lost-log describes the recovery",
                progress.position
            )));
        }
        if progress.position < trimmed {
            return Err(DatabaseError::Refused(format!(
                "this database is at position {}, and the requests up to {trimmed} are deleted, because it \
                 was offline for too long. Give it a copy of another server's database: sequeld copy \
                 --from HOST:PORT --database …",
                progress.position
            )));
        }
        let mut others = list(&session, &self.context.root).await.map_err(unavailable)?;
        let own = others.remove(&self.context.name);
        // The owner may have stopped.
        let _ = self
            .context
            .events
            .send(Event::Input(Input::OlderServers(has_older_servers(others.values()))))
            .await;
        let installations = others.iter().map(|(name, (about, _))| (name, &about.installation));
        for line in
            differing_installations(installations.chain([(&self.context.name, &identity.installation)]))
        {
            warn!("{line}");
        }
        let instance = self.database.instance().await?;
        self.context.installation.send_replace((identity.installation, instance));
        // A restart does not clear a divergence.
        if !self.context.status.borrow().admitted
            && let Some((about, _)) = own
        {
            let finding = AuditResult { difference: about.difference, outvoted: about.outvoted, compared: 0 };
            let _ = self.context.events.send(Event::AuditResult(finding)).await;
        }
        // An earlier process of this server may have promised to stop there.
        let hold = hold(&session, &self.context.root).await.map_err(unavailable)?;
        // The owner may have stopped.
        let _ = self.context.events.send(Event::Input(Input::Hold(hold))).await;
        info!(position = progress.position, "opened the database");
        Ok(progress)
    }
}

async fn has_long_turn(status: &mut watch::Receiver<Status>) -> bool {
    status.wait_for(|status| status.has_held_turn_for(PREEMPT_AFTER)).await.is_ok()
}

/// Reports a connection that broke between two steps. Clients have to wait, since the database may have lost
/// commits that they have seen.
const fn lost(reason: String) -> Input {
    Input::Ran(Outcome { steps: 0, results: Vec::new(), failure: Some(Failure::Lost(reason)) })
}
