//! Shared by import and export: retries, a progress bar, and the resume command.

use std::time::Duration;

use bytes::Bytes;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use quorumkv_client::{
    Certainty, Client, ErrorCode, Outcome, ReadError, RequestError, ScanOptions, Scanned, Write, WriteError,
    Written,
};
use quorumkv_net::Backoff;
use quorumkv_records::lines::Record;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::exit::{Code, Failure};

/// The initial backoff.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The maximum backoff.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Retries with exponential backoff until a deadline. The client library retries what another node may serve;
/// this waits out transient failures, such as a lost quorum.
pub(crate) struct Retries {
    deadline: Instant,
    backoff: Backoff,
    /// The least time for an attempt. One that times out would hide why the earlier ones have failed.
    margin: Duration,
}

impl Retries {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            deadline: Instant::now() + timeout,
            backoff: Backoff::new(FIRST_PAUSE, MAX_PAUSE),
            margin: MAX_PAUSE.min(timeout / 4),
        }
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits before the next attempt. Returns false if there is no time for one.
    pub(crate) async fn wait_for_next(&mut self) -> bool {
        let pause = self.backoff.pause();
        if self.left() <= pause + self.margin {
            return false;
        }
        sleep(pause).await;
        // A busy machine oversleeps.
        self.left() >= self.margin
    }
}

/// An error that a later attempt may avoid.
pub(crate) trait Transient {
    /// Whether to retry. A node that is not trusted stays so.
    fn is_transient(&self) -> bool;
}

impl Transient for ReadError {
    fn is_transient(&self) -> bool {
        is_transient(self.code()) && !matches!(self, Self::Unreachable(error) if error.failure.is_untrusted())
    }
}

impl Transient for WriteError {
    fn is_transient(&self) -> bool {
        is_transient(self.code()) && !matches!(self, Self::Unreachable(error) if error.failure.is_untrusted())
    }
}

impl Transient for RequestError {
    fn is_transient(&self) -> bool {
        match self {
            Self::Read(error) => error.is_transient(),
            Self::Write(error) => error.is_transient(),
            _ => false,
        }
    }
}

const fn is_transient(code: Option<ErrorCode>) -> bool {
    match code {
        None => true,
        Some(code) => {
            // The next attempt may go to another node, and has a new request id.
            code.is_transient() || code.is_worth_retrying() || matches!(code, ErrorCode::RequestExpired)
        }
    }
}

/// Puts a record, with retries until it is confirmed or `timeout` expires.
pub(crate) async fn put(client: &Client, record: Record, timeout: Duration) -> Result<(), Failure> {
    let Record { key, value, mut lease, ttl_ms, .. } = record;
    if let Some(ttl) = ttl_ms.map(Duration::from_millis) {
        lease = Some(request(client, timeout, |client| async move { client.grant(ttl).await }).await?);
    }
    let Some(lease) = lease else {
        return Ok(write(client, Write::Put { key, value }, timeout).await.map(drop)?);
    };
    let put = move |client: Client| {
        let (key, value) = (key.clone(), value.clone());
        async move { client.put_with_lease(key, value, lease).await }
    };
    Ok(request(client, timeout, put).await.map(drop)?)
}

/// As [`write()`], for an idempotent request that the cluster may reject.
pub(crate) async fn request<T, F: Future<Output = Result<T, RequestError>>>(
    client: &Client,
    timeout: Duration,
    send: impl Fn(Client) -> F,
) -> Result<T, RequestError> {
    let mut retries = Retries::new(timeout);
    let mut doubt = None;
    loop {
        let error = match send(client.with_timeout(retries.left())).await {
            Err(error @ (RequestError::Read(_) | RequestError::Write(_))) => error,
            ended => return ended,
        };
        if !(error.is_transient() && retries.wait_for_next().await) {
            return Err(doubt.unwrap_or(error));
        }
        if error.certainty() == Certainty::Unknown {
            doubt = Some(error);
        }
    }
}

/// Writes, with retries until it is confirmed or `timeout` expires. The write must be idempotent, because an
/// unknown outcome is retried too. If the last attempt does not resolve it, it remains unknown.
pub(crate) async fn write(client: &Client, write: Write, timeout: Duration) -> Result<Written, WriteError> {
    let mut retries = Retries::new(timeout);
    let mut doubt = None;
    loop {
        let error = match client.with_timeout(retries.left()).write(write.clone()).await {
            // An earlier attempt may have deleted the key.
            Ok(written) if written.outcome == Outcome::NotFound && doubt.is_some() => {
                return Ok(Written { outcome: Outcome::Applied, ..written });
            }
            Ok(written) => return Ok(written),
            Err(error) => error,
        };
        let again = error.is_transient() && retries.wait_for_next().await;
        let error = match error.certainty() {
            Certainty::Unknown => doubt.insert(error).clone(),
            Certainty::NotApplied => doubt.clone().unwrap_or(error),
        };
        if !again {
            return Err(error);
        }
    }
}

/// Reads a page, with retries until `timeout`.
pub(crate) async fn page(
    client: &Client,
    prefix: &Bytes,
    options: &ScanOptions,
    timeout: Duration,
) -> Result<Scanned, ReadError> {
    let mut retries = Retries::new(timeout);
    loop {
        match client.with_timeout(retries.left()).scan(prefix.clone(), options.clone()).await {
            Err(error) if error.is_transient() && retries.wait_for_next().await => {}
            ended => return ended,
        }
    }
}

/// Reads the value of a key, with retries until `timeout`.
pub(crate) async fn get(client: &Client, key: &Bytes, timeout: Duration) -> Result<Option<Bytes>, ReadError> {
    let mut retries = Retries::new(timeout);
    loop {
        match client.with_timeout(retries.left()).get(key.clone()).await {
            Err(error) if error.is_transient() && retries.wait_for_next().await => {}
            ended => return ended.map(|got| got.value.map(|held| held.value)),
        }
    }
}

/// The cluster's id. Waits until a node knows it.
pub(crate) async fn cluster_id(client: &Client, timeout: Duration) -> Result<String, Failure> {
    client.with_timeout(timeout).ready().await?;
    let mut retries = Retries::new(timeout);
    loop {
        let mut failure = None;
        for endpoint in client.endpoints() {
            let asking = client.with_timeout(retries.left().min(Duration::from_secs(3)));
            match asking.status(endpoint.as_str()).await {
                Ok(status) if status.cluster.is_some() => {
                    return Ok(status.cluster.map(|cluster| cluster.to_string()).unwrap_or_default());
                }
                Ok(_) => {}
                Err(error) => failure = Some(Failure::status(&error)),
            }
        }
        if !retries.wait_for_next().await {
            let forming = || Failure::new(Code::NoQuorum, "the cluster is still being formed");
            return Err(failure.unwrap_or_else(forming));
        }
    }
}

/// Waits for Ctrl-C or SIGTERM. The progress so far is then stored as after any other failure.
pub(crate) async fn interrupted() -> Failure {
    let terminated = async {
        match signal(SignalKind::terminate()) {
            Ok(mut signal) => drop(signal.recv().await),
            // Without a handler, the signal terminates the process, which loses only the last second's
            // checkpoint.
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminated => {}
    }
    Failure::new(Code::Other, "interrupted")
}

/// Shows a count of unknown end on a terminal, until it is dropped.
pub(crate) fn counter(unit: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} {msg} ({elapsed})")
        .expect("the template is well formed");
    ProgressBar::no_length()
        .with_style(style)
        .with_message(unit.to_owned())
        .with_finish(ProgressFinish::AndClear)
}

/// A bar for this many bytes, or a counter if the number is unknown. It is on stderr, and only if that is a
/// terminal.
pub(crate) fn bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (
            ProgressBar::new(bytes),
            "{wide_bar} {bytes}/{total_bytes} ({binary_bytes_per_sec}, {eta} left) {msg}",
        ),
        None => (ProgressBar::no_length(), "{spinner} {bytes} ({binary_bytes_per_sec}) {msg}"),
    };
    bar.with_style(ProgressStyle::with_template(template).expect("the template is well formed"))
}

/// The command line of this process, quoted for a shell.
pub(crate) fn command_line() -> String {
    let words: Vec<_> = std::env::args_os().collect();
    words.iter().map(|word| quoted(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

/// Quotes a word for a shell.
pub(crate) fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_where_a_shell_would_change_them() {
        assert_eq!(quoted("a/b-c.jsonl"), "a/b-c.jsonl");
        assert_eq!(quoted("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(quoted(""), "''");
    }

    #[tokio::test]
    async fn a_pause_that_overruns_the_deadline_is_followed_by_no_attempt() {
        let mut retries = Retries::new(8 * FIRST_PAUSE);
        let stall = async { std::thread::sleep(8 * FIRST_PAUSE) };
        assert!(!tokio::join!(retries.wait_for_next(), stall).0);
    }

    #[test]
    fn only_transient_errors_are_retried() {
        for code in
            [ErrorCode::NoQuorum, ErrorCode::OutcomeUnknown, ErrorCode::NotLeader, ErrorCode::Overloaded]
        {
            assert!(is_transient(Some(code)), "{code}");
        }
        for code in [ErrorCode::TooLarge, ErrorCode::NotPermitted, ErrorCode::Corruption, ErrorCode::DiskFull]
        {
            assert!(!is_transient(Some(code)), "{code}");
        }
    }
}
