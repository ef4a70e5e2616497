//! The log of requests in ZooKeeper: one session, and the operations on it.
//!
//! Znodes, all below the root of the connect string:
//!
//! | Znode | Holds |
//! |---|---|
//! | `log` | the log's metadata: created once |
//! | `requests/r-<number>` | a batch of requests |
//! | `outcomes/<folder>/<position>` | the outcomes of a batch's writes: created once |
//! | `outcomes/<folder>/<position>.turn` | the decision of a turn: created once |
//! | `parts/<position>-<n>` | a part of a turn's script |
//! | `exhausted` | ZooKeeper's counter is exhausted, so the servers number the batches |
//! | `trimmed` | the position up to which requests are deleted |
//! | `skipped/<number>` | a foreign znode has consumed this number |
//! | `failed/<position>` | on which servers requests of this batch have failed |
//! | `hold` | which batch an operator is about to remove: ephemeral |
//! | `founded` | the first database has joined |
//! | `locks` | the table of advisory locks |
//! | `locks/<session>` | the locks of this session are valid: ephemeral |
//! | `sums/<name>` | a server's table checksums at the last comparison |
//! | `servers/<name>` | a server's progress |
//! | `up/<name>` | the server is running: ephemeral |

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use quorumkv_zookeeper::{
    Config, LatencyEstimator, OperationError, Session, SessionInfo, establish, number_text,
};
use tokio::sync::{mpsc, watch};
use tracing::{debug, info, warn};
use xxhash_rust::xxh3::xxh3_64;

use super::append::Appender;
use super::decisions::{self, DecisionError};
use super::{Event, records};
use crate::core::outcomes::Record;
use crate::core::request::Batch;
use crate::core::turn::Decision;
use crate::core::{Hold, Input};

/// All znodes directly below the root. Those that were created without an ACL are made private.
pub(super) const CHILDREN: &[&str] = &[
    "log",
    REQUESTS,
    "outcomes",
    "parts",
    "exhausted",
    "trimmed",
    "skipped",
    "failed",
    "hold",
    "founded",
    "locks",
    "sums",
    "servers",
    "up",
];

/// The timeout of a server's ZooKeeper session.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// The parent znode of requests, and the prefix of their names.
const REQUESTS: &str = "requests";
const PREFIX: &str = "r-";

/// The capacity of the command queue. The core keeps fewer in flight.
const COMMANDS: usize = 1_024;

const TRIMMED: &str = "this server has fallen so far behind that the outcomes of requests which it lacks \
    are deleted. Give it a copy of another server's database: sequeld copy --from HOST:PORT --database …";

/// A command to the log.
#[derive(Debug)]
pub(super) enum Command {
    Append { batch: u64, end: u64, data: Vec<u8> },
    Read(i32),
    Explain(i32),
    ReadRecord(u64),
    CancelRecordReads(u64),
    Propose(Vec<(u64, Record)>),
    ReadDecision(u64),
    Decide { position: u64, decision: Decision, record: Option<Record> },
    Inquire { position: u64, sender: u64 },
}

/// The task that maintains a session, and executes commands on it.
pub(super) struct Log {
    pub(super) config: Config,
    pub(super) events: mpsc::Sender<Event>,
    /// The session, shared with the other tasks.
    pub(super) session: watch::Sender<Option<Session>>,
    /// The content of the znode `log`, once the database has joined.
    pub(super) about: Arc<OnceLock<Vec<u8>>>,
    /// The last znode that this server has seen.
    pub(super) newest: Option<Seen>,
}

/// A znode of the log. An older state of ZooKeeper lacks it, or has another batch in its place.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    number: i32,
    hash: u64,
}

/// The number of the znode at a position, which is its lower half.
pub(crate) fn number(position: u64) -> i32 {
    u32::try_from(position & u64::from(u32::MAX)).unwrap_or(0).cast_signed()
}

/// The path of the marker for a number that a foreign znode has consumed.
pub(super) fn skipped_path(root: &str, number: i32) -> String {
    format!("{root}/skipped/{}", number_text(number))
}

/// The path of a request without its number.
pub(super) fn request_prefix(root: &str) -> String {
    format!("{root}/{REQUESTS}/{PREFIX}")
}

/// The path of a request.
pub(crate) fn request_path(root: &str, number: i32) -> String {
    request_prefix(root) + &number_text(number)
}

/// The path of the hold.
pub(crate) fn hold_path(root: &str) -> String {
    format!("{root}/hold")
}

/// Reads the operator's hold.
pub(super) async fn hold(session: &Session, root: &str) -> Result<Option<Hold>, OperationError> {
    Ok(session.read(&hold_path(root)).await?.and_then(|(data, _)| serde_json::from_slice(&data).ok()))
}

impl Log {
    pub(super) async fn run(mut self) {
        let pace = Arc::new(LatencyEstimator::default());
        let mut earlier: Option<SessionInfo> = None;
        while !self.events.is_closed() {
            let Ok(session) = establish(&self.config, &pace, earlier.take()).await else {
                // The earlier session has expired.
                continue;
            };
            match self.is_same_log(&session).await {
                Ok(true) => {}
                Ok(false) => {
                    let reason = "ZooKeeper has lost the log, or has an older state of it or another one; \
                        docs/sequeld/recovery.md#a-lost-log describes the recovery";
                    // The owner may have stopped.
                    let _ = self.events.send(Event::Stop(reason.to_owned())).await;
                    return;
                }
                Err(error) => {
                    debug!(%error, "cannot use the ZooKeeper session");
                    earlier = Some(session.info());
                    continue;
                }
            }
            // The core issues commands until it hears of a loss, and then takes them for lost. So each connection
            // has its own queue.
            let (queue, commands) = mpsc::channel(COMMANDS);
            self.session.send_replace(Some(session.clone()));
            info!("connected to ZooKeeper");
            if self.events.send(Event::LogConnected(queue)).await.is_err() {
                return;
            }
            self.serve(&session, commands).await;
            self.session.send_replace(None);
            earlier = Some(session.info());
            // The queue also closes when the owner stops, which is no loss of the connection.
            if self.events.send(Event::Input(Input::LogLost)).await.is_err() {
                return;
            }
            info!("lost the connection to ZooKeeper; reconnecting");
        }
    }

    /// Whether this is the log that the database belongs to.
    async fn is_same_log(&self, session: &Session) -> Result<bool, OperationError> {
        let Some(about) = self.about.get() else { return Ok(true) };
        let root = self.config.connect.root();
        // A new session may be connected to a lagging ZooKeeper server.
        session.sync("/").await?;
        if session.read(&format!("{root}/log")).await?.is_none_or(|(data, _)| data != *about) {
            return Ok(false);
        }
        let Some(seen) = self.newest else { return Ok(true) };
        Ok(match session.read(&request_path(root, seen.number)).await? {
            // An operator may have removed it.
            Some((data, _)) => xxh3_64(&data) == seen.hash || Batch::decode(&data).is_err(),
            None => seen.number.wrapping_sub(number(super::admission::trimmed(session, root).await?)) < 0,
        })
    }

    /// Executes commands until the connection breaks.
    async fn serve(&mut self, session: &Session, mut commands: mpsc::Receiver<Command>) {
        let (root, appender) = (self.config.connect.root().to_owned(), Appender::new());
        let reads = records::Reads::default();
        let mut under_way = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = session.broken() => return,
                command = commands.recv() => match command {
                    Some(command) => under_way.push(dispatch(session, &root, &appender, &reads, command)),
                    None => return,
                },
                Some(done) = under_way.next() => match done {
                    Ok(None) => {}
                    Ok(Some((event, seen))) => {
                        let is_newer = |seen: &Seen| self.newest.is_none_or(|newest| seen.number.wrapping_sub(newest.number) > 0);
                        self.newest = seen.filter(is_newer).or(self.newest);
                        if self.events.send(event).await.is_err() {
                            return;
                        }
                    }
                    Err(error) => {
                        debug!(%error, "ZooKeeper operation failed");
                        return;
                    }
                },
            }
        }
    }
}

async fn dispatch(
    session: &Session,
    root: &str,
    appender: &Appender,
    reads: &records::Reads,
    command: Command,
) -> Result<Option<(Event, Option<Seen>)>, OperationError> {
    let input = match command {
        Command::Append { batch, end, data } => {
            let hash = xxh3_64(&data);
            match appender.append(session, root, end, &data).await {
                Ok(number) => {
                    let event = Event::Input(Input::Appended { batch, number });
                    return Ok(Some((event, Some(Seen { number, hash }))));
                }
                Err(OperationError::Refused { source, .. }) => {
                    Input::AppendRefused { batch, reason: source.to_string() }
                }
                Err(error) => return Err(error),
            }
        }
        Command::Read(number) => {
            Input::Found { number, data: wait_for(session, &request_path(root, number)).await? }
        }
        Command::Explain(number) => explain(session, root, number).await?,
        Command::ReadRecord(position) => match reads.read(session, root, position).await? {
            Some(record) => Input::Recorded(position, record),
            None => return Ok(None),
        },
        Command::CancelRecordReads(position) => {
            reads.cancel_before(position);
            return Ok(None);
        }
        Command::Propose(proposal) => {
            match records::propose(session, root, &appender.fence, proposal).await {
                Ok(Some(records)) => Input::Proposed(records),
                Ok(None) => return Ok(Some((Event::Stop(TRIMMED.to_owned()), None))),
                Err(OperationError::Refused { source, .. }) => Input::ProposalRefused(source.to_string()),
                Err(error) => return Err(error),
            }
        }
        Command::ReadDecision(position) => {
            let found = decisions::wait_for(session, root, reads, position).await.transpose();
            return found.map(|found| decided(position, found)).transpose();
        }
        Command::Decide { position, decision, record } => {
            match decisions::propose(session, root, &appender.fence, position, decision, record).await {
                Err(DecisionError::Operation(error @ OperationError::Refused { .. })) => {
                    warn!(position, %error, "ZooKeeper refuses to store the decision of a turn");
                    Input::DecisionRefused(position)
                }
                found => return decided(position, found).map(Some),
            }
        }
        Command::Inquire { position, sender } => {
            Input::Inquired(position, decisions::inquire(session, root, position, sender).await?)
        }
    };
    let seen = match &input {
        Input::Found { number, data } => Some(Seen { number: *number, hash: xxh3_64(data) }),
        _ => None,
    };
    Ok(Some((Event::Input(input), seen)))
}

fn decided(
    position: u64,
    found: Result<Decision, DecisionError>,
) -> Result<(Event, Option<Seen>), OperationError> {
    let event = match found {
        Ok(decision) => Event::Input(Input::Decided(position, decision)),
        Err(DecisionError::Operation(error)) => return Err(error),
        Err(DecisionError::Trimmed) => Event::Stop(TRIMMED.to_owned()),
        Err(DecisionError::Unreadable) => Event::Stop(format!(
            "the transaction at position {position} has an unknown format; install the version of sequeld that \
             the other servers have"
        )),
    };
    Ok((event, None))
}

/// Waits for a znode, and returns its data.
pub(super) async fn wait_for(session: &Session, path: &str) -> Result<Vec<u8>, OperationError> {
    loop {
        match session.read_or_watch(path).await? {
            Ok(data) => return Ok(data),
            Err(watch) => drop(watch.changed().await),
        }
    }
}

/// Determines why a request is missing although a later one exists. A server that finds a foreign znode with
/// its number records that, because the znode may be deleted later.
async fn explain(session: &Session, root: &str, number: i32) -> Result<Input, OperationError> {
    if let Some((data, _)) = session.read(&request_path(root, number)).await? {
        return Ok(Input::Found { number, data });
    }
    // A trimmed request is gone, whatever other children the parent has.
    let trimmed = super::admission::trimmed(session, root).await?;
    if number.wrapping_sub(self::number(trimmed)) < 0 {
        return Ok(Input::Explained { number, foreign: false });
    }
    let mark = skipped_path(root, number);
    if session.read(&mark).await?.is_some() {
        return Ok(Input::Explained { number, foreign: true });
    }
    let folder = format!("{root}/{REQUESTS}");
    let names = session.children(&folder).await?.unwrap_or_default();
    let (mut before, mut after, mut strangers) = (None, None, Vec::new());
    for name in &names {
        match name.strip_prefix(PREFIX).and_then(|text| text.parse::<i32>().ok()) {
            Some(other) => {
                let distance = other.wrapping_sub(number);
                if distance < 0 {
                    before = before.max(Some(distance));
                } else {
                    after = Some(after.unwrap_or(distance).min(distance));
                }
            }
            None => strangers.push(name),
        }
    }
    let mut created = Vec::new();
    for distance in [before, after] {
        created.push(match distance {
            Some(distance) => session.created(&request_path(root, number.wrapping_add(distance))).await?,
            None => None,
        });
    }
    let mut taken = None;
    for name in strangers {
        let at = session.created(&format!("{folder}/{name}")).await?;
        if at.is_some() && created[0] < at && created[1].is_none_or(|after| at < Some(after)) {
            taken = Some(name);
        }
    }
    if let Some(name) = taken {
        warn!(number, name, "skipping a request number consumed by a foreign znode");
        session.write(&mark, name.as_bytes()).await?;
    }
    Ok(Input::Explained { number, foreign: taken.is_some() })
}
