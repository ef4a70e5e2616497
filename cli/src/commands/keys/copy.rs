//! Copies and renames a key or a prefix.

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorumkv_client::{KeyValue, Version};
use quorumkv_keys::bulk::{Action, Batch, Job, KeyChange, MAX_BATCH_BYTES, MAX_COPIED_KEYS, Summary};
use quorumkv_keys::rights::WriteRights;
use quorumkv_keys::store::{Conflict, StoreError};
use serde_json::json;

use super::{ClientStore, check_write, counted, name, with_bytes};
use crate::commands::listing::{Listing, Progress};
use crate::commands::transfer;
use crate::exit::{Code, Failure};
use crate::options::{bytes_of, usage};
use crate::output::{Format, Output};
use crate::warnings::warn;

/// How often a batch is read and tried while other clients change its keys.
const MAX_ATTEMPTS: usize = 10;

/// The keys to copy or rename.
#[derive(Args, Debug)]
pub(crate) struct CopyArguments {
    /// The key, or with --prefix the prefix
    source: OsString,
    /// Its new name
    destination: OsString,
    /// Take all keys that begin with SOURCE, and replace that part of their names
    #[arg(long, short_alias = 'r')]
    prefix: bool,
    /// Replace keys that exist at the destination, and their leases
    #[arg(long)]
    overwrite: bool,
    /// Permit more than 500 keys or 8 MiB, in several transactions: each is atomic, but the whole is not
    #[arg(long, requires = "prefix")]
    batches: bool,
    /// For mv with a login: move leased keys too. The holder of a lease must have the right to write the new name
    #[arg(long)]
    keep_leases: bool,
    /// Only print what would change, and fail if the command would
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    store: &ClientStore,
    action: Action,
    arguments: CopyArguments,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let (source, destination) = (bytes_of(arguments.source.clone()), bytes_of(arguments.destination.clone()));
    let job = Job::new(action, source.clone(), destination, arguments.prefix)
        .map_err(|error| usage(error.to_string()))?;
    let whoami = store.0.whoami().await?;
    let keeps_leases = arguments.keep_leases || whoami.name.is_none();
    let run = CopyRun { store, action, job, arguments, keeps_leases, rights: whoami.into(), timeout };
    // A job of several transactions must not stop halfway at a key that was in its way from the start.
    let (planned, refusal) = run.preview().await?;
    if planned.keys == 0 {
        let failure = |what| Failure::new(Code::NotFound, format!("{what} {}", name(&source)));
        return Err(if run.arguments.prefix {
            failure("no key begins with")
        } else {
            failure("no key").advise("--prefix takes all keys that begin with it")
        });
    }
    if run.arguments.dry_run {
        run.show(&planned, None, output)?;
        output.show_now()?;
        return refusal.map_or(Ok(()), Err);
    }
    let mut done = Summary::default();
    let ended = tokio::select! {
        ended = run.execute(planned.keys, &mut done) => ended,
        failure = transfer::interrupted() => Err(failure),
    };
    match ended {
        Ok(version) => run.show(&done, Some(version), output),
        Err(failure) if done.keys == 0 => Err(failure),
        Err(failure) => {
            let needs_flag = action == Action::Copy || failure.code() == Some(Code::PreconditionFailed);
            let flag = if needs_flag { " with --overwrite" } else { "" };
            let advice = format!(
                "at least {} of {} keys were {}; rerun the command{flag} for the rest",
                done.keys,
                planned.keys,
                action.participle()
            );
            Err(failure.after_writes().advise(advice).detail("keys", done.keys.to_string()))
        }
    }
}

struct CopyRun<'a> {
    store: &'a ClientStore,
    action: Action,
    job: Job,
    arguments: CopyArguments,
    keeps_leases: bool,
    rights: WriteRights,
    timeout: Duration,
}

/// The source of a copy, at one version.
struct Source {
    listing: Listing,
    page: Vec<KeyValue>,
    has_more: bool,
}

impl CopyRun<'_> {
    /// A dry run continues after a missing flag, and returns that failure with the totals.
    async fn preview(&self) -> Result<(Summary, Option<Failure>), Failure> {
        let mut refusal = None;
        let (mut summary, mut next, bar) =
            (Summary::default(), Some(Bytes::new()), transfer::counter("keys checked"));
        while let Some(from) = next {
            let batch = self.job.batch(self.store, &from).await?;
            batch.written().try_for_each(|span| check_write(&self.rights, &span))?;
            match self.check(&batch) {
                Err(failure) if !self.arguments.dry_run => return Err(failure),
                checked => refusal = refusal.or(checked.err()),
            }
            summary.add(&batch);
            bar.set_position(summary.keys);
            next = batch.next;
        }
        Ok((summary, refusal))
    }

    async fn execute(&self, planned: u64, done: &mut Summary) -> Result<Version, Failure> {
        let bar = transfer::counter(&format!(
            "of {} keys {}",
            indicatif::HumanCount(planned),
            self.action.participle()
        ));
        let (mut from, mut attempts) = (Bytes::new(), 1);
        let mut source = (self.action == Action::Copy).then(|| {
            let range = self.store.0.range(self.job.span(&from)).page_size(MAX_COPIED_KEYS);
            Source {
                listing: Listing::new(range, Progress::default(), self.timeout),
                page: Vec::new(),
                has_more: true,
            }
        });
        loop {
            let batch = self.batch(source.as_mut(), &from).await?;
            self.check(&batch)?;
            match batch.commit(self.store, self.arguments.overwrite).await {
                Err(StoreError::Conflict(Conflict::Changed)) if attempts < MAX_ATTEMPTS => attempts += 1,
                Err(error) => return Err(error.into()),
                Ok(version) => {
                    done.add(&batch);
                    bar.set_position(done.keys);
                    match batch.next {
                        Some(next) => (from, attempts) = (next, 1),
                        // Another client has taken the source since the preview.
                        None if done.keys == 0 => return Err(Conflict::Changed.into()),
                        None => return Ok(version),
                    }
                }
            }
        }
    }

    async fn batch(&self, source: Option<&mut Source>, from: &Bytes) -> Result<Batch, Failure> {
        let Some(Source { listing, page, has_more }) = source else {
            return Ok(self.job.batch(self.store, from).await?);
        };
        page.retain(|item| item.key >= *from);
        while page.is_empty() && *has_more {
            (*page, *has_more) = listing.next().await?.map_or((Vec::new(), false), |it| (it.items, it.more));
        }
        Ok(self.job.batch_of(self.store, from, listing.progress.at, page, *has_more).await?)
    }

    /// Fails if a batch needs a flag that is missing.
    fn check(&self, batch: &Batch) -> Result<(), Failure> {
        if batch.next.is_some() && !self.arguments.batches {
            let message = format!(
                "the prefix exceeds the {MAX_COPIED_KEYS} keys or {} MiB of one transaction",
                MAX_BATCH_BYTES >> 20
            );
            return Err(Failure::new(Code::Limit, message)
                .advise("nothing changed; --batches uses several transactions"));
        }
        if !self.keeps_leases {
            batch.check_leases()?;
        }
        Ok(batch.check(self.arguments.overwrite)?)
    }

    /// A dry run has no version.
    fn show(&self, summary: &Summary, version: Option<Version>, output: &mut Output) -> Result<(), Failure> {
        let Summary {
            batches,
            keys,
            overwritten,
            leases_attached,
            leases_granted,
            leases_detached,
            ref examples,
        } = *summary;
        if output.format != Format::Json {
            summary.lease_notes().for_each(|note| warn(&note));
        }
        let names = |change: &KeyChange| {
            [&change.source, &change.destination].map(|key| key.clone().unwrap_or_default())
        };
        let totals = format!("{} in {}", counted(keys, "key"), counted(batches, "transaction"));
        let totals = if overwritten > 0 { format!("{totals}, overwriting {overwritten}") } else { totals };
        match (output.format, version) {
            (Format::Raw, _) => output.line(&keys.to_string()),
            (Format::Json, _) => {
                let example = |change: &KeyChange| {
                    let [source, destination] = names(change);
                    let object = json!({
                        "overwrites": change.overwrites,
                        "lease": change.lease().map(|lease| lease.to_string()),
                        "previous_lease": change.previous_lease.map(|lease| lease.to_string()),
                    });
                    with_bytes(with_bytes(object, "source", &source), "destination", &destination)
                };
                output.json(&json!({
                    "dry_run": version.is_none(),
                    "keys": keys.to_string(),
                    "overwritten": overwritten.to_string(),
                    "leases_attached": leases_attached.to_string(),
                    "leases_granted": leases_granted.to_string(),
                    "leases_detached": leases_detached.to_string(),
                    "transactions": batches.to_string(),
                    "version": version.map(|version| version.to_string()),
                    "first": examples.iter().map(example).collect::<Vec<_>>(),
                }))
            }
            (Format::Table, Some(version)) => {
                output.line(&format!("{} {totals}, at version {version}", self.action.participle()))
            }
            (Format::Table, None) => {
                for change in examples {
                    let remark = if change.overwrites { "  (exists)" } else { "" };
                    let lease = change.lease_note().map(|note| format!("  ({note})")).unwrap_or_default();
                    output.line(
                        &(names(change).map(|key| name(&key)).join(" -> ") + remark + lease.as_str()),
                    )?;
                }
                if keys > examples.len() as u64 {
                    output.line(&format!("and {} more", keys - examples.len() as u64))?;
                }
                let overwrite =
                    if overwritten > 0 && !self.arguments.overwrite { "; needs --overwrite" } else { "" };
                let batches = if batches > 1 && !self.arguments.batches { "; needs --batches" } else { "" };
                output.line(&format!("would {} {totals}{overwrite}{batches}", self.action.verb()))
            }
        }
    }
}
