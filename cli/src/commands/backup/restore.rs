//! Restore: writes a backup into an empty cluster, or merges it into existing keys. The keys get new
//! versions; only `kvd restore` can keep the old ones.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_client::{Client, Consistency, ScanOptions, SnapshotError, Version};
use quorumkv_records::backup::Header;
use quorumkv_records::error::MAX_VALUE_BYTES;
use serde::Serialize;

use super::check::{self, Checked};
use super::{RestoreArguments, contents, leases, users};
use crate::checkpoint::{Checkpoint, Mark as Progress};
use crate::commands::pipeline::{self, Kind, Limits, Reader};
use crate::commands::transfer::{self, Retries, Transient};
use crate::exit::{Code, Failure};
use crate::files::{Input, Recorder};
use crate::output::{Format, Output, shortened};
use crate::warnings::warn;

/// The maximum number of writes in flight.
const WINDOW: usize = 256;

pub(crate) async fn run(
    client: &Client,
    arguments: RestoreArguments,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let RestoreArguments { file, merge, without_users, checkpoint } = arguments;
    let input = Input::from(file);
    let (name, source) = (input.name(), input.open()?);
    let (size, path) = (source.size, source.path.clone());
    let mut recorder = Recorder::new(source).map_err(|error| input.failed("read", &error))?;
    let Checked { mut summary, access, leases, longest, unattachable } =
        check::check(&name, &mut recorder, size)?;
    check_values(longest, unattachable.as_deref())?;
    summary.access.take_if(|_| without_users);
    let access = summary.access.as_ref().map(|_| access);
    let checked = recorder.replay().map_err(|error| input.failed("read", &error))?;
    let size = checked.size();
    let reader = Reader::open(name.clone(), checked, Some(size), Kind::Backup)?;
    let mut checkpoint = Checkpoint::open(checkpoint.as_deref(), path.as_deref())?;
    let cluster = transfer::cluster_id(client, timeout).await?;
    if let Some(records) = &access {
        users::check_target(client, records, merge, timeout).await?;
    } else if summary.header.lacks_users && !without_users {
        warn(&format!("{name} lacks the users and roles of its cluster, because no administrator took it"));
    }
    let mark = match checkpoint.load(&cluster, Some(&summary.checksum))? {
        Some(mark) => {
            warn(&format!("resuming after line {}, where an earlier restore stopped", mark.lines));
            mark
        }
        None => {
            if !merge {
                check_target(client, summary.header.version, timeout).await?;
            }
            // After an interruption the cluster is no longer empty; the checkpoint explains why.
            let mark = Progress { cluster, lines: 0, crc32c: 0, backup: Some(summary.checksum.clone()) };
            checkpoint.save(&mark)?;
            mark
        }
    };
    let writing = async {
        leases::grant(client, &leases, WINDOW, timeout).await?;
        pipeline::write_all(client, reader, checkpoint, mark, Limits { window: WINDOW, timeout }).await?;
        // Last, because they may replace the rights of the user who restores them.
        if let Some(records) = &access {
            users::restore(client, records).await?;
        }
        if merge { Ok(()) } else { compare_count(client, summary.records, timeout).await }
    };
    leases::keep_alive_during(client, &leases, writing).await?;
    warn_of_settings(client, &summary.header).await;
    let (records, leases) = (summary.records.to_string(), summary.leases().to_string());
    match output.format {
        Format::Table => output.line(&format!("restored {} from {name}", contents(&summary))),
        Format::Raw => output.line(&records),
        Format::Json => {
            let counts = summary.access.map(|access| (access.users.to_string(), access.roles.to_string()));
            let (users, roles) = counts.unzip();
            output.json(&RestoredJson { file: name, records, leases, users, roles })
        }
    }
}

/// The result of a restore.
#[derive(Serialize)]
struct RestoredJson {
    file: String,
    records: String,
    leases: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    users: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    roles: Option<String>,
}

/// Names, before anything is written, the values that need more than a node's defaults.
fn check_values(longest: usize, unattachable: Option<&[u8]>) -> Result<(), Failure> {
    if let Some(key) = unattachable {
        let problem = format!(
            "{} has a lease and more than {MAX_VALUE_BYTES} bytes; nothing was changed",
            shortened(key, 200)
        );
        return Err(Failure::new(Code::Limit, problem).advise("`kvd restore FILE --to DIR` restores it"));
    }
    if longest > MAX_VALUE_BYTES {
        warn(&format!(
            "a value has {longest} bytes; if it is refused, raise --max-request-bytes on the nodes"
        ));
    }
    Ok(())
}

/// Names the settings of the backup's cluster that this one lacks.
async fn warn_of_settings(client: &Client, header: &Header) {
    if (header.has_users() || header.requires_login) && users::is_open(client).await {
        warn(
            "the backup's cluster had logins, and this one is open to anyone: close it with --login require",
        );
    }
    if let Some(history) = header.settings.and_then(|settings| settings.history)
        && client.history_status().await.is_ok_and(|status| status.settings.history != Some(history))
    {
        warn(
            "the backup's history setting is not restored, and this cluster has another: see `kvctl history on`",
        );
    }
}

/// Refuses a cluster that only `--merge` may write a backup of this version into.
async fn check_target(client: &Client, version: Version, timeout: Duration) -> Result<(), Failure> {
    if !is_empty(client, timeout).await? {
        return Err(Failure::new(Code::PreconditionFailed, "the cluster has keys, and nothing was changed").advise(
            "restore into an empty one, or use --merge, which replaces the keys that the backup has and keeps all others",
        ));
    }
    // A cluster with history has clients that remember versions. They would miss changes if versions went back.
    match transfer::request(client, timeout, |client| async move { client.history_status().await }).await {
        Ok(status) if status.settings.history.is_some() && status.at < version => {
            let problem = format!(
                "versions would go back from {version} to {} in a cluster with history, and nothing was changed",
                status.at
            );
            Err(Failure::new(Code::PreconditionFailed, problem).advise(
                "`kvd restore FILE --to DIR` makes a new cluster that keeps the versions; --merge accepts new ones",
            ))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn is_empty(client: &Client, timeout: Duration) -> Result<bool, Failure> {
    let options = ScanOptions { after: None, limit: 1, consistency: Consistency::Quorum };
    let page = transfer::page(client, &Bytes::new(), &options, timeout).await?;
    Ok(page.items.is_empty())
}

/// Fails unless the cluster has as many keys as the backup. Only another client can cause a difference.
async fn compare_count(client: &Client, records: u64, timeout: Duration) -> Result<(), Failure> {
    let written = format!("all {records} records of the backup were written");
    let keys = count(client, timeout).await.map_err(|failure| {
        failure
            .context(&format!("{written}, but the keys could not be counted"))
            .advise("compare with `kvctl count`")
    })?;
    let (cause, advice) = match keys.cmp(&records) {
        Ordering::Equal => return Ok(()),
        Ordering::Greater => (
            "another client or another restore has added keys",
            "if your applications wrote them, nothing needs to be done, and --merge omits this check; \
             otherwise empty the cluster and restore again",
        ),
        Ordering::Less => (
            "another client has deleted keys",
            "unless that is intended, stop that client and restore again with --merge",
        ),
    };
    Err(Failure::new(Code::Other, format!("{written}, but the cluster has {keys} keys: {cause} meanwhile"))
        .advise(advice)
        .detail("records", records.to_string())
        .detail("keys", keys.to_string()))
}

/// The number of all keys, with retries until `timeout`.
async fn count(client: &Client, timeout: Duration) -> Result<u64, Failure> {
    let mut retries = Retries::new(timeout);
    loop {
        match client.with_timeout(timeout).count("", Consistency::Quorum).await {
            Ok(count) => return Ok(count.keys),
            Err(SnapshotError::Read(error)) if error.is_transient() && retries.wait_for_next().await => {}
            Err(SnapshotError::Read(error)) => return Err(error.into()),
            Err(error @ SnapshotError::Gone(_)) => return Err(Failure::new(Code::Other, error.to_string())),
        }
    }
}
