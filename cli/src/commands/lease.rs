//! Grants, renews, shows and revokes leases.

use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use quorumkv_client::{Client, LeaseId, LeaseLost, LeaseStatus, Rejection, RequestError};
use serde_json::{Value, json};

use crate::commands::items::MAX_SHOWN_BYTES;
use crate::exit::{Code, Failure};
use crate::options::{parse_lease, parse_ttl};
use crate::output::{Format, Output, bytes_member, number, shortened, text};

pub(crate) const EXAMPLES: &str = "Example:\n  lease=$(kvctl lease grant 10s)\n  \
    kvctl put services/web/1 10.0.0.7:80 --lease $lease\n  kvctl lease keep-alive $lease";

/// The commands for leases
#[derive(Subcommand, Debug)]
pub(crate) enum LeaseCommand {
    /// Create a lease, and print its id
    #[command(after_help = "Example:\n  kvctl lease grant 10s")]
    Grant {
        /// The time to live, such as 10s or 5min; at least 1s
        #[arg(value_parser = parse_ttl)]
        ttl: Duration,
    },
    /// Renew a lease until interrupted, or until it is lost
    #[command(alias = "renew", after_help = "Example:\n  kvctl lease keep-alive 694d77aa9e38260f")]
    KeepAlive {
        /// The id of the lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Renew it once, and exit
        #[arg(long)]
        once: bool,
    },
    /// End a lease, and delete its keys
    #[command(after_help = "Example:\n  kvctl lease revoke 694d77aa9e38260f")]
    Revoke {
        /// The id of the lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
    },
    /// Show the remaining time of a lease
    #[command(alias = "timetolive", after_help = "Example:\n  kvctl lease show 694d77aa9e38260f --keys")]
    Show {
        /// The id of the lease
        #[arg(value_parser = parse_lease)]
        id: LeaseId,
        /// Also list its keys
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    #[command(alias = "ls", after_help = "Example:\n  kvctl lease list")]
    List,
}

/// The lease of a put: at most one of the two
#[derive(Args, Clone, Copy, Debug)]
#[group(multiple = false)]
pub(crate) struct AttachArguments {
    /// Delete the key after this time, such as 10s or 5min
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Delete the key when this lease ends
    #[arg(long, value_name = "ID", value_parser = parse_lease)]
    pub(crate) lease: Option<LeaseId>,
}

pub(crate) async fn run(client: &Client, command: LeaseCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        LeaseCommand::Grant { ttl } => show_lease("granted", client.grant(ttl).await?, ttl, output),
        LeaseCommand::KeepAlive { id, once } => keep_alive(client, id, once, output).await,
        LeaseCommand::Revoke { id } => revoke(client, id, output).await,
        LeaseCommand::Show { id, keys } => show(client, id, keys, output).await,
        LeaseCommand::List => show_statuses(&client.leases().await?, output),
    }
}

/// The failure of a command whose lease is lost.
pub(crate) fn lost(lease: LeaseId, reason: LeaseLost) -> Failure {
    match reason {
        LeaseLost::Ended => not_found(lease),
        _ => Failure::new(Code::NoQuorum, reason.to_string()).advise("see `kvctl status`"),
    }
}

fn not_found(lease: LeaseId) -> Failure {
    RequestError::from(Rejection::LeaseNotFound(lease)).into()
}

async fn keep_alive(client: &Client, id: LeaseId, once: bool, output: &mut Output) -> Result<(), Failure> {
    let session = client.keep_alive(id).await?;
    show_lease("renewed", id, session.ttl(), output)?;
    if once {
        return Ok(());
    }
    // Nothing more is printed: a reader that falls behind would block the renewals.
    output.show_now()?;
    Err(lost(id, session.lost().await))
}

async fn revoke(client: &Client, id: LeaseId, output: &mut Output) -> Result<(), Failure> {
    let revoked = client.revoke(id).await?;
    let (version, deleted) = (revoked.version.to_string(), revoked.deleted);
    match output.format {
        Format::Table => {
            output.line(&format!("revoked lease {id} at version {version}; keys deleted: {deleted}"))
        }
        Format::Raw => output.line(&version),
        Format::Json => {
            output.json(&json!({ "lease": id.to_string(), "version": version, "deleted": deleted }))
        }
    }
}

async fn show(client: &Client, id: LeaseId, with_keys: bool, output: &mut Output) -> Result<(), Failure> {
    let status = client.time_to_live(id).await?.ok_or_else(|| not_found(id))?;
    if !with_keys {
        return show_statuses(&[status], output);
    }
    let keys: Vec<Bytes> = client.lease_keys(id).await?.into_iter().map(|item| item.key).collect();
    if output.format == Format::Json {
        let key_json = |key: &Bytes| Value::from_iter([bytes_member("key", key)]);
        let mut object = status_json(&status);
        object["keys"] = keys.iter().map(key_json).collect();
        return output.json(&object);
    }
    show_statuses(&[status], output)?;
    if output.format == Format::Raw {
        return keys.iter().try_for_each(|key| output.bytes(&[key, &b"\n"[..]].concat()));
    }
    output.line("")?;
    output.rows(
        &[text("KEY")],
        &keys.iter().map(|key| vec![shortened(key, MAX_SHOWN_BYTES)]).collect::<Vec<_>>(),
    )
}

fn show_lease(done: &str, id: LeaseId, ttl: Duration, output: &mut Output) -> Result<(), Failure> {
    match output.format {
        Format::Table => {
            output.line(&format!("{done} lease {id} with a TTL of {}", humantime::format_duration(ttl)))
        }
        Format::Raw => output.line(&id.to_string()),
        Format::Json => {
            output.json(&json!({ "lease": id.to_string(), "ttl_ms": ttl.as_millis().to_string() }))
        }
    }
}

fn show_statuses(leases: &[LeaseStatus], output: &mut Output) -> Result<(), Failure> {
    if output.format == Format::Json {
        return leases.iter().try_for_each(|status| output.json(&status_json(status)));
    }
    let is_table = output.format == Format::Table;
    let time = |ms: u64| {
        if is_table {
            humantime::format_duration(Duration::from_millis(ms)).to_string()
        } else {
            ms.to_string()
        }
    };
    let row =
        |status: &LeaseStatus| vec![status.id.to_string(), time(status.ttl_ms), time(status.remaining_ms)];
    output.rows(
        &[text("LEASE"), number("TTL"), number("REMAINING")],
        &leases.iter().map(row).collect::<Vec<_>>(),
    )
}

fn status_json(status: &LeaseStatus) -> Value {
    json!({
        "lease": status.id.to_string(),
        "ttl_ms": status.ttl_ms.to_string(),
        "remaining_ms": status.remaining_ms.to_string(),
    })
}
