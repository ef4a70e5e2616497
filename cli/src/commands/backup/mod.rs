//! Backup: all keys at one version, in a file with a checksum.

mod arguments;
mod check;
mod restore;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use indicatif::ProgressBar;
use quorumkv_client::{Client, ErrorCode, Item, Scanned, Snapshot, SnapshotError};
use serde::Serialize;

pub(crate) use arguments::{BACKUP_EXAMPLES, BackupArguments, RESTORE_EXAMPLES, RestoreArguments};
pub(crate) use restore::run as restore;

use super::export::Target;
use super::transfer::{self, Retries, may_pass};
use crate::exit::{Code, Failure};
use crate::invocation::Input;
use crate::marks::{Content, Mark};
use crate::output::{Format, Output};
use crate::records::{self, Record};

/// The most keys to request at once.
const PAGE: u32 = 10_000;

/// How often a backup begins anew because the node with the snapshot was lost.
const MAX_RESTARTS: u32 = 10;

/// The longest wait for a page after the first, with retries. The node only has to read it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a backup, and tells what it holds.
pub(crate) fn check(path: PathBuf, output: &mut Output) -> Result<(), Failure> {
    let input = if path.as_os_str() == "-" { Input::Stdin } else { Input::File(path) };
    let mark = check::check(&input)?;
    show("is whole and holds", &input.name(), &mark, output)
}

/// Writes a backup.
pub(crate) async fn run(
    client: &Client,
    path: PathBuf,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let cluster = transfer::cluster_id(client, timeout).await?;
    let backup = Backup { client, cluster, timeout, bar: transfer::bar(None) };
    if path.as_os_str() == "-" {
        let mut write = |text: &[u8]| output.bytes(text).and_then(|()| output.flush()).map_err(incomplete);
        let ended = backup.copy(&mut write).await;
        backup.bar.finish_and_clear();
        return ended.map(drop).map_err(|stopped| stopped.into_failure().context("the backup is incomplete"));
    }
    let ended = tokio::select! {
        ended = backup.write_file(&path) => ended,
        failure = transfer::interrupted() => {
            Target::discard(&path);
            Err(failure.advise("there is no new backup; the same command begins anew"))
        }
    };
    backup.bar.finish_and_clear();
    show("holds", &path.display().to_string(), &ended?, output)
}

/// A reader that ends early is no failure elsewhere. Here, it has half a backup.
fn incomplete(failure: Failure) -> Failure {
    match failure {
        Failure::ReaderGone => Failure::new(Code::Other, "the reader of stdout has ended"),
        failure => failure,
    }
}

/// The summary of a backup, for programs.
#[derive(Serialize)]
struct BackupJson<'a> {
    file: &'a str,
    #[serde(flatten)]
    mark: &'a Mark,
}

fn show(verb: &str, file: &str, mark: &Mark, output: &mut Output) -> Result<(), Failure> {
    let Mark { cluster, version, taken, whole, .. } = mark;
    let whole = whole.as_ref().expect("the last line of a backup has it");
    match output.format {
        Format::Table => output.line(&format!(
            "{file} {verb} {} records of cluster {cluster} at version {version}, taken {taken}; checksum {}",
            whole.records, whole.checksum
        )),
        Format::Raw => output.line(&whole.records),
        Format::Json => output.json(&BackupJson { file, mark }),
    }
}

/// A backup under way.
struct Backup<'a> {
    client: &'a Client,
    cluster: String,
    timeout: Duration,
    bar: ProgressBar,
}

/// Why a backup stopped.
enum Stopped {
    /// The snapshot is lost with its node. Another one may be read to its end.
    Lost(Failure),
    /// Another try would fail as well.
    Failed(Failure),
}

impl Stopped {
    fn into_failure(self) -> Failure {
        match self {
            Self::Lost(failure) | Self::Failed(failure) => failure,
        }
    }
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Backup<'_> {
    /// Writes the file, from another snapshot if one is lost.
    async fn write_file(&self, path: &Path) -> Result<Mark, Failure> {
        let mut restarts = 0;
        loop {
            let mut target = Target::open(path.to_owned())?;
            target.clear()?;
            let mut packer = Packer::new(path);
            let copied = self.copy(&mut |text| target.write(&packer.pack(text)?)).await;
            match copied {
                Ok(mark) => {
                    target.write(&packer.finish()?)?;
                    target.complete()?;
                    return Ok(mark);
                }
                Err(Stopped::Lost(failure)) if restarts < MAX_RESTARTS => {
                    restarts += 1;
                    self.bar.reset();
                    let failure = failure.advise("the backup begins anew at another node");
                    self.bar.suspend(|| failure.print_warning());
                }
                Err(stopped) => {
                    Target::discard(path);
                    return Err(stopped.into_failure());
                }
            }
        }
    }

    /// Passes the whole backup to `write`, as text. Returns its last line.
    async fn copy(&self, write: &mut impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<Mark, Stopped> {
        let taken = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let mut snapshot = self.client.with_timeout(self.timeout.min(PAGE_TIMEOUT)).snapshot("", PAGE);
        let first = self.page(&mut snapshot, self.timeout).await.map_err(Stopped::into_failure)?;
        let first = first.expect("there is a first page");
        let mark = Mark::new(self.cluster.clone(), first.at.to_string(), taken);
        write(mark.line().as_bytes())?;
        let (mut content, mut page) = (Content::default(), Some(first));
        while let Some(Scanned { items, .. }) = page {
            let mut text = String::new();
            for Item { key, value } in items {
                let record = Record { key, value: value.value };
                text.push_str(&records::format(&record.key, &record.value));
                text.push('\n');
                content.add(&record);
            }
            write(text.as_bytes())?;
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", content.records));
            page = self.page(&mut snapshot, self.timeout.min(PAGE_TIMEOUT)).await?;
        }
        let mark = mark.end(&content);
        write(mark.line().as_bytes())?;
        Ok(mark)
    }

    /// The next page, with retries until `timeout`.
    async fn page(&self, snapshot: &mut Snapshot, timeout: Duration) -> Result<Option<Scanned>, Stopped> {
        let mut retries = Retries::new(timeout);
        loop {
            match snapshot.next().await.transpose() {
                Ok(page) => return Ok(page),
                Err(SnapshotError::Read(error))
                    if may_pass(error.code()) && retries.wait_for_next().await => {}
                Err(SnapshotError::Read(error)) => {
                    let is_old = error.code() == Some(ErrorCode::UnsupportedVersion);
                    let failure = Failure::from(error);
                    return Err(Stopped::Lost(if is_old {
                        failure.advise("upgrade a node: earlier releases keep no snapshots")
                    } else {
                        failure
                    }));
                }
                Err(error @ SnapshotError::Gone(_)) => {
                    let failure = Failure::new(Code::Other, error.to_string());
                    return Err(Stopped::Lost(failure.advise(
                        "the node has started again, or the output took longer than a minute for a page",
                    )));
                }
            }
        }
    }
}

/// Compresses a backup if its name says so.
struct Packer(Option<GzEncoder<Vec<u8>>>);

impl Packer {
    fn new(path: &Path) -> Self {
        let is_packed = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"));
        Self(is_packed.then(|| GzEncoder::new(Vec::new(), Compression::fast())))
    }

    /// The next bytes of the file.
    fn pack(&mut self, text: &[u8]) -> Result<Vec<u8>, Failure> {
        let Some(encoder) = &mut self.0 else { return Ok(text.to_vec()) };
        encoder.write_all(text).map_err(|error| Failure::io("compress", &error))?;
        Ok(std::mem::take(encoder.get_mut()))
    }

    /// The last bytes of the file.
    fn finish(self) -> Result<Vec<u8>, Failure> {
        let finished = self.0.map(GzEncoder::finish).transpose();
        Ok(finished.map_err(|error| Failure::io("compress", &error))?.unwrap_or_default())
    }
}
