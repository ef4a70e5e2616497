//! Deletes several keys, or all with a prefix.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use indicatif::ProgressBar;
use quorumkv_client::{
    Client, Consistency, KeyPage, Limit, Op, Outcome, ReadError, ScanOptions, Span, Txn, Write, WriteError,
    Written,
};
use quorumkv_keys::rights::WriteRights;
use serde::Serialize;

use crate::commands::keys::check_write;
use crate::commands::scan::PAGE;
use crate::commands::transfer::{self, Transient};
use crate::exit::{Code, Failure};
use crate::hints;
use crate::output::{Format, Output, shortened};
use crate::warnings::warn;

/// The maximum number of deletes in flight.
const WINDOW: usize = 256;

/// The maximum number of keys to list in a message, and of bytes of each.
const NAMED_KEYS: usize = 10;
const NAMED_BYTES: usize = 200;

/// The keys to delete.
#[derive(Debug)]
pub(crate) enum Selection {
    Keys(Vec<Bytes>),
    Prefix(Bytes),
}

pub(crate) async fn run(
    client: &Client,
    selection: Selection,
    dry_run: bool,
    atomic: bool,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let is_pattern = matches!(&selection, Selection::Prefix(prefix) if prefix.contains(&b'*'));
    let mut report = |found, names: &[Bytes]| {
        if found == 0 && is_pattern {
            warn("a prefix is no pattern: leave out the * to match all keys that begin with it");
        }
        show(found, names, dry_run, output)?;
        output.show_now()
    };
    if atomic && !dry_run {
        return report(atomically(client, selection).await?, &[]);
    }
    let rights = if dry_run { Some(client.whoami().await?.into()) } else { None };
    if let (Some(rights), Selection::Prefix(prefix), true) = (&rights, &selection, atomic) {
        check_write(rights, &Span::prefix(prefix.clone()))?;
    }
    let mut deletion = Deletion {
        client,
        timeout,
        dry_run,
        rights,
        denial: None,
        found: 0,
        names: Vec::new(),
        missing: Vec::new(),
        bar: transfer::counter("keys"),
    };
    let ended = tokio::select! {
        ended = deletion.run(selection) => ended,
        failure = transfer::interrupted() => Err(failure),
    };
    deletion.bar.finish_and_clear();
    let Deletion { found, names, missing, denial, .. } = deletion;
    if let Err(failure) = ended {
        if found == 0 && failure.code() == Some(Code::NotPermitted) {
            return Err(failure);
        }
        let failure = if found > 0 && !dry_run { failure.after_writes() } else { failure };
        let done = if dry_run {
            "nothing was deleted".to_owned()
        } else {
            format!("{found} keys were deleted before")
        };
        return Err(failure.advise(format!("{done}; rerun the command to delete the rest")));
    }
    report(found, &names)?;
    match denial {
        Some(denial) if atomic => return Err(denial),
        // Scripts depend on the exit code of a plain dry run, which needs only the right to read.
        Some(denial) => denial.context("the deletion would fail").print_warning(),
        None => {}
    }
    if atomic && found > Limit::ChangedKeys.value() {
        return Err(Failure::new(Code::Limit, Limit::ChangedKeys.to_string()).advise("leave out --atomic"));
    }
    if atomic || missing.is_empty() {
        return Ok(());
    }
    let failure = Failure::new(Code::NotFound, format!("no key {}", named(&missing, missing.len() as u64)));
    Err(hints::for_deletion(failure, &missing))
}

/// Deletes the keys in one transaction, and counts them. Absent ones are no error.
async fn atomically(client: &Client, selection: Selection) -> Result<u64, Failure> {
    let deletes = match selection {
        Selection::Keys(keys) => keys.into_iter().map(Op::delete).collect(),
        Selection::Prefix(prefix) => vec![Op::delete(Span::prefix(prefix))],
    };
    match client.txn(Txn::new().then(deletes)).await.map_err(Failure::from) {
        Ok(done) => Ok(done.deleted.into()),
        Err(failure) if failure.code() == Some(Code::Limit) => {
            Err(failure.advise("nothing was deleted; without --atomic, the keys are deleted one by one"))
        }
        Err(failure) => Err(failure),
    }
}

/// A deletion in progress.
struct Deletion<'a> {
    client: &'a Client,
    timeout: Duration,
    dry_run: bool,
    /// In a dry run, the rights that the cluster would check.
    rights: Option<WriteRights>,
    denial: Option<Failure>,
    /// The number of keys that existed.
    found: u64,
    /// The first of them.
    names: Vec<Bytes>,
    /// Requested keys that did not exist.
    missing: Vec<Bytes>,
    bar: ProgressBar,
}

impl Deletion<'_> {
    async fn run(&mut self, selection: Selection) -> Result<(), Failure> {
        match selection {
            Selection::Keys(keys) => {
                self.check_rights(&keys);
                self.handle(keys).await
            }
            Selection::Prefix(prefix) => {
                let mut after = None;
                loop {
                    let options = ScanOptions { after, limit: PAGE, consistency: Consistency::Quorum };
                    let page = list(self.client, &prefix, &options, self.timeout).await?;
                    let keys: Vec<Bytes> = page.items.into_iter().map(|item| item.key).collect();
                    after = keys.last().cloned();
                    if self.dry_run {
                        self.check_rights(&keys);
                        keys.into_iter().for_each(|key| self.count_key(key));
                    } else {
                        self.handle(keys).await?;
                        // A key that another client deleted after the scan is gone, as requested.
                        self.missing.clear();
                    }
                    if !page.more {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Deletes the keys, or in a dry run checks whether they exist.
    async fn handle(&mut self, keys: Vec<Bytes>) -> Result<(), Failure> {
        let (client, timeout, dry_run) = (self.client, self.timeout, self.dry_run);
        let mut handled = stream::iter(keys)
            .map(|key| async move {
                let was_there = if dry_run {
                    exists(client, &key, timeout).await?
                } else {
                    delete(client, key.clone(), timeout).await?.outcome == Outcome::Applied
                };
                Ok::<_, Failure>((key, was_there))
            })
            .buffered(WINDOW);
        let mut ended = Ok(());
        while let Some(key) = handled.next().await {
            match key {
                Ok((key, true)) => self.count_key(key),
                Ok((key, false)) => self.missing.push(key),
                // Other deletes are in flight, and count if they succeed.
                Err(failure) => ended = ended.and(Err(failure)),
            }
        }
        ended
    }

    fn check_rights(&mut self, keys: &[Bytes]) {
        if let (Some(rights), None) = (&self.rights, &self.denial) {
            self.denial = keys.iter().find_map(|key| check_write(rights, &Span::Key(key.clone())).err());
        }
    }

    fn count_key(&mut self, key: Bytes) {
        self.found += 1;
        self.bar.inc(1);
        if self.names.len() < NAMED_KEYS {
            self.names.push(key);
        }
    }
}

/// Lists a page of keys, with retries until `timeout`.
async fn list(
    client: &Client,
    prefix: &Bytes,
    options: &ScanOptions,
    timeout: Duration,
) -> Result<KeyPage, ReadError> {
    let mut retries = transfer::Retries::new(timeout);
    loop {
        match client.with_timeout(retries.left()).scan_keys(prefix.clone(), options.clone()).await {
            Err(error) if error.is_transient() && retries.wait_for_next().await => {}
            ended => return ended,
        }
    }
}

/// Whether a key exists. If so, it is the first result of a scan with itself as the prefix.
async fn exists(client: &Client, key: &Bytes, timeout: Duration) -> Result<bool, ReadError> {
    let page = list(client, key, &ScanOptions { limit: 1, ..ScanOptions::default() }, timeout).await?;
    Ok(page.items.first().is_some_and(|item| item.key == *key))
}

async fn delete(client: &Client, key: Bytes, timeout: Duration) -> Result<Written, WriteError> {
    transfer::write(client, Write::Delete { key }, timeout).await
}

/// The result of a deletion.
#[derive(Serialize)]
struct DeletedJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    would_delete: Option<String>,
}

fn show(found: u64, names: &[Bytes], dry_run: bool, output: &mut Output) -> Result<(), Failure> {
    let keys = if found == 1 { "key" } else { "keys" };
    match output.format {
        Format::Raw => output.line(&found.to_string()),
        Format::Json => {
            let (would_delete, deleted) = if dry_run { (Some(found), None) } else { (None, Some(found)) };
            let text = |count: u64| count.to_string();
            output.json(&DeletedJson { deleted: deleted.map(text), would_delete: would_delete.map(text) })
        }
        Format::Table if dry_run && found > 0 => {
            output.line(&format!("would delete {found} {keys}: {}", named(names, found)))
        }
        Format::Table if dry_run => output.line("would delete 0 keys"),
        Format::Table => output.line(&format!("deleted {found} {keys}")),
    }
}

/// The first of these keys, and how many more there are.
fn named(keys: &[Bytes], all: u64) -> String {
    let names: Vec<String> = keys.iter().take(NAMED_KEYS).map(|key| shortened(key, NAMED_BYTES)).collect();
    let more = all - names.len() as u64;
    let names = names.join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}
