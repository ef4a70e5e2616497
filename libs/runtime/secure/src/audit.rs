//! The audit log: one JSON object a line, appended by a thread of its own.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use serde::Serialize;

use crate::files::FileError;
use crate::log_limit::LogLimit;
use crate::secret::loggable;
use crate::statistics::Counters;

/// The records that may wait for the disk.
const QUEUE_LENGTH: usize = 1 << 14;

/// Anyone can cause failures. This many a second are recorded, so that they neither fill the disk at once nor
/// displace other records.
const FAILURES_PER_SECOND: u32 = 100;

const MAX_ACTION_BYTES: usize = 4_096;

/// The kinds of records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    /// An attempt to log in.
    Login,
    /// A connection or a request lacked a right.
    Refusal,
    /// A change of users, rights or members.
    Change,
}

/// One line of the audit log.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Record<'a> {
    /// Its kind.
    pub event: Event,
    /// Who acted; `None` without a login.
    pub user: Option<&'a str>,
    /// From where.
    pub address: Option<SocketAddr>,
    /// What was asked for. It must not contain values or secrets, and keys only as the scope of a right.
    pub action: &'a str,
    /// Whether it was done.
    pub succeeded: bool,
}

#[derive(Serialize)]
struct Line<'a> {
    time: &'a str,
    #[serde(flatten)]
    record: Record<'a>,
    /// The failures that were not recorded since the previous line.
    #[serde(skip_serializing_if = "Option::is_none")]
    suppressed: Option<u64>,
    /// Numbers the lines of an action that is too long for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<u32>,
}

enum Task {
    Append(Vec<u8>),
    Reopen,
    Acknowledge(mpsc::Sender<()>),
}

#[derive(Debug)]
pub(crate) struct AuditLog {
    tasks: mpsc::SyncSender<Task>,
    failures: Mutex<LogLimit>,
    counters: Arc<Counters>,
}

impl AuditLog {
    pub(crate) fn open(path: &Path, counters: Arc<Counters>) -> Result<Self, FileError> {
        let failed = |error| FileError::new(path, error);
        let file = open(path).map_err(failed)?;
        let (tasks, queue) = mpsc::sync_channel(QUEUE_LENGTH);
        let writer = Writer {
            path: path.to_owned(),
            file,
            counters: Arc::clone(&counters),
            errors: LogLimit::default(),
        };
        thread::Builder::new().name("audit".to_owned()).spawn(move || writer.run(&queue)).map_err(failed)?;
        let failures = Mutex::new(LogLimit::new(FAILURES_PER_SECOND, Duration::from_secs(1)));
        Ok(Self { tasks, failures, counters })
    }

    pub(crate) fn append(&self, mut record: Record<'_>) {
        let mut suppressed = None;
        if !record.succeeded {
            match self.failures.lock().unwrap_or_else(PoisonError::into_inner).next(Instant::now()) {
                Some(count) => suppressed = Some(count).filter(|count| *count > 0),
                None => return self.counters.drop_audit_record(),
            }
        }
        record.user = record.user.map(loggable);
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
        let (mut rest, is_long) = (record.action, record.action.len() > MAX_ACTION_BYTES);
        for part in 1..u32::MAX {
            (record.action, rest) = rest.split_at(rest.floor_char_boundary(MAX_ACTION_BYTES));
            let line = Line { time: &time, record, suppressed, part: is_long.then_some(part) };
            let line = serde_json::to_string(&line).expect("a record is plain data") + "\n";
            let line = quorumkv_files::escape_c1(&line).as_bytes().to_vec();
            if self.tasks.try_send(Task::Append(line)).is_err() {
                self.counters.drop_audit_record();
            }
            // What was done is recorded whole, so that nothing hides behind a long change. Anyone can cause failures.
            if rest.is_empty() || !record.succeeded {
                break;
            }
        }
    }

    /// Follows a rotation of the file.
    pub(crate) fn reopen(&self) {
        let _ = self.tasks.try_send(Task::Reopen);
    }

    /// Waits, for at most a second, until the queued records are written.
    pub(crate) fn flush(&self) {
        let (done, written) = mpsc::channel();
        if self.tasks.try_send(Task::Acknowledge(done)).is_ok() {
            let _ = written.recv_timeout(Duration::from_secs(1));
        }
    }
}

struct Writer {
    path: PathBuf,
    file: File,
    counters: Arc<Counters>,
    errors: LogLimit,
}

impl Writer {
    fn run(mut self, queue: &mpsc::Receiver<Task>) {
        for task in queue {
            let result = match task {
                Task::Append(line) => {
                    self.file.write_all(&line).inspect_err(|_| self.counters.drop_audit_record())
                }
                Task::Reopen => open(&self.path).map(|file| self.file = file),
                Task::Acknowledge(done) => {
                    let _ = done.send(());
                    Ok(())
                }
            };
            if let Err(error) = result
                && let Some(suppressed) = self.errors.next(Instant::now())
            {
                tracing::error!(path = %self.path.display(), suppressed, "cannot write the audit log: {error}");
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}
