//! Prints the changes of keys as they happen, and runs a command for each.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, value_parser};
use quorumkv_client::{Client, Event, EventKind, Rejection, RequestError, Span, Version};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::commands::child::{UserCommand, exit_status};
use crate::commands::events;
use crate::exit::{Code, Failure};
use crate::options::{bytes_of, key_of};
use crate::output::{Format, Output, reader_gone};
use crate::warnings::warn;

pub(crate) const EXAMPLES: &str = "\
Examples:
  kvctl watch greeting
  kvctl watch --prefix services/ --after 42 --json
  kvctl watch config -- sh -c '[ $KVCTL_EVENT = delete ] || { cat >app.toml && systemctl reload app; }'

The command gets the value on stdin, and KVCTL_EVENT (put or delete), KVCTL_KEY, KVCTL_VERSION and
KVCTL_VALUE in its environment. If it fails, the watch ends.";

/// The maximum length of a value in a variable. Linux permits 128 KiB for one variable.
const MAX_VARIABLE_BYTES: usize = 64 << 10;

/// The keys to watch.
#[derive(Args, Debug)]
pub(crate) struct WatchArguments {
    /// The keys
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<OsString>,
    /// Watch all keys that begin with a KEY
    #[arg(long)]
    prefix: bool,
    /// Begin with the changes after this version [default: now]
    #[arg(long, value_name = "VERSION")]
    after: Option<u64>,
    /// Begin with this version, as in etcdctl; 0 means now
    #[arg(long, value_name = "VERSION", conflicts_with = "after")]
    rev: Option<u64>,
    /// Also show the previous value; needs history
    #[arg(long, alias = "prev-kv")]
    previous: bool,
    /// Also show the versions up to which nothing else has changed
    #[arg(long, alias = "progress-notify")]
    progress: bool,
    /// Exit after this many changes
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// A command to run for each change, one at a time
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// A validated watch.
#[derive(Debug)]
pub(crate) struct Watch {
    spans: Vec<Span>,
    after: Option<Version>,
    previous: bool,
    progress: bool,
    count: u64,
    command: Option<UserCommand>,
}

impl WatchArguments {
    pub(crate) fn check(self) -> Result<Watch, Failure> {
        let Self { keys, prefix, after, rev, previous, progress, count, command } = self;
        let span = |key| if prefix { Ok(Span::prefix(bytes_of(key))) } else { key_of(key).map(Span::Key) };
        Ok(Watch {
            spans: keys.into_iter().map(span).collect::<Result<_, _>>()?,
            after: after.or_else(|| rev?.checked_sub(1)).map(Version::new),
            previous,
            progress,
            count: count.unwrap_or(u64::MAX),
            command: UserCommand::new(command),
        })
    }
}

pub(crate) async fn run(client: &Client, options: Watch, output: &mut Output) -> Result<(), Failure> {
    let mut watch = start(client, &options).await.map_err(failure)?;
    warn_if_in_future(client, &options).await;
    let (mut left, mut shown) = (options.count, watch.after());
    if options.progress {
        show_progress(shown, output)?;
    }
    loop {
        let changes = tokio::select! {
            changes = watch.next() => changes.map_err(failure)?,
            () = reader_gone() => return Err(Failure::BrokenPipe),
        };
        for event in changes.events() {
            events::show(event, options.previous, None, output)?;
            output.flush()?;
            if let Some(command) = &options.command {
                execute(command, event).await?;
            }
            (left, shown) = (left - 1, event.item.version);
            if left == 0 {
                return Ok(());
            }
        }
        if options.progress && changes.upto() > shown {
            shown = changes.upto();
            show_progress(shown, output)?;
        }
    }
}

async fn start(client: &Client, options: &Watch) -> Result<quorumkv_client::Watch, RequestError> {
    let watch = client.watch_all(options.spans.clone());
    let watch = if let Some(version) = options.after { watch.after(version) } else { watch };
    let watch = if options.previous { watch.with_previous() } else { watch };
    if options.progress { watch.with_progress() } else { watch }.start().await
}

/// A mistyped version, or one of another cluster, would otherwise look like keys that never change.
async fn warn_if_in_future(client: &Client, options: &Watch) {
    let Some(after) = options.after.filter(|after| *after > client.seen_version()) else { return };
    // The connected node may lag, but a watch without a version begins at the current one.
    if let Ok(current) = client.watch_all(options.spans.clone()).start().await.map(|watch| watch.after())
        && after > current
    {
        warn(&format!(
            "version {after} is in the future: the cluster is at {current}; no change up to {after} is shown"
        ));
    }
}

fn failure(error: RequestError) -> Failure {
    let is_compacted = matches!(error.rejection(), Some(Rejection::Compacted { .. }));
    let failure = Failure::from(error);
    if is_compacted {
        failure.advise("start a watch without --after, then read the keys again")
    } else {
        failure
    }
}

fn show_progress(version: Version, output: &mut Output) -> Result<(), Failure> {
    match output.format {
        Format::Json => output.json(&json!({ "event": "progress", "version": version.to_string() }))?,
        Format::Raw => output.line(&format!("{version}\tprogress"))?,
        Format::Table => output.line(&format!("{version}  progress"))?,
    }
    output.flush()
}

/// Runs the command for one event, to its end.
async fn execute(command: &UserCommand, event: &Event) -> Result<(), Failure> {
    let mut child = command.spawn(|command| {
        command.stdin(Stdio::piped());
        for (name, value) in variables(event) {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
    })?;
    let mut stdin = child.stdin.take().expect("stdin is piped");
    let feed = async move {
        // The command need not read its input.
        let _ = stdin.write_all(&event.item.value).await;
        drop(stdin);
        std::future::pending().await
    };
    let waited = tokio::select! {
        waited = child.wait() => waited,
        never = feed => never,
    };
    let (status, version) = (exit_status(waited)?, event.item.version);
    if status == 0 {
        return Ok(());
    }
    Err(Failure::new(Code::Other, format!("the command exited with status {status} at version {version}"))
        .advise(format!("to repeat that version, use --after {}", version.previous()))
        .detail("version", version.to_string()))
}

/// The variables that describe an event. One without a value is unset, so that it is not inherited.
fn variables(event: &Event) -> [(&'static str, Option<OsString>); 8] {
    let text = |bytes: &[u8]| {
        (bytes.len() <= MAX_VARIABLE_BYTES && !bytes.contains(&0))
            .then(|| OsStr::from_bytes(bytes).to_owned())
    };
    let (item, previous) = (&event.item, event.previous.as_deref());
    [
        ("KVCTL_EVENT", Some(events::name(event.kind).into())),
        ("KVCTL_KEY", text(&item.key)),
        ("KVCTL_KEY_BASE64", Some(STANDARD.encode(&item.key).into())),
        ("KVCTL_VERSION", Some(item.version.to_string().into())),
        ("KVCTL_VALUE", text(&item.value).filter(|_| event.kind == EventKind::Put)),
        ("KVCTL_LEASE", item.lease.map(|lease| lease.to_string().into())),
        ("KVCTL_PREVIOUS_VERSION", previous.map(|item| item.version.to_string().into())),
        ("KVCTL_PREVIOUS_VALUE", previous.and_then(|item| text(&item.value))),
    ]
}
