//! Compares two versions of a key, and puts an old one back.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use quorumkv_client::{EventKind, KeyValue, LeaseId, Version};
use quorumkv_keys::store::Conflict;
use quorumkv_keys::versions::{lease_after_put_back, put_back, time_text, value_at};
use quorumkv_values::difference::{self, Change, Line};
use serde_json::json;

use super::{ClientStore, counted, name, with_bytes};
use crate::commands::values::show_applied;
use crate::exit::{Code, Failure};
use crate::options::key_of;
use crate::output::{Format, Output};
use crate::warnings::warn;

/// The versions to compare.
#[derive(Args, Debug)]
pub(crate) struct DiffArguments {
    /// The key
    key: OsString,
    /// The first version [default: that of the previous value]
    from: Option<u64>,
    /// The second version [default: the newest]
    to: Option<u64>,
}

/// The value to put back.
#[derive(Args, Debug)]
pub(crate) struct RevertArguments {
    /// The key
    key: OsString,
    /// The version whose value to put back [default: that of the previous value]
    #[arg(value_name = "VERSION")]
    to: Option<u64>,
    /// With a login: give the key the lease of that version. Its holder must have the right to write the key
    #[arg(long)]
    keep_leases: bool,
    /// Only print the differences that it would make
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn diff(
    store: &ClientStore,
    arguments: DiffArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let key = key_of(arguments.key)?;
    let new = value_at(store, &key, arguments.to.map(Version::new)).await?;
    let old = earlier(store, &key, arguments.from, new.as_ref()).await?;
    if old.is_none() && new.is_none() {
        return Err(absent(&key, "either version"));
    }
    show(store, &key, [old, new], output).await
}

pub(super) async fn revert(
    store: &ClientStore,
    arguments: RevertArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let key = key_of(arguments.key)?;
    let current = value_at(store, &key, None).await?;
    if arguments.to.is_none() && current.as_ref().is_some_and(|item| item.created == item.version) {
        return Err(Failure::new(Code::NotFound, format!("the last change of {} created it", name(&key)))
            .advise(
                "`kvctl del KEY` undoes that, and `kvctl revert KEY VERSION` puts back a value from before",
            ));
    }
    let Some(old) = earlier(store, &key, arguments.to, current.as_ref()).await? else {
        return Err(absent(&key, "that version"));
    };
    let now = current.as_ref().and_then(|item| item.lease);
    let lease = lease_after_put_back(store, &old, now).await?;
    if lease.is_some() && lease != now && !arguments.keep_leases && store.0.whoami().await?.name.is_some() {
        return Err(Conflict::Leased(key).into());
    }
    if arguments.dry_run {
        if lease != old.lease {
            warn(&format!("the lease of that version has ended, so {} would {}", name(&key), lifetime(now)));
        } else if lease != now {
            warn(&format!("{} would {}, as at that version", name(&key), lifetime(lease)));
        }
        store.require_write(&key).await?;
        return show(store, &key, [current, Some(old)], output).await;
    }
    let action = format!("put the value of version {} back into", old.version);
    let (version, has_ended) =
        put_back(store, old, current.map_or(Version::ZERO, |item| item.version)).await?;
    if has_ended {
        warn(&format!("the lease of that version has ended, so {} will {}", name(&key), lifetime(now)));
    } else if lease != now {
        warn(&format!("{} will {}, as at that version", name(&key), lifetime(lease)));
    }
    show_applied(&key, version, None, &action, output)
}

fn lifetime(lease: Option<LeaseId>) -> String {
    lease.map_or_else(|| "not expire".to_owned(), |lease| format!("expire with lease {lease}"))
}

fn absent(key: &[u8], when: &str) -> Failure {
    Failure::new(Code::NotFound, format!("{} did not exist at {when}", name(key)))
        .advise("`kvctl history KEY` lists its versions")
}

/// The key at a version, or else its last value before the `current` one.
async fn earlier(
    store: &ClientStore,
    key: &Bytes,
    version: Option<u64>,
    current: Option<&KeyValue>,
) -> Result<Option<KeyValue>, Failure> {
    if let Some(version) = version {
        return Ok(value_at(store, key, Some(Version::new(version))).await?);
    }
    // Of two consecutive changes, one is a put.
    let page = store.0.key_history(key.clone(), current.map(|item| item.version), 2).await?;
    let put = page.events.into_iter().find(|event| event.kind == EventKind::Put);
    put.map(|event| Some(event.item)).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("the history has no earlier value of {}", name(key)))
    })
}

async fn show(
    store: &ClientStore,
    key: &[u8],
    sides: [Option<KeyValue>; 2],
    output: &mut Output,
) -> Result<(), Failure> {
    let [old, new] = sides.each_ref().map(|side| side.as_ref().map(|item| &item.value[..]));
    let versions = sides.each_ref().map(|side| side.as_ref().map(|item| item.version));
    let lines = difference::between(old.unwrap_or_default(), new.unwrap_or_default());
    if output.format == Format::Json {
        let [from, to] = versions.map(|version| version.map(|version| version.to_string()));
        let line = |line: &Line| json!({ "change": style(line.change).0, "text": line.text, "skipped": line.skipped });
        let lines: Vec<_> = lines.iter().map(line).collect();
        return output.json(&with_bytes(
            json!({ "from": from, "to": to, "equal": old == new, "lines": lines }),
            "key",
            key,
        ));
    }
    if old == new {
        return if output.format == Format::Table { output.line("the values are the same") } else { Ok(()) };
    }
    for (sign, version) in ["---", "+++"].into_iter().zip(versions) {
        let state = match version {
            Some(version) => {
                format!("version {version}  {}", time_text(store.0.commit_times(&[version]).await?[0]))
            }
            None => "absent".to_owned(),
        };
        output.line(&format!("{sign} {}  {state}", name(key)))?;
    }
    let has_colours = output.is_interactive && std::env::var_os("NO_COLOR").is_none_or(|set| set.is_empty());
    for Line { skipped, change, text } in lines {
        if skipped > 0 {
            output.line(&format!("@@ {} @@", counted(skipped as u64, "unchanged line")))?;
        }
        let (_, sign, colour) = style(change);
        output.line(&if has_colours {
            format!("\x1b[{colour}m{sign}{text}\x1b[0m")
        } else {
            format!("{sign}{text}")
        })?;
    }
    Ok(())
}

/// The name in JSON, the sign, and the ANSI colour.
const fn style(change: Change) -> (&'static str, char, u8) {
    match change {
        Change::Kept => ("kept", ' ', 0),
        Change::Removed => ("removed", '-', 31),
        Change::Added => ("added", '+', 32),
    }
}
