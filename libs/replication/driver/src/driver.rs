//! The driver, and its loop.

pub(crate) mod interface;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration};
use quorumkv_protocol::{ClientId, EntryId, Epoch, NodeId, RequestId};
use quorumkv_replica::{
    Degraded, Election, Input, Log, Machine, Notice, Recovered, Replica, Reply, Settings, Timestamp, Token,
    Unreadable,
};

use interface::{Event, Host, ReplicaInput, StateMachine};

/// The token of membership changes. Those of barriers count from 1.
const CHANGE: Token = Token(u64::MAX);

/// How long a membership change may take before it is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a barrier may take before it fails.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two attempts to store entries on a full disk.
const STORE_RETRY: Duration = Duration::from_millis(250);

/// How long a leader's disk is nearly full before it steps down. Disks of one size fill together, and the
/// followers need this time to report theirs.
const FULL_LEADER_GRACE: Duration = Duration::from_secs(2);

/// All that the replica sees of a [`StateMachine`]: its members.
#[derive(Debug)]
pub struct AppliedMembers<P>(RefCell<Configuration>, PhantomData<P>);

impl<P: Payload> Machine for AppliedMembers<P> {
    type Payload = P;
    type Request = Infallible;

    fn configuration(&self) -> Configuration {
        self.0.borrow().clone()
    }

    fn evaluate(
        &mut self,
        never: Infallible,
        _: &Log<P>,
        _: Timestamp,
        _: &Settings,
    ) -> Result<P, Unreadable> {
        match never {}
    }
}

/// The replica of a state machine. Inputs take effect at the next [`run`].
pub struct Driver<S: StateMachine> {
    /// The replica itself.
    pub replica: Replica<AppliedMembers<S::Payload>>,
    me: NodeId,
    failed_barriers: Vec<u64>,
    /// When the leader was last heard from, and the ticks since.
    silence: (Timestamp, u32),
    /// Since when the disk is nearly full.
    full_since: Option<Timestamp>,
    /// Committed entries that wait for disk space. The replica's limit on unapplied entries bounds them.
    unstored: VecDeque<Arc<Entry<S::Payload>>>,
    /// When storing them is next attempted.
    retry_at: Timestamp,
    /// An established epoch of which the state machine learns once it has applied them.
    elected: Option<Epoch>,
}

impl<S: StateMachine> Driver<S> {
    /// Starts the replica from a recovered log and the state that it continues.
    pub fn new(me: NodeId, recovered: &Recovered<S::Payload>, members: Configuration) -> Self {
        Self::with_settings(me, recovered, members, Settings::default())
    }

    /// Like [`new`](Self::new), with other timeouts and limits.
    pub fn with_settings(
        me: NodeId,
        recovered: &Recovered<S::Payload>,
        members: Configuration,
        mut settings: Settings,
    ) -> Self {
        // States are not compared: each comparison would have to encode a part of the state.
        let never = Duration::from_secs(u64::from(u32::MAX));
        (settings.election, settings.compare) = (Election::BuiltIn, never);
        let replica = Replica::new(me, recovered, AppliedMembers(members.into(), PhantomData), settings);
        Self {
            replica,
            me,
            failed_barriers: Vec::new(),
            silence: (Timestamp::ZERO, 0),
            full_since: None,
            unstored: VecDeque::new(),
            retry_at: Timestamp::ZERO,
            elected: None,
        }
    }

    /// Passes an input to the replica.
    pub fn handle(&mut self, at: Timestamp, input: ReplicaInput<S>) {
        // Heartbeats can be delayed by a long message, or by a long step of the leader.
        if matches!(input, Input::PeerHeard(node) if self.leader() == Some(node)) {
            self.silence.1 = 0;
        }
        if let Input::DiskFull(is_full) = input {
            self.full_since = is_full.then_some(self.full_since.unwrap_or(at));
        }
        self.replica.handle(at, input);
    }

    /// Whether committed entries wait for disk space. The first of them may be stored in part.
    pub fn awaits_space(&self) -> bool {
        !self.unstored.is_empty()
    }

    /// Proposes a membership change. One that cannot be made now is dropped, for the caller to repeat.
    pub fn change(&mut self, at: Timestamp, change: Change, entropy: u64) {
        // A server that has moved was seen at its new address.
        let force = matches!(&change, Change::Replace { old, new } if *old == new.node);
        // No deduplication is needed: a repeated change is refused, since it has been made.
        let request = RequestId { client: ClientId::new(entropy), sequence: 1 };
        let request = ChangeRequest {
            request,
            floor: 1,
            since: self.replica.status().committed_version,
            change,
            force,
        };
        self.handle(
            at,
            Input::Change { token: CHANGE, request, dry_run: false, deadline: at + CHANGE_TIMEOUT },
        );
    }

    /// Reports how far the state machine has applied the log.
    pub fn report_applied(&mut self, at: Timestamp, machine: &S) {
        self.copy_members(machine);
        self.handle(at, Input::Applied(machine.applied().0.index));
    }

    /// Reports that a peer's snapshot has replaced the state.
    pub fn report_installed(&mut self, at: Timestamp, snapshot: EntryId, machine: &S) {
        self.copy_members(machine);
        self.unstored.retain(|entry| entry.id.index > snapshot.index);
        self.handle(at, Input::Installed { snapshot });
    }

    fn copy_members(&self, machine: &S) {
        let (mut known, members) = (self.replica.machine().0.borrow_mut(), machine.applied().1);
        if *known != *members {
            known.clone_from(members);
        }
    }

    /// Reports the barriers that have failed since the last call. Called at ticks, which pace the retries.
    pub fn fail_barriers(&mut self, now: S::Now, machine: &mut S) {
        for number in self.failed_barriers.drain(..) {
            machine.on_event(now, Event::Barrier(number, false));
        }
    }

    /// Counts a tick, and returns for how many the leader has been silent. Ticks are counted instead of time,
    /// so that a pause of this process is not held against the leader.
    pub fn count_silence(&mut self) -> u32 {
        let (status, (heard, ticks)) = (self.replica.status(), self.silence);
        let is_silent = status.leader.is_some() && status.leader_heard == heard;
        self.silence = (status.leader_heard, if is_silent { ticks.saturating_add(1) } else { 0 });
        self.silence.1
    }

    /// How long ago this server certainly led, in milliseconds.
    pub fn lease_age_ms(&self, at: Timestamp) -> Option<u64> {
        Some(u64::try_from(at.since(self.replica.lease()?).as_millis()).unwrap_or(u64::MAX))
    }

    /// Whether this server votes, and no predecessor of it does.
    pub fn is_voter(&self, members: &Configuration) -> bool {
        members.is_voter(self.me) && members.replacements.iter().all(|replacement| replacement.new != self.me)
    }

    /// Whether this server has yet to become a member, or to replace its predecessor. No other may be stopped then.
    pub fn is_joining(&self) -> bool {
        let members = self.replica.committed_configuration();
        members.member(self.me).is_none() || members.replacements.iter().any(|it| it.new == self.me)
    }

    /// The leader, if that is another server.
    pub fn leader(&self) -> Option<NodeId> {
        self.replica.status().leader.filter(|&leader| leader != self.me)
    }
}

/// Executes the effects of the state machine and the replica until neither produces more.
///
/// # Errors
/// That of [`Host::before_apply`].
pub fn run<S: StateMachine, H: Host<S>>(host: &mut H) -> Result<(), H::Error> {
    loop {
        let entropy = host.entropy();
        let (proposals, barriers, effects) = host.parts().1.take_effects();
        host.execute(effects, &proposals);
        let at = host.timestamp();
        let replica = &mut host.parts().0.replica;
        for payload in proposals {
            // A deposed leader drops its proposals, and their requests are retried.
            let _ = replica.propose(at, payload);
        }
        for number in barriers {
            replica.handle(at, Input::Barrier { token: Token(number), deadline: at + BARRIER_TIMEOUT });
        }
        let effects = replica.flush(entropy);
        // Peers and the disk work on the new entries while the committed ones are applied.
        host.send(effects.sends);
        host.persist(effects.persist, effects.log, effects.when_durable);
        let mut has_input = apply(host, effects.apply)?;
        if !effects.replies.is_empty() {
            has_input |= end_barriers(host, effects.replies);
        }
        effects.tasks.into_iter().for_each(|task| host.start(task));
        for notice in &effects.notices {
            has_input |= on_notice(host, notice);
        }
        if !has_input {
            return Ok(());
        }
    }
}

/// Applies the entries that have waited for space, and then these. Returns whether any were applied.
fn apply<S: StateMachine, H: Host<S>>(
    host: &mut H,
    committed: Vec<Arc<Entry<S::Payload>>>,
) -> Result<bool, H::Error> {
    let at = host.timestamp();
    let driver = host.parts().0;
    // A snapshot that is being received may share files with the store, and makes the entries obsolete.
    let must_wait = driver.awaits_space() && (at < driver.retry_at || driver.replica.status().restoring);
    driver.unstored.extend(committed);
    if must_wait {
        return Ok(false);
    }
    let mut has_applied = false;
    while host.parts().0.awaits_space() {
        let unstored = &mut host.parts().0.unstored;
        let count = if S::APPLIES_SINGLY { 1 } else { unstored.len() };
        let entries: Vec<_> = unstored.drain(..count).collect();
        match host.before_apply(&entries) {
            Err(error) if host.lacks_space(&error) => {
                let driver = host.parts().0;
                entries.into_iter().rev().for_each(|entry| driver.unstored.push_front(entry));
                driver.retry_at = at + STORE_RETRY;
                return Ok(has_applied);
            }
            stored => stored?,
        }
        let now = host.now();
        host.parts().1.on_event(now, Event::Committed(entries));
        let at = host.timestamp();
        let (driver, machine) = host.parts();
        driver.report_applied(at, machine);
        has_applied = true;
    }
    if let Some(epoch) = host.parts().0.elected.take() {
        let now = host.now();
        host.parts().1.on_event(now, Event::Elected(epoch));
    }
    Ok(has_applied)
}

/// Returns whether the state machine received an input.
fn end_barriers<S: StateMachine>(host: &mut impl Host<S>, replies: Vec<(Token, Reply)>) -> bool {
    let (now, mut has_input) = (host.now(), false);
    replies.iter().filter(|(token, _)| *token == CHANGE).for_each(|(_, reply)| host.on_change_reply(reply));
    let (driver, machine) = host.parts();
    for (Token(number), reply) in replies.into_iter().filter(|(token, _)| *token != CHANGE) {
        let is_ready = matches!(reply, Reply::Ready);
        if is_ready || !S::RETRIES_BARRIERS {
            machine.on_event(now, Event::Barrier(number, is_ready));
            has_input = true;
        } else {
            driver.failed_barriers.push(number);
        }
    }
    has_input
}

/// Returns whether the state machine or the replica received an input.
pub(crate) fn on_notice<S: StateMachine>(host: &mut impl Host<S>, notice: &Notice) -> bool {
    host.on_notice(notice);
    let event = match *notice {
        // A leader evaluates requests against all that was committed before its epoch.
        Notice::Established { epoch, .. } if host.parts().0.awaits_space() => {
            host.parts().0.elected = Some(epoch);
            return false;
        }
        Notice::Established { epoch, .. } => Event::Elected(epoch),
        Notice::SteppedDown { .. } => {
            host.parts().0.elected = None;
            Event::SteppedDown
        }
        Notice::Reconfigured { .. } | Notice::ConfigurationCommitted { .. } => {
            let replica = &host.parts().0.replica;
            Event::Reconfiguring(replica.configuration().id != replica.committed_configuration().id)
        }
        Notice::Degraded(cause) if should_step_down(host, cause) => {
            host.on_step_down(cause);
            let at = host.timestamp();
            host.parts().0.handle(at, Input::StepDown);
            return true;
        }
        _ => return false,
    };
    let now = host.now();
    host.parts().1.on_event(now, event);
    true
}

/// A degraded leader steps down only if another could do better.
fn should_step_down<S: StateMachine>(host: &mut impl Host<S>, cause: Degraded) -> bool {
    let at = host.timestamp();
    let (driver, machine) = host.parts();
    let is_sole_voter = machine.applied().1.voters.len() == 1;
    let stays_full = driver.full_since.is_some_and(|since| at.since(since) >= FULL_LEADER_GRACE);
    let needs_successor = driver.awaits_space() || (stays_full && !driver.replica.refuses_growth());
    !is_sole_voter && (cause != Degraded::DiskFull || needs_successor)
}
