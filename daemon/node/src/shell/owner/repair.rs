//! Returns a state to service that no snapshot replaces (docs/design/recovery.md#damage).
//!
//! After an IO error, that only takes a second read. A damaged state is checked as a whole. Unless it may return wrong
//! data, it is then used as far as it can be read, and [rebuilt](Rebuild) with the rows of the other members.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::{Cause, Scrub, Scrubbed, State, View};
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::DamagedPart;
use quorumkv_protocol::hello::ROW_REPAIR;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};
use quorumkv_replica::{Input, Outgoing};

use super::Owner;
use crate::apply::{Answer, Job, Rebuild};
use crate::shared::{Checked, Done, Node, RebuildError, Rebuilt};

/// How often the state's faults are looked at.
const INTERVAL: Duration = Duration::from_millis(250);

/// A node whose reads keep failing for this long leaves the service, so that a snapshot can replace a bad sector.
const IO_ERROR_GRACE: Duration = Duration::from_secs(5);

/// How long a damaged node waits for a leader, and for a leader's snapshot to get further than before.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a failed attempt to write a copy is this many times as long as the attempt.
const RETRY_PAUSE_RATIO: u32 = 4;
const MIN_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// An attempt that lacks rows spends about this long waiting for the members, which needs no pause.
const ASKING_TIME: Duration = Duration::from_secs(2);

/// The bytes that a check reads before it looks whether the node stops.
const CHECK_BYTES: u64 = 64 << 20;

/// Answers beyond this many are dropped. Only the last request is waited for.
const QUEUED_ANSWERS: usize = 8;

/// What is known about a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Condition {
    /// No damage is known, although reads may fail.
    Sound,
    /// An earlier run has marked it as damaged.
    Marked,
    /// It is damaged, and waits for a snapshot.
    Damaged,
    /// It is damaged and in use, and is rebuilt.
    Tolerated,
    /// It may return wrong data, or takes no more entries. Only a snapshot can replace it.
    Wrong,
}

/// The repair of one database.
#[derive(Debug)]
pub(in crate::shell) struct Repair {
    condition: Condition,
    due: Instant,
    is_checking: bool,
    unreadable_since: Option<Instant>,
    /// The farthest cursor that a snapshot has reached, and since when there is no progress.
    farthest: Bytes,
    waiting_since: Instant,
    attempt: Option<Attempt>,
    retry_at: Instant,
    /// Where the last attempt has lacked rows, and why it has failed.
    hole: Option<Bytes>,
    failure: String,
}

/// A running attempt to rebuild the state.
#[derive(Debug)]
struct Attempt {
    at: EntryId,
    started: Instant,
    answers: SyncSender<Answer>,
    /// The first value that its copy lacks.
    lost: Option<String>,
}

impl Repair {
    pub(in crate::shell) fn new(is_marked: bool) -> Self {
        let now = Instant::now();
        Self {
            condition: if is_marked { Condition::Marked } else { Condition::Sound },
            due: now,
            is_checking: false,
            unreadable_since: None,
            farthest: Bytes::new(),
            waiting_since: now,
            attempt: None,
            retry_at: now,
            hole: None,
            failure: String::new(),
        }
    }

    pub(super) fn is_wrong(&self) -> bool {
        self.condition == Condition::Wrong
    }

    /// Damage was found.
    pub(super) fn damaged(&mut self) {
        if self.condition == Condition::Sound {
            self.waiting_since = Instant::now();
        }
        if matches!(self.condition, Condition::Sound | Condition::Marked) {
            self.condition = Condition::Damaged;
        }
    }

    /// A chunk of a snapshot was stored. A leader that is damaged itself sends the same ones again and again.
    pub(super) fn chunk_written(&mut self, next: Option<&Bytes>) {
        if next.is_none_or(|next| *next > self.farthest) {
            (self.farthest, self.waiting_since) = (next.cloned().unwrap_or_default(), Instant::now());
        }
    }

    /// The log must keep the entries after this index.
    pub(super) fn needed(&self) -> Option<LogIndex> {
        self.attempt.as_ref().map(|attempt| attempt.at.index)
    }

    pub(super) fn on_answer(&self, answer: Answer) {
        if let Some(attempt) = &self.attempt {
            let _ = attempt.answers.try_send(answer);
        }
    }
}

impl Owner {
    pub(super) fn tick_repair(&mut self) {
        if mutant!(DamagedMembersWait => true, else Instant::now() < self.repair.due) {
            return;
        }
        self.repair.due = Instant::now() + INTERVAL;
        self.lending.expire();
        let state = self.node.state().clone();
        if !self.damage.is_reported
            && let Some(failed) = state.last_failed_read().filter(|failed| failed.cause == Cause::Damage)
        {
            self.state_damaged(state.database(), failed.what);
        }
        let faults = state.faults();
        if faults.is_inconsistent && self.repair.condition != Condition::Sound {
            self.distrust_state();
        }
        if self.repair.condition == Condition::Tolerated {
            self.ask_for_views();
        }
        if self.repair.is_checking || self.repair.is_wrong() || state.database() != self.damage.database {
            return;
        }
        if faults.is_unreadable {
            return self.check_state(|node| Checked::Reread(node.state().verify_unreadable()));
        }
        if self.repair.unreadable_since.take().is_some() {
            tracing::info!("the state can be read again");
        }
        match self.repair.condition {
            Condition::Sound if self.replica.status().damaged && !faults.is_inconsistent => {
                _ = self.resume(true);
            }
            Condition::Marked if self.is_left_alone() => self.check_state(examine),
            Condition::Damaged if self.is_left_alone() && self.can_rebuild() => self.check_state(examine),
            _ => {}
        }
    }

    /// The state must not be used or lent any more.
    pub(super) fn distrust_state(&mut self) {
        self.end_tolerance();
        self.repair.condition = Condition::Wrong;
    }

    fn end_tolerance(&mut self) {
        if self.repair.condition == Condition::Tolerated {
            self.repair.condition = Condition::Damaged;
            self.step_replica(Input::StateChecked { is_intact: true });
            self.step_replica(Input::StateDamaged);
        }
    }

    /// Whether no snapshot is to be expected.
    fn is_left_alone(&self) -> bool {
        let waited = self.repair.waiting_since.elapsed();
        match self.replica.status().leader.filter(|&leader| leader != self.node.id) {
            Some(leader) => self.lending.is_damaged(leader) || waited >= SNAPSHOT_TIMEOUT,
            None => waited >= LEADER_TIMEOUT,
        }
    }

    /// A member of an earlier release lends no rows, so only its snapshot helps. A sole voter needs nobody.
    fn can_rebuild(&self) -> bool {
        !self.replica.status().damaged || !self.node.topology.has_member_below(ROW_REPAIR)
    }

    fn check_state(&mut self, check: fn(&Node) -> Checked) {
        self.repair.is_checking = true;
        let (node, done, database) = (Arc::clone(&self.node), self.done.clone(), self.damage.database);
        self.node.tasks.spawn_blocking(move || {
            let _ = done.send(Done::StateChecked { database, checked: check(&node) });
        });
    }

    pub(super) fn on_state_checked(&mut self, database: u64, checked: Checked) {
        if database != self.damage.database {
            return;
        }
        self.repair.is_checking = false;
        match checked {
            Checked::Reread(Ok(())) => return,
            Checked::Reread(Err(error)) if error.is_damage() => {
                return self.state_damaged(database, error.to_string());
            }
            Checked::Reread(Err(error)) => return self.still_unreadable(&error.to_string()),
            Checked::Incomplete => {
                self.repair.due = Instant::now() + MIN_RETRY_PAUSE;
                return;
            }
            Checked::Differs => return self.distrust_state(),
            Checked::Damaged(what) => self.state_damaged(database, what),
            Checked::Intact => {}
        }
        let state = self.node.state().clone();
        if state.faults().is_inconsistent || state.database() != database {
            return;
        }
        let may_tolerate = self.is_left_alone() && self.can_rebuild();
        let condition = self.repair.condition;
        if condition == Condition::Marked && self.resume(true) {
            tracing::info!("the state was marked as damaged, but all its checksums hold: it is used again");
            self.repair.condition = Condition::Sound;
            self.record_damage(State::unmark);
        } else if condition == Condition::Damaged && may_tolerate && self.resume(false) {
            tracing::warn!(
                "no leader replaces the damaged state: it is used as far as it can be read, and rebuilt"
            );
            self.repair.condition = Condition::Tolerated;
            state.tolerate_damage();
        }
    }

    fn still_unreadable(&mut self, error: &str) {
        let since = *self.repair.unreadable_since.get_or_insert_with(|| {
            tracing::error!("{error}; the read is retried");
            Instant::now()
        });
        if since.elapsed() >= IO_ERROR_GRACE {
            self.end_tolerance();
            self.step_replica(Input::StateDamaged);
        }
    }

    /// Ends the quarantine. Returns `false` if a snapshot is about to do that.
    fn resume(&mut self, is_intact: bool) -> bool {
        let was_quarantined = self.replica.status().damaged;
        self.step_replica(Input::StateChecked { is_intact });
        let is_resumed = !self.replica.status().damaged;
        if was_quarantined && is_resumed {
            self.applier.submit(Job::DiscardChunks);
        }
        is_resumed
    }

    fn lenders(&self) -> Vec<NodeId> {
        let members = self.replica.configuration().members().map(|member| member.node);
        members.filter(|&node| self.replica.peer_speaks(node, ROW_REPAIR)).collect()
    }

    /// Has the other members keep the views that this node needs now, or in its next attempt.
    fn ask_for_views(&self) {
        let at = self.repair.attempt.as_ref().map_or(EntryId::ZERO, |attempt| attempt.at);
        for to in self.lenders() {
            let body = PeerMessage::Rows { at, cursor: None };
            self.node.routes.send(Outgoing { to, envelope: PeerEnvelope { correlation: 0, body } });
        }
    }

    /// Begins an attempt if one is due. The other members have views after the same entry.
    pub(super) fn rebuild_from(&mut self, view: &View) {
        let Repair { condition, attempt, retry_at, .. } = &self.repair;
        let (database, started) = (view.database(), Instant::now());
        let (state_bytes, free_bytes) = self.node.metrics.state_and_free_bytes();
        let is_due = *condition == Condition::Tolerated && attempt.is_none() && started >= *retry_at;
        if !is_due || database != self.damage.database || free_bytes < state_bytes {
            return;
        }
        let (sender, answers) = sync_channel(QUEUED_ANSWERS);
        self.repair.attempt = Some(Attempt { at: view.applied(), started, answers: sender, lost: None });
        let rebuild = Rebuild {
            node: Arc::clone(&self.node),
            view: view.clone(),
            peers: self.lenders(),
            answers,
            correlation: rand::random::<u32>().into(),
            log: self.log.reader(),
        };
        let (hole, done) = (self.repair.hole.take(), self.done.clone());
        self.node.tasks.spawn_blocking(move || {
            let _ = done.send(Done::StateCopied { database, copy: rebuild.run(hole).map(Box::new) });
        });
    }

    pub(super) fn on_state_copied(&mut self, database: u64, copy: Result<Box<Rebuilt>, RebuildError>) {
        match copy {
            _ if database != self.damage.database => {}
            Ok(copy) if self.repair.condition == Condition::Tolerated => {
                if let Some(attempt) = &mut self.repair.attempt {
                    attempt.lost.clone_from(&copy.lost);
                }
                self.applier.submit(Job::Replace(copy));
            }
            Ok(_) => self.repair.attempt = None,
            Err(error) => self.on_state_replaced(Err(error)),
        }
    }

    pub(super) fn on_state_replaced(&mut self, result: Result<(), RebuildError>) {
        let attempt = self.repair.attempt.take();
        let took = attempt.as_ref().map_or(Duration::ZERO, |attempt| attempt.started.elapsed());
        let Err(error) = result else { return self.rebuilt(attempt.and_then(|attempt| attempt.lost)) };
        let failure = error.to_string();
        if matches!(error, RebuildError::NoCopy { .. }) {
            self.node.health.keys_lost(&failure);
        }
        if failure != self.repair.failure {
            tracing::warn!("cannot rebuild the damaged state yet: {failure}");
            self.repair.failure = failure;
        }
        self.repair.retry_at = Instant::now() + MIN_RETRY_PAUSE;
        match error {
            // The next attempt begins there, and writes nothing while the rows are missing.
            RebuildError::NoCopy { cursor, .. } => {
                if cursor.is_empty() {
                    self.repair.retry_at += took.saturating_sub(ASKING_TIME) * RETRY_PAUSE_RATIO;
                }
                self.repair.hole = Some(cursor);
            }
            _ => self.repair.retry_at += took * RETRY_PAUSE_RATIO,
        }
    }

    fn rebuilt(&mut self, lost: Option<String>) {
        let was_wrong = self.repair.is_wrong();
        let early = self.follow_database();
        if was_wrong {
            // That was found during the last step, and the copy has the same rows.
            self.repair.condition = Condition::Wrong;
            self.record_damage(State::mark_differing);
        } else if let Some(what) = lost {
            tracing::warn!("the damaged state was rebuilt, except for values that no member has: {what}");
            (self.repair.condition, self.repair.hole) = (Condition::Tolerated, Some(Bytes::new()));
            self.node.state().tolerate_damage();
            self.resume(false);
        } else {
            tracing::info!("the damaged state was rebuilt");
            self.node.health.damage_repaired(Some(DamagedPart::State));
            self.resume(true);
        }
        if let Some(report) = early {
            self.on_damage_report(report);
        }
    }
}

/// Checks all tables, including those after a damaged one: a later one may be inconsistent. Blocks.
fn examine(node: &Node) -> Checked {
    match node.state().is_marked_differing() {
        Ok(false) => {}
        Ok(true) => return Checked::Differs,
        Err(_) => return Checked::Incomplete,
    }
    let (mut scrub, mut damage) = (Scrub::new(node.state()), None);
    while !node.stopping.is_cancelled() {
        match scrub.step(CHECK_BYTES) {
            Ok(Scrubbed::Continues) => {}
            Ok(Scrubbed::Damaged(what)) => damage = damage.or(Some(what)),
            Ok(Scrubbed::Intact) => return damage.map_or(Checked::Intact, Checked::Damaged),
            Err(_) => break,
        }
    }
    Checked::Incomplete
}
