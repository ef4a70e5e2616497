//! Export: all pages of a scan as JSON lines, to a stream or to a file that appears when it is complete.

mod resume;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use quorumkv_client::{Client, RequestError};
use quorumkv_records::lines;
use serde::Serialize;

use resume::Origin;

use crate::commands::scan::PAGE;
use crate::commands::{backup, transfer};
use crate::exit::{Code, Failure};
use crate::files::{ExistingPartial, Target};
use crate::options::bytes_of;
use crate::output::{Format, Output, shortened};
use crate::warnings::warn;

/// The arguments of `kvctl export`
#[derive(Args, Debug)]
pub(crate) struct ExportArguments {
    /// The prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: OsString,
    /// Output file, created when complete and compressed if it ends with .gz; - for stdout
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Start after this key
    #[arg(long, value_name = "KEY")]
    pub(crate) after: Option<OsString>,
    /// Resume an interrupted export from FILE.partial
    #[arg(long, requires = "file")]
    pub(crate) resume: bool,
}

/// The keys of an export, and its destination.
#[derive(Debug)]
pub(crate) struct Export {
    pub(crate) prefix: Bytes,
    pub(crate) after: Option<Bytes>,
    pub(crate) file: Option<PathBuf>,
    pub(crate) resume: bool,
}

impl From<ExportArguments> for Export {
    fn from(ExportArguments { prefix, file, after, resume }: ExportArguments) -> Self {
        Self { prefix: bytes_of(prefix), after: after.map(bytes_of), file, resume }
    }
}

pub(crate) async fn run(
    client: &Client,
    export: Export,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let Export { prefix, after, file, resume } = export;
    let path = file.as_deref().unwrap_or(Path::new("-"));
    let mut target =
        Target::open(path, if resume { ExistingPartial::Keep } else { ExistingPartial::Replace })?;
    if target.partial().is_some() && backup::header_of(path).is_some() {
        warn(&format!(
            "{} is a backup, and is replaced by an export, without versions, leases and users",
            path.display()
        ));
    }
    let mut pages = Pages { client, prefix, after, timeout, records: 0, bar: transfer::bar(None) };
    let ended = match target.partial().map(|partial| partial.path().to_owned()) {
        Some(partial) => write_file(&mut pages, &mut target, &partial, resume).await,
        None if resume => Err(Failure::new(Code::Usage, "--resume continues only a regular file")
            .advise("on stdout or a pipe, continue with --after KEY")),
        None => pages
            .copy(&mut target)
            .await
            .and_then(|()| target.complete())
            .map_err(|failure| failure.context("the export is incomplete")),
    };
    pages.bar.finish_and_clear();
    ended?;
    if !target.is_stdout() {
        return show(path, pages.records, output);
    }
    // The user may have meant the prefix as a file name.
    if file.is_none() && pages.records == 0 && !pages.prefix.is_empty() && output.format != Format::Json {
        let prefix = shortened(&pages.prefix, 1000);
        warn(&format!(
            "no key begins with {prefix}; to write all keys to a file: kvctl export --file {prefix}"
        ));
    }
    Ok(())
}

/// Writes the partial file and completes it. After a failure, the records so far are kept for `--resume`.
async fn write_file(
    pages: &mut Pages<'_>,
    target: &mut Target,
    partial: &Path,
    resume: bool,
) -> Result<(), Failure> {
    let cluster = transfer::cluster_id(pages.client, pages.timeout).await?;
    let origin = Origin::new(cluster, &pages.prefix, pages.after.as_deref());
    let resume_point = resume::keep(target, &pages.prefix)?;
    if resume_point.last.is_some() {
        origin.check(partial)?;
        (pages.after, pages.records) = (resume_point.last, resume_point.records);
    } else {
        origin.save(partial)?;
    }
    target.truncate(resume_point.bytes)?;
    let copied = tokio::select! {
        copied = pages.copy(target) => copied,
        failure = transfer::interrupted() => Err(failure),
    };
    let failure = match copied.and_then(|()| target.complete()) {
        Err(failure) if pages.records > 0 => failure,
        ended => {
            Origin::remove(partial);
            return ended;
        }
    };
    if let Err(unsaved) = target.suspend() {
        unsaved.print_warning();
    }
    let flag = if resume { "" } else { " --resume" };
    Err(failure.advise(format!("to resume: {}{flag}", transfer::command_line())))
}

/// The result of an export to a file. An export to stdout prints only the lines.
#[derive(Serialize)]
struct ExportedJson {
    file: String,
    records: String,
}

fn show(path: &Path, records: u64, output: &mut Output) -> Result<(), Failure> {
    match output.format {
        Format::Table => output.line(&format!("exported {records} records to {}", path.display())),
        Format::Raw => output.line(&records.to_string()),
        Format::Json => {
            output.json(&ExportedJson { file: path.display().to_string(), records: records.to_string() })
        }
    }
}

/// The pages of the export.
struct Pages<'a> {
    client: &'a Client,
    prefix: Bytes,
    after: Option<Bytes>,
    timeout: Duration,
    records: u64,
    bar: ProgressBar,
}

impl Pages<'_> {
    /// Writes the lines of all pages.
    async fn copy(&mut self, target: &mut Target) -> Result<(), Failure> {
        let (mut text, mut has_leases) = (String::new(), false);
        loop {
            let (prefix, after) = (&self.prefix, &self.after);
            let page = transfer::request(self.client, self.timeout, |client| async move {
                client
                    .scan_with_metadata(prefix.clone(), after.clone(), PAGE)
                    .await
                    .map_err(RequestError::Read)
            });
            let page = page.await.map_err(|error| self.stopped(error.into()))?;
            if !has_leases && let Some(leased) = page.items.iter().find(|item| item.lease.is_some()) {
                has_leases = true;
                warn(&format!(
                    "{} is the first key with a lease: an export has no leases, so such keys never expire after an \
                     import; `kvctl backup` keeps them",
                    shortened(&leased.key, 200)
                ));
            }
            text.clear();
            for item in &page.items {
                text.push_str(&lines::format(&item.key, &item.value));
                text.push('\n');
            }
            target.write(text.as_bytes())?;
            self.records += page.items.len() as u64;
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", self.records));
            if let Some(last) = page.items.last() {
                self.after = Some(last.key.clone());
            }
            if !page.more {
                return Ok(());
            }
        }
    }

    /// Adds the command that resumes a failed export.
    fn stopped(&self, failure: Failure) -> Failure {
        match &self.after {
            Some(after) => failure
                .advise(format!("to continue, use --after with the last key, {}", shortened(after, 1000))),
            None => failure,
        }
    }
}
