//! Keeps the [start counters](quorumkv_links::starts) of an ensemble, whose servers are each other's witnesses.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use quorumkv_links::Dialer;
use quorumkv_links::starts::{COUNT_INTERVAL, MAX_STOP_DELAY};
use quorumkv_server::data_dir::{DataDirError, io_error, is_damage, read_checked, write_checked};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::bootstrap::INTERVAL;
use super::peers::{self, LocalServer};
use crate::core::ensemble::{Ledger, Situation, Survey};

/// The file with the counters. Its lock orders the writes, and says whether this run has been counted.
#[derive(Clone, Debug)]
pub(super) struct LedgerFile(PathBuf, Arc<Mutex<bool>>);

impl LedgerFile {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("starts.json"), Arc::default())
    }

    /// A file that is missing or damaged has no counters, so its directory may count as an older copy. Blocks.
    pub(super) fn read(&self) -> Result<Ledger, DataDirError> {
        match read_checked(&self.0) {
            Ok(text) => Ok(serde_json::from_slice(&text).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Ledger::default()),
            Err(error) if is_damage(&error) => {
                tracing::warn!(
                    "{} is damaged, so the data directory counts as an older copy: {error}",
                    self.0.display()
                );
                Ok(Ledger::default())
            }
            Err(error) => Err(io_error("read", &self.0)(error)),
        }
    }
}

impl LocalServer {
    /// Stores the counters that another server has sent.
    pub(super) async fn witness(&self, theirs: Ledger) {
        self.change_ledger(move |situation, _| Some(situation.witnessed(&theirs))).await;
    }

    /// Raises this server's counter, and tells these servers. Until a quorum has been compared with, that would hide a
    /// copy, so it needs `is_confirmed` once.
    pub(super) async fn count(&self, dialer: &Dialer, witnesses: BTreeSet<String>, is_confirmed: bool) {
        let raise = move |situation: &Situation, is_counted: &mut bool| {
            *is_counted |= is_confirmed;
            situation.counted().filter(|_| *is_counted)
        };
        if !witnesses.is_empty()
            && let Some(ledger) = self.change_ledger(raise).await
        {
            join_all(witnesses.iter().map(|at| timeout(MAX_STOP_DELAY, peers::tell(dialer, at, &ledger))))
                .await;
        }
    }

    /// Raises this server's counter to the highest that another has of it, so that its copy is not exposed again.
    pub(super) async fn catch_up(&self, survey: Survey) {
        self.change_ledger(move |situation, _| Some(situation.caught_up(&survey))).await;
    }

    /// Counts while the server runs.
    pub(super) async fn keep_counting(&self, dialer: &Dialer) {
        if *self.ledger_file.1.lock() {
            sleep(COUNT_INTERVAL).await;
        }
        while !self.situation().has_leader() {
            sleep(INTERVAL).await;
        }
        loop {
            self.count(dialer, self.situation().contacts(), true).await;
            sleep(COUNT_INTERVAL).await;
        }
    }

    /// Others learn of a counter only after it is durable here. If it cannot be written, the next change does that.
    async fn change_ledger(
        &self,
        change: impl FnOnce(&Situation, &mut bool) -> Option<Ledger> + Send + 'static,
    ) -> Option<Ledger> {
        let local = self.clone();
        let store = move || {
            let LedgerFile(path, is_counted) = &local.ledger_file;
            let mut is_counted = is_counted.lock();
            let situation = local.situation();
            let ledger = change(&situation, &mut is_counted).filter(|ledger| *ledger != situation.ledger)?;
            let written = write_checked(path, &serde_json::to_vec(&ledger).expect("numbers are JSON"));
            written.inspect_err(|error| tracing::debug!("cannot write {}: {error}", path.display())).ok()?;
            local.update(|situation| situation.ledger = ledger.clone());
            Some(ledger)
        };
        spawn_blocking(store).await.ok().flatten()
    }
}
