//! The connection that executes requests.

mod requests;
mod results;
mod writes;

use bytes::Bytes;
use tokio::sync::watch;

use super::address::Address;
use super::catalog::Redefinitions;
use super::changes::Collector;
use super::connect::cancel;
use super::history::History;
use super::lock;
use super::pipeline::{Answers, Capture, Link, Pipeline, PipelineError};
use super::postmaster::Postmaster;
use super::prepared::Prepared;
use super::schema::{EDITION, SCHEMA, edition, functions};
use super::session::{finish_values, prepare_own};
use super::values::{explain, hex};
use crate::core::request::Work;
use crate::core::{DEDUPLICATION_WINDOW, Failure, Named, Outcome, Progress, Reply, Step};
use crate::storage::{ChecksumFuture, Database, DatabaseError, Identity, Instance, Interrupter, remember};

/// How many tables get their triggers in one transaction at the start. Each takes a lock.
const ATTACHED_AT_ONCE: &str = "500";

const HAS_DEFERRED: &str = "SELECT sequel.has_deferred()";

/// Executes requests on a PostgreSQL server.
#[derive(Debug)]
pub struct Applier {
    address: Address,
    /// The name that PostgreSQL shows as the application.
    name: String,
    link: Option<Link>,
    has_logged_in: bool,
    /// The process of the last session, which PostgreSQL keeps for a while if the connection is cut.
    process: Option<i32>,
    /// The message that cancels the statement of the current session.
    cancel: watch::Sender<Bytes>,
    history: History,
    redefinitions: Redefinitions,
    postmaster: Postmaster,
    /// Whether the database has sequeld's schema.
    has_schema: bool,
    prepared: Prepared,
    /// Whether there are deferred constraints.
    deferred: bool,
    /// Whether a commit has failed since the last successful one. A request may have violated a constraint
    /// that it created itself.
    has_failed_late: bool,
    /// Whether a statement was cancelled. A request may have set a timeout, which is then cleared after each
    /// of its statements.
    was_cancelled: bool,
    /// Whether a prepared statement was missing since a request was last committed. A request may have run
    /// `DEALLOCATE`.
    has_lost_prepared: bool,
    durable: bool,
    /// Whether each request of the transaction has a savepoint.
    savepoints: bool,
    writes: writes::Writes,
    /// The settings for applying rows, while the session has them.
    applying: Option<Vec<(String, String)>>,
    /// How often the sessions of clients had changed definitions when this one last looked.
    sessions_edition: u64,
}

impl Applier {
    /// Creates an applier for this address, without connecting.
    #[must_use]
    pub fn new(address: Address, name: String) -> Self {
        Self {
            postmaster: Postmaster::new(address.clone()),
            address,
            name,
            link: None,
            has_logged_in: false,
            process: None,
            cancel: watch::Sender::default(),
            history: History::default(),
            redefinitions: Redefinitions::default(),
            has_schema: false,
            prepared: Prepared::default(),
            deferred: false,
            has_failed_late: false,
            was_cancelled: false,
            has_lost_prepared: false,
            durable: false,
            savepoints: true,
            writes: writes::Writes::default(),
            applying: None,
            sessions_edition: 0,
        }
    }

    /// Counts schema-changing transactions in this counter.
    #[must_use]
    pub fn with_redefinitions(self, redefinitions: Redefinitions) -> Self {
        Self { redefinitions, ..self }
    }

    /// A handle to the postmaster of this applier's session.
    #[must_use]
    pub fn postmaster(&self) -> Postmaster {
        self.postmaster.clone()
    }

    /// Executes internal statements, and returns the first column of each one's rows.
    async fn query_values(&mut self, statements: &[&str]) -> Result<Vec<Vec<Option<String>>>, DatabaseError> {
        Ok(self.link()?.query_values(statements).await?)
    }

    fn link(&mut self) -> Result<&mut Link, DatabaseError> {
        self.link.as_mut().ok_or_else(|| DatabaseError::Unavailable("not connected".to_owned()))
    }

    /// Switches to a new session, which has no history. If none can be opened, for example because of
    /// `max_connections`, the current one is kept, so that clients are served during the first retries.
    async fn renew(&mut self) -> Result<(), Failure> {
        let new = async {
            let mut new = self.postmaster.open(&self.name).await?;
            prepare_own(&mut new).await.map(|()| new)
        };
        let new = new.await.map_err(|error| Failure::Error {
            code: "08004".to_owned(),
            message: format!("cannot open the new session that follows a change of definitions: {error}"),
            reply: Reply::default(),
        })?;
        self.switch_to(new).await.map_err(|error| {
            self.link = None;
            Failure::Lost(error.to_string())
        })
    }

    async fn switch_to(&mut self, mut new: Link) -> Result<(), DatabaseError> {
        lock::transfer(self.link()?, &mut new).await?;
        self.begin_session(new);
        self.deferred = self.query_values(&[HAS_DEFERRED]).await?[0] == [Some("t".to_owned())];
        Ok(())
    }

    /// Ends the current session. If it still works, returns a new one that has taken over its lock. If PostgreSQL
    /// refuses the new one, the lock is released: the old one may occupy the last free connection.
    async fn inherit_lock(&mut self) -> Option<Link> {
        let mut old = self.link.take()?;
        if old.query("ROLLBACK").await.is_some() {
            return None;
        }
        let mut new = self.postmaster.open(&self.name).await.ok()?;
        lock::transfer(&mut old, &mut new).await.ok().map(|()| new)
    }

    /// Opens a session, and waits for the lock.
    async fn acquire_lock(&mut self) -> Result<Link, DatabaseError> {
        let mut link = self.postmaster.open(&self.name).await.map_err(|error| match error {
            // A write may have altered the role on all servers. An operator can revert that.
            DatabaseError::Refused(reason) if self.has_logged_in => DatabaseError::Unavailable(reason),
            error => error,
        })?;
        self.has_logged_in = true;
        lock::acquire(&mut link, self.process).await?;
        Ok(link)
    }

    fn begin_session(&mut self, link: Link) {
        (self.process, self.applying) = (link.process(), None);
        self.cancel.send_replace(link.cancel.clone());
        (self.link, self.prepared, self.history) = (Some(link), Prepared::default(), History::default());
    }

    /// Adds a step to the pipeline.
    fn add(&mut self, pipeline: &mut Pipeline, step: &Step) {
        match step {
            Step::Begin { durable, restore, evicts, executes, savepoints } => {
                (self.durable, self.savepoints) = (*durable, *savepoints);
                self.writes = writes::Writes::new(self.redefinitions.edition());
                self.history.begin();
                pipeline.execute("begin", &[], Capture::Nothing);
                if let Some(previous) = evicts {
                    pipeline.execute("evict", &[Some(&previous.to_string())], Capture::Nothing);
                }
                for (name, _) in
                    [("restore", restore), ("account", executes)].into_iter().filter(|(_, is_due)| **is_due)
                {
                    pipeline.execute(name, &[], Capture::Nothing);
                }
            }
            Step::KeepDraws => pipeline.execute("keep draws", &[], Capture::Nothing),
            Step::Collect { for_older_servers, .. } => {
                pipeline.collector = Some(Collector::new(*for_older_servers, Vec::new()));
                pipeline.execute("collect", &[], Capture::Changes);
            }
            Step::Recall { name, since } => {
                pipeline.execute("recall", &[Some(name), Some(&since.to_string())], Capture::Rows);
            }
            Step::Execute { request, moment, wanted } => match &request.work {
                Work::Write { .. } | Work::Notify(_) => self.write(pipeline, request, moment.position),
                _ => self.execute(pipeline, request, *moment, *wanted),
            },
            Step::Undo => {
                (self.writes.settings, self.applying) = (None, None);
                pipeline.execute("undo", &[], Capture::Nothing);
                pipeline.execute("release", &[], Capture::Nothing);
                self.replan(pipeline);
            }
            Step::Finish { previous, progress, named } => {
                // The last request may have changed the role.
                pipeline.execute("owner", &[], Capture::Nothing);
                let may_redefine = if self.history.may_redefine() { "t" } else { "f" };
                pipeline.execute("redefined", &[Some(may_redefine)], Capture::Rows);
                if self.prepared.redefined {
                    pipeline.execute("attach", &[], Capture::Nothing);
                }
                if self.prepared.redefined || self.history.began_fresh() || self.durable {
                    pipeline.execute("forget", &[], Capture::Nothing);
                }
                for Named { name, position, reply } in named {
                    let since = position.saturating_sub(DEDUPLICATION_WINDOW).to_string();
                    let (position, reply) = (position.to_string(), hex(&remember(reply)));
                    let values = [name, &position, &reply, &since].map(|value| Some(value.as_str()));
                    pipeline.execute("name", &values, Capture::Nothing);
                }
                let values = finish_values(*previous, progress);
                pipeline.execute(
                    "finish",
                    &values.each_ref().map(|value| Some(value.as_str())),
                    Capture::Nothing,
                );
            }
            Step::Commit => {
                if self.durable {
                    pipeline.execute("synced", &[], Capture::Nothing);
                }
                pipeline.execute("commit", &[], Capture::Nothing);
            }
            Step::Rollback => {
                self.applying = None;
                pipeline.execute("rollback", &[], Capture::Nothing);
                pipeline.execute("redefined", &[Some("t")], Capture::Rows);
                self.replan(pipeline);
            }
        }
    }

    /// Discards plans that depend on rolled-back definitions.
    fn replan(&self, pipeline: &mut Pipeline) {
        if self.prepared.redefined {
            pipeline.execute("replan", &[], Capture::Nothing);
        }
    }
}

impl Database for Applier {
    async fn connect(&mut self) -> Result<Identity, DatabaseError> {
        let link = match self.inherit_lock().await {
            Some(link) => link,
            None => self.acquire_lock().await?,
        };
        self.postmaster.set_applier(link.start_time);
        self.begin_session(link);
        let asked = [
            "SELECT to_regclass('sequel.applied') IS NOT NULL",
            "SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
             WHERE c.relkind IN ('r', 'p', 'S', 'v', 'm') AND n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'sequel'))",
        ];
        let answers = self.query_values(&asked).await?;
        let installation = super::requirements::installation(self.link()?).await?;
        let empty = answers[1] == [Some("t".to_owned())];
        self.has_schema = answers[0] == [Some("t".to_owned())];
        let log = if self.has_schema {
            let mut log = self.query_values(&["SELECT log FROM sequel.applied"]).await?;
            log.swap_remove(0).into_iter().next().flatten()
        } else {
            None
        };
        Ok(Identity { log, empty, kind: "PostgreSQL", installation })
    }

    async fn adopt(&mut self, log: &str) -> Result<(), DatabaseError> {
        let log = log.replace('\'', "''");
        let schema = if self.has_schema { "" } else { SCHEMA };
        let functions = functions();
        let sql = format!(
            "BEGIN; {schema} {functions} TRUNCATE sequel.applied, sequel.senders, sequel.named, sequel.sequences; \
             INSERT INTO sequel.applied VALUES ('{log}', 0, 0); SELECT sequel.save(seqrelid) FROM pg_catalog.pg_sequence; \
             SET LOCAL synchronous_commit = on; COMMIT;"
        );
        self.history.note(true);
        let link = self.link()?;
        match link.query(&sql).await {
            None => Ok(()),
            Some(PipelineError::Refused(frame)) => Err(DatabaseError::Refused(format!(
                "sequeld cannot create its schema in this database: {}",
                explain(&frame)
            ))),
            Some(PipelineError::Lost(reason)) => Err(DatabaseError::Unavailable(reason)),
        }
    }

    async fn leave(&mut self) -> Result<(), DatabaseError> {
        if self.has_schema {
            self.query_values(&["DELETE FROM sequel.applied"]).await?;
        }
        Ok(())
    }

    async fn progress(&mut self) -> Result<Progress, DatabaseError> {
        let link = self.link()?;
        // DDL fires this database's event triggers, so the functions are replaced only if they have changed.
        let is_current = link.query_values(&[EDITION]).await?.concat() == [Some(edition())];
        if !is_current && let Some(failure) = link.query(&functions()).await {
            return Err(failure.into());
        }
        let attach = format!("SELECT sequel.attach({ATTACHED_AT_ONCE})");
        while link.query_values(&[&attach]).await?.concat() == [Some(ATTACHED_AT_ONCE.to_owned())] {}
        prepare_own(link).await?;
        let asked = [
            "SELECT position FROM sequel.applied",
            "SELECT time FROM sequel.applied",
            "SELECT sender FROM sequel.senders ORDER BY sender",
            "SELECT number FROM sequel.senders ORDER BY sender",
            HAS_DEFERRED,
        ];
        let answers = self.query_values(&asked).await?;
        let numbers = |at: usize| -> Vec<i64> {
            answers[at].iter().flatten().filter_map(|text| text.parse().ok()).collect()
        };
        self.deferred = answers[4] == [Some("t".to_owned())];
        let senders = numbers(2).into_iter().zip(numbers(3));
        Ok(Progress {
            position: numbers(0).first().copied().unwrap_or(0).cast_unsigned(),
            time: numbers(1).first().copied().unwrap_or(0),
            senders: senders
                .map(|(sender, number)| (sender.cast_unsigned(), number.cast_unsigned()))
                .collect(),
        })
    }

    async fn instance(&mut self) -> Result<Option<Instance>, DatabaseError> {
        lock::instance(self.link()?).await
    }

    async fn lost(&mut self) -> String {
        let Some(link) = &mut self.link else { return std::future::pending().await };
        let reason = link.broken().await;
        self.link = None;
        reason
    }

    async fn snapshot(&mut self) -> Result<ChecksumFuture, DatabaseError> {
        super::compare::snapshot(&self.address, &self.name).await
    }

    fn interrupter(&self) -> Option<Interrupter> {
        self.link.as_ref()?;
        let (address, request) = (self.address.clone(), self.cancel.subscribe());
        Some(Box::new(move || {
            let (address, request) = (address.clone(), request.borrow().clone());
            Box::pin(async move {
                if let Err(error) = cancel(&address, &request).await {
                    tracing::warn!(%error, "cannot interrupt a write");
                }
            })
        }))
    }

    async fn run(&mut self, steps: Vec<Step>) -> Outcome {
        let edition = self.redefinitions.by_sessions();
        if matches!(steps.first(), Some(Step::Begin { .. })) {
            self.history.note(std::mem::replace(&mut self.sessions_edition, edition) != edition);
        }
        if self.history.needs_new_session(&steps)
            && let Err(failure) = self.renew().await
        {
            return Outcome { steps: 0, results: Vec::new(), failure: Some(failure) };
        }
        let mut pipeline = Pipeline::default();
        pipeline.unprepared = self.has_lost_prepared;
        self.prepared.clean(&mut pipeline);
        if self.prepared.redefined
            && matches!(steps.first(), Some(Step::Begin { .. }))
            && let Ok(answer) = self.query_values(&[HAS_DEFERRED]).await
        {
            self.deferred = answer[0] == [Some("t".to_owned())];
            self.prepared.redefined = false;
        }
        let mut owners = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            self.add(&mut pipeline, step);
            if index + 1 == steps.len() && matches!(step, Step::Execute { .. }) && !self.savepoints {
                pipeline.execute("no idle limit", &[], Capture::Nothing);
            }
            owners.resize(pipeline.len(), index);
        }
        let answers = match &mut self.link {
            Some(link) => link.exchange(pipeline).await,
            None => Answers {
                failure: Some(PipelineError::Lost("not connected".to_owned())),
                ..Answers::default()
            },
        };
        self.outcome(&steps, &owners, answers)
    }
}
