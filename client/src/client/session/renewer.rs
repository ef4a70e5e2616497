//! Renews the leases of all sessions of a client, in batches.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Mutex;
use std::time::Duration;

use quorumkv_protocol::LeaseId;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::client::Client;
use crate::client::leases::MAX_RENEWALS;
use crate::client::session::LeaseLost;
use crate::pool::lock;

/// The pause after a renewal that failed.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The maximum timeout of a renewal. The TTL counts from its first attempt, so a new renewal is worth more than an
/// old one.
const MAX_TIMEOUT: Duration = Duration::from_secs(3);

/// Identifies a session within its client. Several sessions may have the same lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct SessionId(u64);

/// What is known about a session's lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Validity {
    Until(Instant),
    Ended,
}

impl Validity {
    /// Call this while the channel is borrowed. No renewal then revives a session that was seen as lost.
    pub(crate) fn check(self) -> Result<Instant, LeaseLost> {
        match self {
            Self::Until(deadline) if Instant::now() < deadline => Ok(deadline),
            Self::Until(_) => Err(LeaseLost::Unconfirmed),
            Self::Ended => Err(LeaseLost::Ended),
        }
    }
}

/// The sessions of a client. Its task runs only while there are any, because the task keeps the client alive.
#[derive(Debug, Default)]
pub(crate) struct Renewer {
    schedule: Mutex<Schedule>,
    changed: Notify,
}

impl Renewer {
    /// Adds a session whose lease was granted or renewed by a request that was first sent at `sent`.
    pub(crate) fn add(
        &self,
        client: &Client,
        lease: LeaseId,
        ttl: Duration,
        sent: Instant,
    ) -> (SessionId, watch::Receiver<Validity>) {
        let mut schedule = lock(&self.schedule);
        let added = schedule.add(lease, ttl, sent);
        if !std::mem::replace(&mut schedule.has_task, true) {
            let context = &client.shared.context;
            context.tasks.spawn(context.closing.clone().run_until_cancelled_owned(run(client.clone())));
        }
        self.changed.notify_one();
        added
    }

    /// Ends a session, if it is not lost yet.
    pub(crate) fn remove(&self, id: SessionId) {
        lock(&self.schedule).remove(id);
        self.changed.notify_one();
    }
}

async fn run(client: Client) {
    let renewer = &client.renewer;
    // Each session is in at most one of these. A slow request does not delay the others.
    let mut requests = JoinSet::new();
    loop {
        let next = {
            let mut schedule = lock(&renewer.schedule);
            while let Some(batch) = schedule.take_due(Instant::now()) {
                requests.spawn(renew(client.clone(), batch));
            }
            if schedule.sessions.is_empty() {
                schedule.has_task = false;
                return;
            }
            schedule.queue.first().map(|(due, _)| *due)
        };
        tokio::select! {
            () = renewer.changed.notified() => {}
            Some(_) = requests.join_next() => {}
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}

async fn renew(client: Client, batch: Batch) {
    let sent = Instant::now();
    let timeout = batch.deadline.saturating_duration_since(sent).clamp(RETRY_DELAY, MAX_TIMEOUT);
    let result = client.with_timeout(timeout).renew(&batch.leases).await;
    let mut schedule = lock(&client.renewer.schedule);
    match result {
        Ok(renewed) => schedule.confirm(&batch, &renewed.iter().map(|status| status.id).collect(), sent),
        Err(error) => {
            debug!(%error, leases = batch.leases.len(), "lease renewal failed");
            let retry = Instant::now() + RETRY_DELAY;
            batch.sessions.iter().for_each(|id| schedule.enqueue(*id, retry));
        }
    }
}

/// The sessions that one request renews.
struct Batch {
    sessions: Vec<SessionId>,
    leases: Vec<LeaseId>,
    /// When the first of them is lost.
    deadline: Instant,
}

#[derive(Debug, Default)]
struct Schedule {
    sessions: HashMap<SessionId, Entry>,
    /// The sessions without a renewal in flight, by the time of the next one.
    queue: BTreeSet<(Instant, SessionId)>,
    last_id: SessionId,
    has_task: bool,
}

#[derive(Debug)]
struct Entry {
    lease: LeaseId,
    ttl: Duration,
    due: Instant,
    validity: watch::Sender<Validity>,
}

impl Schedule {
    fn add(
        &mut self,
        lease: LeaseId,
        ttl: Duration,
        sent: Instant,
    ) -> (SessionId, watch::Receiver<Validity>) {
        self.last_id.0 += 1;
        let (validity, receiver) = watch::channel(Validity::Until(sent + ttl));
        self.sessions.insert(self.last_id, Entry { lease, ttl, due: sent, validity });
        self.enqueue(self.last_id, sent + ttl / 3);
        (self.last_id, receiver)
    }

    fn enqueue(&mut self, id: SessionId, due: Instant) {
        if let Some(entry) = self.sessions.get_mut(&id) {
            entry.due = due;
            self.queue.insert((due, id));
        }
    }

    fn remove(&mut self, id: SessionId) {
        if let Some(entry) = self.sessions.remove(&id) {
            self.queue.remove(&(entry.due, id));
            entry.set(Validity::Ended);
        }
    }

    /// The sessions that are due, and those that soon will be. From then on, they are due together.
    fn take_due(&mut self, now: Instant) -> Option<Batch> {
        let mut batch = Batch { sessions: Vec::new(), leases: Vec::new(), deadline: now + MAX_TIMEOUT };
        while let Some(&(due, id)) = self.queue.first().filter(|_| batch.leases.len() < MAX_RENEWALS) {
            let entry = &self.sessions[&id];
            let advance = if batch.leases.is_empty() { Duration::ZERO } else { entry.ttl / 6 };
            if due > now + advance {
                break;
            }
            self.queue.pop_first();
            let validity = entry.validity.borrow().check();
            if let Ok(deadline) = validity {
                batch.sessions.push(id);
                batch.leases.push(entry.lease);
                batch.deadline = batch.deadline.min(deadline);
            } else {
                self.remove(id);
            }
        }
        (!batch.leases.is_empty()).then_some(batch)
    }

    /// Records the answer to a renewal that was first sent at `sent`.
    fn confirm(&mut self, batch: &Batch, renewed: &HashSet<LeaseId>, sent: Instant) {
        for &id in &batch.sessions {
            match self.sessions.get(&id) {
                Some(entry) if renewed.contains(&entry.lease) => {
                    entry.set(Validity::Until(sent + entry.ttl));
                    self.enqueue(id, sent + entry.ttl / 3);
                }
                Some(_) | None => self.remove(id),
            }
        }
    }
}

impl Entry {
    /// Updates the validity, unless the session is already lost.
    fn set(&self, new: Validity) {
        self.validity.send_if_modified(|validity| {
            let is_alive = validity.check().is_ok();
            if is_alive {
                *validity = new;
            }
            is_alive
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(600);

    #[test]
    fn sessions_that_are_nearly_due_join_a_batch() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        for (lease, delay) in [(1, 0), (2, 100), (3, 101)] {
            schedule.add(LeaseId::new(lease), TTL, start + Duration::from_secs(delay));
        }
        assert!(schedule.take_due(start + TTL / 4).is_none());
        assert_eq!(schedule.take_due(start + TTL / 3).unwrap().leases, [1, 2].map(LeaseId::new));
        assert!(schedule.take_due(start + TTL / 3).is_none());
    }

    #[test]
    fn a_renewal_counts_from_its_first_attempt_and_a_missing_lease_has_ended() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let [kept, ended] = [1, 2].map(|lease| schedule.add(LeaseId::new(lease), TTL, start).1);
        let sent = start + TTL / 3;
        let batch = schedule.take_due(sent).unwrap();
        schedule.confirm(&batch, &HashSet::from([LeaseId::new(1)]), sent);
        assert_eq!(kept.borrow().check(), Ok(sent + TTL));
        assert_eq!(ended.borrow().check(), Err(LeaseLost::Ended));
        assert_eq!(schedule.queue.len(), 1);
    }

    #[test]
    fn a_late_answer_does_not_revive_a_lost_session() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        let (id, validity) = schedule.add(LeaseId::new(1), Duration::ZERO, start);
        schedule.sessions[&id].set(Validity::Until(start + TTL));
        assert_eq!(validity.borrow().check(), Err(LeaseLost::Unconfirmed));
        assert!(schedule.take_due(start + TTL).is_none());
        assert!(schedule.sessions.is_empty());
    }
}
