//! Backup: all keys and leases at one version, in a file with checksums.

mod arguments;
mod check;
mod leases;
mod restore;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use indicatif::ProgressBar;
use quorumkv_client::{Client, ErrorCode, Export, ExportPage, SnapshotError};
use quorumkv_records::backup::{Encoder, Header, Settings, Summary};
use serde::Serialize;

pub(crate) use arguments::{BACKUP_EXAMPLES, BackupArguments, RESTORE_EXAMPLES, RestoreArguments};
pub(crate) use restore::run as restore;

use super::transfer::{self, Retries, is_transient};
use crate::exit::{Code, Failure};
use crate::files::{ExistingPartial, Input, Target};
use crate::output::{Format, Output};

/// The maximum number of restarts after the node with the snapshot was lost.
const MAX_RESTARTS: u32 = 10;

/// The timeout for each page after the first, including retries. The node only has to read it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Verifies a backup and prints its summary.
pub(crate) fn check(path: PathBuf, output: &mut Output) -> Result<(), Failure> {
    let input = Input::from(path);
    let source = input.open()?;
    let (summary, _) = check::check(&input.name(), source.file, source.size)?;
    show("is intact and contains", &input.name(), &summary, output)
}

/// Writes a backup.
pub(crate) async fn run(
    client: &Client,
    path: PathBuf,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut target = Target::open(&path, ExistingPartial::Replace)?;
    let (bar, is_file) = (transfer::bar(None), target.partial().is_some());
    let writing = async {
        let cluster = transfer::cluster_id(client, timeout).await?;
        Backup { client, cluster, timeout, bar: bar.clone() }.write(&mut target).await
    };
    // A write to a pipe may block this thread, so a signal must terminate the process directly.
    let ended = tokio::select! {
        ended = writing => ended,
        failure = transfer::interrupted(), if is_file => {
            Err(failure.advise("no backup was written; rerun the command to start from the beginning"))
        }
    };
    bar.finish_and_clear();
    let summary = ended
        .map_err(|failure| if is_file { failure } else { failure.context("the backup is incomplete") })?;
    if target.is_stdout() { Ok(()) } else { show("holds", &path.display().to_string(), &summary, output) }
}

/// The summary of a backup, as JSON.
#[derive(Serialize)]
struct BackupJson<'a> {
    file: &'a str,
    #[serde(flatten)]
    summary: &'a Summary,
}

fn show(verb: &str, file: &str, summary: &Summary, output: &mut Output) -> Result<(), Failure> {
    let Summary { header: Header { cluster, version, taken, .. }, records, checksum, .. } = summary;
    match output.format {
        Format::Table => output.line(&format!(
            "{file} {verb} {} of cluster {cluster} at version {version}, taken {taken}; checksum {checksum}",
            contents(summary)
        )),
        Format::Raw => output.line(&records.to_string()),
        Format::Json => output.json(&BackupJson { file, summary }),
    }
}

/// The numbers of records and leases, for a sentence.
fn contents(summary: &Summary) -> String {
    match summary.leases() {
        0 => format!("{} records", summary.records),
        leases => format!("{} records and {leases} leases", summary.records),
    }
}

/// A backup in progress.
struct Backup<'a> {
    client: &'a Client,
    cluster: String,
    timeout: Duration,
    bar: ProgressBar,
}

/// Why a backup stopped.
enum CopyError {
    /// The snapshot was lost with its node. A new snapshot may succeed.
    Lost(Failure),
    /// A retry would fail as well.
    Failed(Failure),
}

impl CopyError {
    fn into_failure(self) -> Failure {
        match self {
            Self::Lost(failure) | Self::Failed(failure) => failure,
        }
    }
}

impl From<Failure> for CopyError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Backup<'_> {
    /// Writes the backup. If the snapshot is lost, a file restarts from a new one; a stream cannot.
    async fn write(&self, target: &mut Target) -> Result<Summary, Failure> {
        let mut restarts = 0;
        loop {
            match self.copy(target).await {
                Ok(summary) => return target.complete().map(|()| summary),
                Err(CopyError::Lost(failure)) if restarts < MAX_RESTARTS && target.partial().is_some() => {
                    restarts += 1;
                    target.truncate(0)?;
                    self.bar.reset();
                    failure.advise("restarting the backup on another node").print_warning();
                }
                Err(stopped) => return Err(stopped.into_failure()),
            }
        }
    }

    /// Writes all lines from one snapshot. Returns the last line.
    async fn copy(&self, target: &mut Target) -> Result<Summary, CopyError> {
        let taken = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let mut export = self.client.with_timeout(self.timeout.min(PAGE_TIMEOUT)).export("");
        let first = self.page(&mut export, self.timeout).await.map_err(CopyError::into_failure)?;
        let first = first.expect("there is a first page");
        let settings = Settings { history: first.settings.history };
        let mut encoder = Encoder::new(Header::new(self.cluster.clone(), first.at, taken, settings));
        let (mut page, mut text) = (Some(first), String::new());
        while let Some(ExportPage { leases, items, .. }) = page {
            leases.iter().for_each(|lease| encoder.lease(lease, &mut text));
            items.iter().for_each(|item| encoder.key(item, &mut text));
            target.write(text.as_bytes())?;
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", encoder.records()));
            text.clear();
            page = self.page(&mut export, self.timeout.min(PAGE_TIMEOUT)).await?;
        }
        let summary = encoder.finish(&mut text);
        target.write(text.as_bytes())?;
        Ok(summary)
    }

    /// The next page, with retries until `timeout`.
    async fn page(&self, export: &mut Export, timeout: Duration) -> Result<Option<ExportPage>, CopyError> {
        let mut retries = Retries::new(timeout);
        loop {
            match export.next().await.transpose() {
                Ok(page) => return Ok(page),
                Err(SnapshotError::Read(error))
                    if is_transient(error.code()) && retries.wait_for_next().await => {}
                Err(SnapshotError::Read(error)) => {
                    let is_old = error.code() == Some(ErrorCode::UnsupportedVersion);
                    let failure = Failure::from(error);
                    return Err(CopyError::Lost(if is_old {
                        failure.advise("upgrade a node: earlier releases do not support snapshots")
                    } else {
                        failure
                    }));
                }
                Err(error @ SnapshotError::Gone(_)) => {
                    let failure = Failure::new(Code::Other, error.to_string());
                    return Err(CopyError::Lost(failure.advise(
                        "the node has restarted, or the output took longer than a minute for a page",
                    )));
                }
            }
        }
    }
}
