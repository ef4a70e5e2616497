//! Backup: all keys at one version, in a file with a checksum.

mod arguments;
mod check;
mod restore;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use indicatif::ProgressBar;
use quorumkv_client::{Client, ErrorCode, Item, Scanned, Snapshot, SnapshotError};
use quorumkv_records::backup::mark::{Content, Mark};
use quorumkv_records::lines::{self, Record};
use serde::Serialize;

pub(crate) use arguments::{BACKUP_EXAMPLES, BackupArguments, RESTORE_EXAMPLES, RestoreArguments};
pub(crate) use restore::run as restore;

use super::transfer::{self, Retries, is_transient};
use crate::exit::{Code, Failure};
use crate::files::{ExistingPartial, Input, Target};
use crate::output::{Format, Output};

/// The maximum number of keys to request at once.
const PAGE: u32 = 10_000;

/// The maximum number of restarts after the node with the snapshot was lost.
const MAX_RESTARTS: u32 = 10;

/// The timeout for each page after the first, including retries. The node only has to read it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Verifies a backup and prints its summary.
pub(crate) fn check(path: PathBuf, output: &mut Output) -> Result<(), Failure> {
    let input = Input::from(path);
    let source = input.open()?;
    let mark = check::check(&input.name(), source.file, source.size)?;
    show("is intact and contains", &input.name(), &mark, output)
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
    let mark = ended
        .map_err(|failure| if is_file { failure } else { failure.context("the backup is incomplete") })?;
    if target.is_stdout() { Ok(()) } else { show("holds", &path.display().to_string(), &mark, output) }
}

/// The summary of a backup, as JSON.
#[derive(Serialize)]
struct BackupJson<'a> {
    file: &'a str,
    #[serde(flatten)]
    mark: &'a Mark,
}

fn show(verb: &str, file: &str, mark: &Mark, output: &mut Output) -> Result<(), Failure> {
    let Mark { cluster, version, taken, whole, .. } = mark;
    let whole = whole.as_ref().expect("the last line of a backup has totals");
    match output.format {
        Format::Table => output.line(&format!(
            "{file} {verb} {} records of cluster {cluster} at version {version}, taken {taken}; checksum {}",
            whole.records, whole.checksum
        )),
        Format::Raw => output.line(&whole.records),
        Format::Json => output.json(&BackupJson { file, mark }),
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
    async fn write(&self, target: &mut Target) -> Result<Mark, Failure> {
        let mut restarts = 0;
        loop {
            match self.copy(target).await {
                Ok(mark) => return target.complete().map(|()| mark),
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
    async fn copy(&self, target: &mut Target) -> Result<Mark, CopyError> {
        let taken = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let mut snapshot = self.client.with_timeout(self.timeout.min(PAGE_TIMEOUT)).snapshot("", PAGE);
        let first = self.page(&mut snapshot, self.timeout).await.map_err(CopyError::into_failure)?;
        let first = first.expect("there is a first page");
        let mark = Mark::new(self.cluster.clone(), first.at.to_string(), taken);
        target.write(mark.line().as_bytes())?;
        let (mut content, mut page) = (Content::default(), Some(first));
        while let Some(Scanned { items, .. }) = page {
            let mut text = String::new();
            for Item { key, value } in items {
                let record = Record { key, value: value.value };
                text.push_str(&lines::format(&record.key, &record.value));
                text.push('\n');
                content.add(&record);
            }
            target.write(text.as_bytes())?;
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", content.records));
            page = self.page(&mut snapshot, self.timeout.min(PAGE_TIMEOUT)).await?;
        }
        let mark = mark.end(&content);
        target.write(mark.line().as_bytes())?;
        Ok(mark)
    }

    /// The next page, with retries until `timeout`.
    async fn page(&self, snapshot: &mut Snapshot, timeout: Duration) -> Result<Option<Scanned>, CopyError> {
        let mut retries = Retries::new(timeout);
        loop {
            match snapshot.next().await.transpose() {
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
