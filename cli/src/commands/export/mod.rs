//! Export: the keys of one version as JSON lines, to a stream or to a file that appears when it is complete.

mod resume;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use quorumkv_client::{Client, KeyValue, LeaseId, Limit, Order, Span, Version};
use quorumkv_records::lines::{self, Record};
use serde::Serialize;

use resume::Origin;

use crate::commands::listing::{Listing, ListingError, Progress};
use crate::commands::scan::PAGE;
use crate::commands::selection::intersection;
use crate::commands::{backup, transfer};
use crate::exit::{Code, Failure};
use crate::files::{ExistingPartial, Target};
use crate::options::bytes_of;
use crate::output::{Format, Output, shortened};
use crate::warnings::warn;

/// The most questions about leases that are in flight.
const WINDOW: usize = 64;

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
    let mut pages =
        Pages { client, prefix, after, timeout, progress: Progress::default(), bar: transfer::bar(None) };
    let ended = match target.partial().map(|partial| partial.path().to_owned()) {
        Some(partial) => write_file(&mut pages, &mut target, path, &partial, resume).await,
        None if resume => Err(Failure::new(Code::Usage, "--resume continues only a regular file")
            .advise("on stdout or a pipe, continue with --after KEY")),
        None => pages
            .copy(&mut target, |_| Ok(()))
            .await
            .and_then(|listed| Ok(listed?))
            .and_then(|()| target.complete())
            .map_err(|failure| failure.context("the export is incomplete")),
    };
    pages.bar.finish_and_clear();
    ended?;
    if !target.is_stdout() {
        if pages.progress.keys == 0 && output.format != Format::Json {
            warn(&format!("{}, so {} is empty", nothing_found(&pages), path.display()));
        }
        return show(path, pages.progress.keys, output);
    }
    // The user may have meant the prefix as a file name.
    if file.is_none() && pages.progress.keys == 0 && !pages.prefix.is_empty() && output.format != Format::Json
    {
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
    path: &Path,
    partial: &Path,
    resume: bool,
) -> Result<(), Failure> {
    let cluster = transfer::cluster_id(pages.client, pages.timeout).await?;
    let mut origin = Origin::new(cluster, &pages.prefix, pages.after.as_deref());
    let resume_point = resume::keep(target, &pages.prefix)?;
    if resume_point.last.is_some() {
        origin = origin.check(partial)?;
        pages.after = origin.after();
        pages.progress = Progress { keys: resume_point.records, last: resume_point.last, at: origin.version };
    }
    target.truncate(resume_point.bytes)?;
    let copy = async {
        loop {
            let save = |version| origin.save(partial, version);
            match pages.copy(target, save).await? {
                Err(ListingError::Changed) => {
                    warn("keys have changed since they were exported, so the export starts over");
                }
                ended => return Ok(ended?),
            }
            target.truncate(0)?;
            pages.progress = Progress::default();
        }
    };
    let copied = tokio::select! {
        copied = copy => copied,
        failure = transfer::interrupted() => Err(failure),
    };
    let copied = copied.and_then(|()| check_replacement(pages, path));
    let failure = match copied.and_then(|()| target.complete()) {
        Err(failure) if pages.progress.keys > 0 => failure,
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

/// A mistyped prefix must not cost the previous export.
fn check_replacement(pages: &Pages<'_>, path: &Path) -> Result<(), Failure> {
    if pages.progress.keys > 0 || !path.metadata().is_ok_and(|file| file.len() > 0) {
        return Ok(());
    }
    let message = format!("{}, and {} is unchanged", nothing_found(pages), path.display());
    Err(Failure::new(Code::NotFound, message)
        .advise("check the prefix, or remove the file to get an empty one"))
}

fn nothing_found(pages: &Pages<'_>) -> String {
    match &pages.prefix[..] {
        [] => "there are no keys".to_owned(),
        prefix => format!("no key begins with {}", shortened(prefix, 1000)),
    }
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
    /// The records that are written.
    progress: Progress,
    bar: ProgressBar,
}

impl Pages<'_> {
    /// Writes the lines of all further pages. `reads` is told their version before they are written.
    async fn copy(
        &mut self,
        target: &mut Target,
        mut reads: impl FnMut(Version) -> Result<(), Failure>,
    ) -> Result<Result<(), ListingError>, Failure> {
        let rest = self.after.as_ref().map_or(Span::ALL, |key| Span::ALL.after(key, Order::Ascending));
        let range = self.client.range(intersection(Span::prefix(self.prefix.clone()), rest)).page_size(PAGE);
        let (mut listing, mut text) =
            (Listing::new(range, self.progress.clone(), self.timeout), String::new());
        loop {
            let page = match listing.next().await {
                Ok(Some(page)) => page,
                ended => return Ok(ended.map(drop)),
            };
            if page.at != self.progress.at {
                reads(page.at)?;
            }
            let ttls = self.ttls(&page.items).await?;
            text.clear();
            for KeyValue { key, value, lease, .. } in page.items {
                let ttl_ms = lease.and_then(|lease| ttls.get(&lease).copied());
                text.push_str(&lines::format_record(&Record { ttl_ms, ..Record::new(key, value) }));
                text.push('\n');
            }
            target.write(text.as_bytes())?;
            self.progress = listing.progress.clone();
            self.bar.inc(text.len() as u64);
            self.bar.set_message(format!("{} records", self.progress.keys));
        }
    }

    /// The TTLs of the keys' leases. One that has ended meanwhile has the shortest.
    async fn ttls(&self, items: &[KeyValue]) -> Result<BTreeMap<LeaseId, u64>, Failure> {
        let ttl = async |lease| {
            let ask = |client: Client| async move { client.time_to_live(lease).await };
            let status = transfer::request(self.client, self.timeout, ask).await?;
            if status.is_none() {
                warn(&format!("lease {lease} has ended during the export, so its keys get the shortest TTL"));
            }
            Ok((lease, status.map_or(Limit::MinTtl.value(), |status| status.ttl_ms)))
        };
        let leases: BTreeSet<_> = items.iter().filter_map(|item| item.lease).collect();
        stream::iter(leases).map(ttl).buffer_unordered(WINDOW).try_collect().await
    }
}
