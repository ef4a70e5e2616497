//! Backup: all keys, leases and users at one version, in a file with checksums.

mod arguments;
mod check;
mod leases;
mod restore;
mod rotation;
mod users;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use indicatif::ProgressBar;
use quorumkv_client::access::AccessTable;
use quorumkv_client::{Client, Export, ExportPage, SnapshotError};
use quorumkv_records::backup::{AccessTotals, Encoder, Header, Settings, Summary};
use serde::Serialize;

pub(crate) use arguments::{BACKUP_EXAMPLES, BackupArguments, RESTORE_EXAMPLES, RestoreArguments};
pub(crate) use check::header_of;
pub(crate) use restore::run as restore;

use super::transfer::{self, Retries, Transient};
use crate::exit::{Code, Failure};
use crate::files::{ExistingPartial, Input, Target};
use crate::output::{Format, Output};
use crate::warnings::warn;
use rotation::Rotation;
use users::Coverage;

/// The maximum number of restarts after the node with the snapshot was lost.
const MAX_RESTARTS: u32 = 10;

/// The timeout for each page after the first, including retries. The node only has to read it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Verifies a backup and prints its summary.
pub(crate) fn check(path: PathBuf, output: &mut Output) -> Result<(), Failure> {
    let input = Input::from(path);
    let source = input.open()?;
    let summary = check::check(&input.name(), source.file, source.size)?.summary;
    warn_if_users_are_missing(&summary);
    show("is intact and contains", &input.name(), &summary, output)
}

/// Writes a backup, and with `--keep` deletes the oldest ones afterwards.
pub(crate) async fn run(
    client: &Client,
    BackupArguments { file, keep, .. }: BackupArguments,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    if file == Path::new("-") && crate::files::is_stdout_closed() {
        return Err(
            Failure::new(Code::Other, "stdout is closed, so the backup would be lost").advise("name a file")
        );
    }
    let Some(keep) = keep else { return write(client, &file, timeout, output).await.map(drop) };
    if file == Path::new("-") {
        return Err(Failure::new(Code::Usage, "--keep needs a directory, not stdout"));
    }
    let rotation = Rotation::open(file, keep)?;
    let deleted = rotation.prune(&write(client, &rotation.next, timeout, output).await?)?;
    if output.format == Format::Table {
        deleted.iter().try_for_each(|file| output.line(&format!("deleted {}", file.display())))?;
    }
    Ok(())
}

async fn write(
    client: &Client,
    path: &Path,
    timeout: Duration,
    output: &mut Output,
) -> Result<Header, Failure> {
    let mut target = Target::open(path, ExistingPartial::Replace)?;
    let (bar, is_file) = (transfer::bar(None), target.partial().is_some());
    let replaced = is_file.then(|| header_of(path)).flatten();
    let writing = async {
        let cluster = transfer::cluster_id(client, timeout).await?;
        let users = users::coverage(client, timeout).await?;
        Backup { client, cluster, users, timeout, bar: bar.clone() }.write(&mut target).await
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
    warn_if_users_are_missing(&summary);
    if let Some(reason) = replaced.and_then(|old| rotation::distinction(&old, &summary.header)) {
        warn(&format!("{} has replaced a file that {reason}; --keep spares such files", path.display()));
    }
    if !target.is_stdout() {
        show("holds", &path.display().to_string(), &summary, output)?;
    }
    Ok(summary.header)
}

fn warn_if_users_are_missing(summary: &Summary) {
    if summary.header.lacks_users {
        warn("the backup lacks the users and roles: only an administrator's backup has them");
    }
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

/// The numbers of records, leases, users and roles, for a sentence.
fn contents(summary: &Summary) -> String {
    let records = summary.records;
    match (summary.leases(), &summary.access) {
        (0, None) => format!("{records} records"),
        (leases, None) => format!("{records} records and {leases} leases"),
        (leases, Some(AccessTotals { users, roles, .. })) => {
            format!("{records} records, {leases} leases, {users} users and {roles} roles")
        }
    }
}

/// A backup in progress.
struct Backup<'a> {
    client: &'a Client,
    cluster: String,
    users: Coverage,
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
        let (access, mut export) = self.begin().await?;
        let first = match self.users {
            // The snapshot was taken with the users, so only its node can serve the page.
            Coverage::Included => self.page(&mut export, self.timeout.min(PAGE_TIMEOUT)).await?,
            Coverage::Lacking { .. } | Coverage::Irrelevant => {
                self.page(&mut export, self.timeout).await.map_err(CopyError::into_failure)?
            }
        };
        let first = first.expect("there is a first page");
        let settings = Settings { history: first.settings.history };
        let mut header = Header::new(self.cluster.clone(), first.at, taken, settings);
        if let Coverage::Lacking { requires_login } = self.users {
            (header.lacks_users, header.requires_login) = (true, requires_login);
        }
        let (mut encoder, mut page, mut text) = (Encoder::new(header), Some(first), String::new());
        if !access.is_empty() {
            target.make_private();
            access.rows().for_each(|row| encoder.access(&row.record, &mut text));
        }
        while let Some(ExportPage { leases, items, .. }) = page {
            // The node reads the next page meanwhile. Writing waits for it, since a slow output would time it out.
            let encoding = tokio::task::spawn_blocking(move || {
                leases.iter().for_each(|lease| encoder.lease(lease, &mut text));
                items.iter().for_each(|item| encoder.key(item, &mut text));
                (encoder, text)
            });
            let next = self.page(&mut export, self.timeout.min(PAGE_TIMEOUT)).await;
            (encoder, text) = encoding.await.expect("encoding does not panic");
            target.write(text.as_bytes())?;
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", encoder.records()));
            text.clear();
            page = next?;
        }
        let summary = encoder.finish(&mut text);
        target.write(text.as_bytes())?;
        Ok(summary)
    }

    /// The users and roles, if this client may read them, and the pages of the same snapshot.
    async fn begin(&self) -> Result<(AccessTable, Export), Failure> {
        let client = self.client.with_timeout(self.timeout.min(PAGE_TIMEOUT));
        if self.users != Coverage::Included {
            return Ok((AccessTable::default(), client.export("")));
        }
        Ok(transfer::request(&client, self.timeout, |_| client.export_with_access("")).await?)
    }

    /// The next page, with retries until `timeout`.
    async fn page(&self, export: &mut Export, timeout: Duration) -> Result<Option<ExportPage>, CopyError> {
        let mut retries = Retries::new(timeout);
        loop {
            match export.next().await.transpose() {
                Ok(page) => return Ok(page),
                Err(SnapshotError::Read(error)) if error.is_transient() && retries.wait_for_next().await => {}
                Err(SnapshotError::Read(error)) => return Err(CopyError::Lost(error.into())),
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
