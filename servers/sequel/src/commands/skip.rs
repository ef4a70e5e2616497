//! `sequeld skip`: removes from the log a batch that no server can execute.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use quorumkv_zookeeper::Session;
use tokio::time::{Instant, sleep};

use super::{CommandError, SecurityFlags, close, print_line, session};
use crate::config::connect_string;
use crate::core::Hold;
use crate::core::request::Batch;
use crate::core::turn::Decision;
use crate::server::log::{hold_path, number, request_path};
use crate::server::servers::{ServerInfo, list};
use crate::server::{decisions, records};

/// Removes from the log a batch of writes that no server can execute, or that never finishes, so that all
/// servers resume. Fails if any server has executed it: in that case, copy its database to the others.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "sequeld skip",
    max_term_width = 110,
    after_help = "Example:\n  sequeld status --zookeeper zoo1:2181            every server is stuck at position 4711\n  \
        sequeld skip --zookeeper zoo1:2181 --position 4711"
)]
pub struct Skip {
    /// ZooKeeper or keeperd, as for the servers: HOST:PORT,…/PATH
    #[arg(long, env = "SEQUELD_ZOOKEEPER", value_name = "HOST:PORT")]
    pub zookeeper: String,
    /// The position at which all servers are stuck
    #[arg(long, value_name = "N")]
    pub position: u64,
    /// Keep the batch and discard its recorded outcomes, if no server can reproduce them. The first server that
    /// executes it again records new ones
    #[arg(long)]
    pub outcomes_only: bool,
    /// Remove the batch even if it is committed, in which case its writes may have been acknowledged
    #[arg(long, conflicts_with = "outcomes_only")]
    pub force: bool,
    /// Also discard the recorded outcomes of all later batches, which may depend on those of this one
    #[arg(long)]
    pub discard_later: bool,
    /// The security flags of a server of the log.
    #[command(flatten)]
    pub security: SecurityFlags,
}

/// The tombstone that replaces the batch. It does not decode as a batch, so every server skips it.
const TOMBSTONE: &[u8] = b"taken out by sequeld skip";

/// The timeout for all servers to stop before the batch.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of records that are deleted in one operation.
const MAX_DELETED: usize = 500;

/// The maximum number of characters of a statement that are shown.
const MAX_SHOWN_CHARS: usize = 200;

impl Skip {
    /// Skips the batch.
    ///
    /// # Errors
    ///
    /// Not all servers are stuck at the position.
    pub async fn run(self) -> Result<ExitCode, CommandError> {
        let connect = connect_string(&self.zookeeper)?;
        let session = session(&connect, &self.security.open()?).await?;
        let skipped = self.skip(&session, connect.root()).await;
        close(session).await;
        skipped?;
        print_line(if self.outcomes_only {
            "The servers execute the batch again within seconds. Its clients may have received different outcomes."
        } else {
            "The servers continue within seconds. No database has the writes of this batch."
        });
        Ok(ExitCode::SUCCESS)
    }

    async fn skip(&self, session: &Session, root: &str) -> Result<(), CommandError> {
        let is_stuck = |about: &ServerInfo| about.position == self.position && about.trouble.is_some();
        if let Some(name) = self.find_violator(session, root, is_stuck).await? {
            return refused(format!("{name} is not stuck there, and may execute it: see `sequeld status`"));
        }
        let path = request_path(root, number(self.position));
        let Some((data, version)) = session.read(&path).await? else {
            return refused(format!("there is no request at position {}", self.position));
        };
        // The hold is ephemeral, so the servers resume if this command dies.
        let hold = Hold { position: self.position, id: rand::random() };
        if !session.create_ephemeral(&hold_path(root), &serde_json::to_vec(&hold).unwrap_or_default()).await?
        {
            return refused(
                "another `sequeld skip` is in progress: wait for it, and check the status again".to_owned(),
            );
        }
        print_line("Waiting for the servers to stop before this batch …");
        let deadline = Instant::now() + HOLD_TIMEOUT;
        while let Some(name) = self.find_violator(session, root, |about| about.held == Some(hold)).await? {
            if Instant::now() > deadline {
                return refused(format!(
                    "{name} did not stop within {HOLD_TIMEOUT:?}, so nothing was removed: see its log"
                ));
            }
            sleep(Duration::from_millis(100)).await;
        }
        let (record, mut deleted) = (records::path(root, self.position), vec![hold_path(root)]);
        session.sync(root).await?;
        let decision = decisions::read(session, root, self.position).await;
        match (session.read(&record).await?.is_some(), self.outcomes_only) {
            (false, false) if !self.force && matches!(decision, Ok(Some(Decision::Commit(_)))) => {
                return refused(
                    "the write is committed, and may have been acknowledged: --force removes it".to_owned(),
                );
            }
            (true, false) if !self.force => {
                return refused(
                    "the batch has recorded outcomes, so its writes may have been acknowledged: --outcomes-only \
                     executes it with new ones, and --force removes it"
                        .to_owned(),
                );
            }
            (false, true) => return refused("the batch has no recorded outcomes".to_owned()),
            (true, _) => deleted.push(record),
            (false, false) => {}
        }
        let later = records::after(session, root, self.position).await?;
        if self.discard_later {
            // Delete in reverse, so that an interruption leaves no record that depends on a deleted one.
            for positions in later.rchunks(MAX_DELETED) {
                let paths = positions.iter().map(|position| records::path(root, *position)).collect();
                if !session.delete_all(paths).await? {
                    return refused("outcomes were deleted concurrently; check the status again".to_owned());
                }
            }
        }
        let content = if self.outcomes_only { &data } else { TOMBSTONE };
        if !session.replace_and_delete(&path, content, version, deleted).await? {
            return refused("the batch was changed concurrently; check the status again".to_owned());
        }
        match (later.len(), self.discard_later) {
            (0, _) => {}
            (count, true) => print_line(format!("Later batches whose outcomes were discarded: {count}")),
            (count, false) => print_line(format!(
                "Later batches with recorded outcomes: {count}. If the servers stop at one of them, \
                 --discard-later discards all that remain."
            )),
        }
        if self.outcomes_only {
            return Ok(());
        }
        let mut requests = Batch::decode(&data).map(|batch| batch.requests).unwrap_or_default();
        if let Ok(Some(Decision::Commit(script))) = decision {
            requests.push(script);
        }
        for statement in requests.iter().flat_map(|request| request.statements()) {
            let shown: String = statement.sql.chars().take(MAX_SHOWN_CHARS).collect();
            print_line(format!("  removed: {shown:?}"));
        }
        Ok(())
    }

    /// Finds a server that does not satisfy `wanted`. Fails if any server has executed the batch, or may
    /// have.
    async fn find_violator(
        &self,
        session: &Session,
        root: &str,
        wanted: impl Fn(&ServerInfo) -> bool,
    ) -> Result<Option<String>, CommandError> {
        let servers = list(session, root).await?;
        if servers.is_empty() {
            return refused("no server of this log is known: is --zookeeper right?".to_owned());
        }
        for (name, (about, runs)) in &servers {
            if about.position > self.position {
                return refused(format!(
                    "{name} has executed it: give the others a copy of its database (sequeld copy)"
                ));
            }
            if !runs {
                return refused(format!(
                    "{name} is offline, and may have executed it: start it, or unregister it permanently \
                     (sequeld forget)"
                ));
            }
        }
        Ok(servers.into_iter().find(|(_, (about, _))| !wanted(about)).map(|(name, _)| name))
    }
}

const fn refused<T>(reason: String) -> Result<T, CommandError> {
    Err(CommandError::Other(reason))
}
