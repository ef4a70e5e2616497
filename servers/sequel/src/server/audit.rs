//! Compares this server's database with the others, periodically and on an operator's request.
//!
//! Statements can be non-deterministic in undetected ways, and users can bypass the log. A server whose
//! tables differ from those of a majority rejects clients. It keeps applying and comparing, so it resumes
//! serving once its tables match.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::checksums::{self, ChecksumState, Checksums};
use super::servers::list;
use super::{Event, Orderer};
use crate::core::request::{Request, Work};
use crate::core::verdict::{differences, is_outvoted};

/// The interval between polls for the other servers' checksums.
const POLL: Duration = Duration::from_millis(500);

/// The minimum ratio of the interval to the duration of a comparison, which limits large databases to 2 % of
/// one core.
const IDLE_RATIO: u32 = 50;

/// The maximum number of differing tables that are named. `sequeld compare` names all.
const MAX_SHOWN_TABLES: usize = 3;

/// The findings of the comparisons.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuditResult {
    /// The difference between the databases.
    pub difference: Option<String>,
    /// Whether a majority has different contents from this server.
    pub outvoted: bool,
    /// The position of the last comparison with all running servers.
    pub compared: u64,
}

pub(super) struct Auditor {
    pub(super) sessions: watch::Receiver<Option<Session>>,
    pub(super) own: watch::Receiver<Option<Checksums>>,
    pub(super) orderer: Orderer,
    pub(super) root: String,
    pub(super) name: String,
    /// The minimum interval between comparisons; zero disables periodic ones.
    pub(super) every: Duration,
}

/// The progress of the last comparison.
struct Round {
    own: Option<Checksums>,
    since: Instant,
    is_published: bool,
    /// Whether all running servers have answered.
    is_complete: bool,
    /// Whether one of them is still computing checksums.
    is_in_progress: bool,
    longest: Duration,
}

impl Round {
    fn new(own: Option<Checksums>) -> Self {
        Self {
            own,
            since: Instant::now(),
            is_published: false,
            is_complete: false,
            is_in_progress: false,
            longest: Duration::ZERO,
        }
    }
}

impl Auditor {
    pub(super) async fn run(mut self) -> Option<String> {
        let outvoted = self.orderer.status.wait_for(|status| status.admitted).await.ok()?.finding.outvoted;
        if outvoted {
            // The database may have been repaired while the server was down.
            self.orderer.order(Request { work: Work::Compare, ..Request::default() }).await;
        }
        let mut round = Round::new(None);
        loop {
            if let Ok(changed) = timeout(POLL, self.own.changed()).await {
                changed.ok()?;
                round = Round::new(self.own.borrow_and_update().clone());
            }
            let session = self.sessions.borrow().clone();
            let Some(session) = session else { continue };
            let done = async {
                if round.own.is_none() && !round.is_published {
                    self.withdraw(&session).await?;
                    round.is_published = true;
                }
                self.evaluate(&session, &mut round).await?;
                self.order_next(&session, &mut round).await
            };
            if let Err(error) = done.await {
                debug!(%error, "comparison postponed");
            }
        }
    }

    /// Withdraws the unfinished checksums of an earlier process of this server, for which the others would
    /// wait.
    async fn withdraw(&self, session: &Session) -> Result<(), OperationError> {
        match checksums::read(session, &self.root, &self.name).await? {
            Some(left) if left.summed == ChecksumState::Working => {
                self.publish(session, &Checksums { summed: ChecksumState::Abandoned, ..left }).await
            }
            _ => Ok(()),
        }
    }

    async fn publish(&self, session: &Session, own: &Checksums) -> Result<(), OperationError> {
        session
            .write(&checksums::path(&self.root, &self.name), &serde_json::to_vec(own).unwrap_or_default())
            .await
    }

    /// Publishes this server's checksums, and compares them with those that the others have published.
    async fn evaluate(&self, session: &Session, round: &mut Round) -> Result<(), OperationError> {
        let Some(own) = round.own.as_ref().filter(|_| !round.is_complete) else { return Ok(()) };
        if !round.is_published {
            self.publish(session, own).await?;
            round.is_published = true;
        }
        let servers = list(session, &self.root).await?;
        let (mut found, mut is_complete, mut is_in_progress) = (BTreeMap::new(), true, false);
        for (name, (_, runs)) in &servers {
            match checksums::read(session, &self.root, name)
                .await?
                .filter(|sums| sums.position == own.position)
            {
                Some(Checksums { summed: ChecksumState::Working, .. }) => is_in_progress |= runs,
                Some(Checksums { summed, took, .. }) => {
                    round.longest = round.longest.max(took);
                    if let ChecksumState::Done(tables) = summed {
                        found.insert(name.clone(), tables);
                    }
                }
                None => is_complete &= !runs,
            }
        }
        (round.is_complete, round.is_in_progress) = (is_complete && !is_in_progress, is_in_progress);
        let Some(tables) = found.get(&self.name) else { return Ok(()) };
        let mut finding = self.orderer.status.borrow().finding.clone();
        finding.outvoted = is_outvoted(tables, &found, servers.len()).unwrap_or(finding.outvoted);
        let lines = differences(&found);
        let has_all = servers.iter().all(|(name, (_, runs))| !runs || found.contains_key(name));
        if has_all {
            finding.compared = own.position;
        }
        if !lines.is_empty() {
            let more = if lines.len() > MAX_SHOWN_TABLES { ". More tables differ" } else { "" };
            finding.difference =
                Some(format!("{}{more}", lines[..lines.len().min(MAX_SHOWN_TABLES)].join(". ")));
        } else if has_all && !finding.outvoted {
            finding.difference = None;
        }
        // The owner may have stopped.
        let _ = self.orderer.events.send(Event::AuditResult(finding)).await;
        Ok(())
    }

    /// Orders a comparison if one is due, and this is the first serving server.
    async fn order_next(&self, session: &Session, round: &mut Round) -> Result<(), OperationError> {
        if self.every.is_zero()
            || round.is_in_progress
            || round.since.elapsed() < self.every.max(round.longest * IDLE_RATIO)
        {
            return Ok(());
        }
        let mut servers = list(session, &self.root).await?;
        servers.retain(|_, (_, runs)| *runs);
        let first = servers.iter().find(|(_, (about, _))| about.serving);
        if servers.len() > 1 && first.is_some_and(|(name, _)| *name == self.name) {
            self.orderer.order(Request { work: Work::Audit, ..Request::default() }).await;
        }
        round.since = Instant::now();
        Ok(())
    }
}
