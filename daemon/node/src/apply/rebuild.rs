//! Rebuilds a damaged state beside it, while it stays in use (docs/design/recovery.md#repair-without-an-intact-leader).
//!
//! All replicas have the same rows after one entry. So the copy takes each row from this node's view after that entry,
//! or else from another member's. It then catches up from the log, and replaces the state at exactly its last entry.
//! The replica notices nothing of that.
//!
//! If no member has some row, a log with all entries gives the whole copy. Without one, a value that no member has
//! stays lost in the copy. Such a copy replaces the state only if it has gained other rows.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::{LostValue, Progress, Staging, State, View};
use quorumkv_links::log::{mark, read_entries};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage, SnapshotChunk};
use quorumkv_replica::Outgoing;
use quorumkv_wal as wal;

use crate::shared::{Node, RebuildError, Rebuilt};

/// The size of the rows, or of the entries, that are read at once.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// A member that takes longer to answer is not asked again in this attempt.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the members are asked for the same rows. One that lags has its view later.
const MAX_ROUNDS: u32 = 4;
const ROUND_PAUSE: Duration = Duration::from_millis(400);

/// How long the log may take to write an entry that is applied already.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The copy catches up in the background until it lacks fewer entries than this, or this many times.
const MAX_LAG: u64 = 1000;
const MAX_CATCH_UPS: u32 = 16;

/// A member's answer: who it is, the correlation, and the rows.
pub(crate) type Answer = (NodeId, u64, Option<SnapshotChunk>);

/// One attempt.
#[derive(Debug)]
pub(crate) struct Rebuild {
    pub(crate) node: Arc<Node>,
    pub(crate) view: View,
    /// The members to ask. The last one that had rows is first.
    pub(crate) peers: Vec<NodeId>,
    pub(crate) answers: Receiver<Answer>,
    pub(crate) correlation: u64,
    pub(crate) log: wal::Reader,
}

/// What follows a cursor.
enum Piece {
    Rows(SnapshotChunk),
    Lost(LostValue),
}

/// What a pass over the rows has met.
#[derive(Default)]
struct Findings {
    /// Whether another member had rows that this node cannot read.
    has_borrowed: bool,
    /// Describes the first value that no member had.
    lost: Option<String>,
}

impl Findings {
    /// Fails if a copy would lack the same values as the state. Returns the first value that it lacks.
    fn check_gain(self) -> Result<Option<String>, RebuildError> {
        match self.lost {
            Some(what) if !self.has_borrowed => Err(RebuildError::NoCopy { cursor: Bytes::new(), what }),
            lost => Ok(lost),
        }
    }
}

impl Rebuild {
    /// Makes the copy. If the last attempt has ended at a `hole`, nothing is written unless the rows from there on give
    /// a better copy now. Blocks.
    pub(crate) fn run(mut self, hole: Option<Bytes>) -> Result<Rebuilt, RebuildError> {
        let (staging, lost) = match self.copy_rows(hole) {
            Err(RebuildError::NoCopy { what, .. }) if self.has_all_entries() => {
                tracing::info!("rebuilding the state from the log, since no member has a good copy: {what}");
                (Staging::before_first_entry(self.node.state())?, None)
            }
            copied => copied?,
        };
        let Self { node, view, log, .. } = self;
        let mut copy = Rebuilt { database: view.database(), staging, log, lost };
        drop(view);
        for _ in 0..MAX_CATCH_UPS {
            catch_up(&mut copy, node.state())?;
            let lag = node.state().applied().index.since(copy.staging.identity().index);
            if lag < MAX_LAG || node.stopping.is_cancelled() {
                break;
            }
        }
        Ok(copy)
    }

    fn has_all_entries(&self) -> bool {
        self.log.base() == wal::Mark::ZERO
    }

    /// Copies the view. Also returns the first value that the copy lacks.
    fn copy_rows(&mut self, hole: Option<Bytes>) -> Result<(Staging, Option<String>), RebuildError> {
        let (mut next, mut findings) = (hole, Findings::default());
        while let Some(cursor) = next {
            next = match self.piece(cursor, &mut findings)? {
                Piece::Rows(chunk) => chunk.next,
                Piece::Lost(lost) => Some(lost.next_cursor()),
            };
        }
        findings.check_gain()?;
        let mut staging = Staging::begin(self.node.state(), self.view.applied())?;
        let mut findings = Findings::default();
        while let Some(position) = staging.position() {
            let progress = match self.piece(position.cursor, &mut findings)? {
                Piece::Rows(chunk) => staging.write(&chunk)?,
                Piece::Lost(lost) => staging.write_lost(&lost),
            };
            if progress == Progress::Ignored {
                return Err(RebuildError::Obsolete);
            }
        }
        Ok((staging, findings.check_gain()?))
    }

    fn piece(&mut self, cursor: Bytes, findings: &mut Findings) -> Result<Piece, RebuildError> {
        if self.node.stopping.is_cancelled() {
            return Err(RebuildError::Obsolete);
        }
        let what = match self.view.readable_chunk(&cursor, CHUNK_BYTES) {
            Ok(chunk) => return Ok(Piece::Rows(chunk)),
            Err(error) => error.to_string(),
        };
        // After the first loss, the members have had the time to reach their views.
        if let Some(chunk) = self.fetch(&cursor, if findings.lost.is_some() { 1 } else { MAX_ROUNDS }) {
            findings.has_borrowed = true;
            return Ok(Piece::Rows(chunk));
        }
        let Some(lost) = self.view.lost_value(&cursor).filter(|_| !self.has_all_entries()) else {
            return Err(RebuildError::NoCopy { cursor, what });
        };
        findings.lost.get_or_insert(what);
        Ok(Piece::Lost(lost))
    }

    fn fetch(&mut self, cursor: &Bytes, rounds: u32) -> Option<SnapshotChunk> {
        for round in 0..rounds {
            if round > 0 && !self.peers.is_empty() && !self.node.stopping.is_cancelled() {
                sleep(ROUND_PAUSE);
            }
            for peer in self.peers.clone() {
                if let Some(chunk) = self.ask(peer, cursor) {
                    self.peers.sort_by_key(|&other| other != peer);
                    return Some(chunk);
                }
            }
        }
        None
    }

    fn ask(&mut self, to: NodeId, cursor: &Bytes) -> Option<SnapshotChunk> {
        self.correlation += 1;
        let (correlation, at, asked) = (self.correlation, self.view.applied(), Instant::now());
        let body = PeerMessage::Rows { at, cursor: Some(cursor.clone()) };
        self.node.routes.send(Outgoing { to, envelope: PeerEnvelope { correlation, body } });
        let is_wanted = |chunk: &SnapshotChunk| {
            (chunk.position.snapshot, &chunk.position.cursor) == (at, cursor)
                && chunk.next.as_ref().is_none_or(|next| next > cursor)
        };
        while asked.elapsed() < REPLY_TIMEOUT
            && self.node.routes.is_connected(to)
            && !self.node.stopping.is_cancelled()
        {
            match self.answers.recv_timeout(ROUND_PAUSE) {
                Ok((from, echoed, chunk)) if (from, echoed) == (to, correlation) => {
                    return chunk.filter(is_wanted);
                }
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.peers.retain(|&peer| peer != to);
        None
    }
}

/// Makes the copy durable, with all entries that the state has applied by now.
pub(super) fn catch_up(copy: &mut Rebuilt, state: &State) -> Result<(), RebuildError> {
    let (Rebuilt { database, staging, log, .. }, applied) = (copy, state.applied());
    if state.database() != *database || state.faults().is_inconsistent {
        return Err(RebuildError::Obsolete);
    }
    // The log may still have entries that committed ones have replaced. With the last one, it has all before it.
    let started = Instant::now();
    while staging.identity() != applied && log.mark(applied.index.get()) != Some(mark(applied)) {
        if started.elapsed() > LOG_TIMEOUT {
            return Err(RebuildError::NotLogged(applied));
        }
        sleep(POLL_INTERVAL);
    }
    while staging.identity() != applied {
        let mut entries = read_entries::<Mutation>(log, staging.identity().index.next(), CHUNK_BYTES as u64)?;
        entries.retain(|entry| entry.id.index <= applied.index);
        if entries.is_empty() {
            return Err(RebuildError::NotLogged(applied));
        }
        staging.apply(&entries)?;
    }
    Ok(staging.seal_as_copy()?)
}
