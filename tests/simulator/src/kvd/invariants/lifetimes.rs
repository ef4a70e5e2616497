//! A lease lasts at least its TTL from when its client sent a grant or a renewal that was answered, not counting
//! the time in which no leader could be reached. It was due before any request that its leader has yet to read,
//! and before any entry that is yet to be committed. A renewal tells the truth about its end
//! (docs/design/leases.md).

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{EntryId, Epoch, LeaseId, LogIndex, NodeId};
use quorumkv_replica::Timestamp;

use super::attachments::ended_by;
use crate::kvd::node::Process;

/// The most that an outage counts against a lease.
const OUTAGE: Duration = Duration::from_millis(500);

/// A point in a run, by measures that no node knows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// The real time, plus all that clocks have gained on it: no timer runs faster.
    pub(super) elapsed: Duration,
    /// The time for which some leader has had a quorum.
    pub(super) available: Duration,
    pub(super) committed: EntryId,
}

impl Moment {
    /// A renewal that was sent at this moment is answered by a node with this promise. A later leader would not
    /// know of it.
    pub(crate) fn check_leader(&self, promise: Epoch) {
        let established = self.committed.epoch;
        assert!(
            promise >= established,
            "the leader of {promise} renews leases after {established} has begun"
        );
    }
}

/// The lives of all leases, whose ids are not reused.
#[derive(Default)]
pub(crate) struct Lifetimes {
    leases: BTreeMap<LeaseId, Lifetime>,
    /// When each entry that is not committed was first logged.
    logged: BTreeMap<EntryId, Duration>,
    /// Until when the leader of each expiry could answer renewals.
    expiries: BTreeMap<EntryId, Moment>,
    /// The epoch and the configuration of each leader, and until when a quorum has confirmed it.
    leaders: BTreeMap<NodeId, ((Epoch, EntryId), Timestamp)>,
    pub(super) available: Duration,
}

struct Lifetime {
    ttl: Duration,
    requested: Moment,
    granted: Option<LogIndex>,
    ended: Option<LogIndex>,
    /// When the last grant or renewal that was answered was sent.
    promised: Option<Moment>,
    expired: Option<Moment>,
}

impl Lifetimes {
    /// A client sends a grant for the first time.
    pub(crate) fn requested(&mut self, id: LeaseId, ttl_ms: u64, requested: Moment) {
        let ttl = Duration::from_millis(ttl_ms);
        let lease = Lifetime { ttl, requested, granted: None, ended: None, promised: None, expired: None };
        self.leases.insert(id, lease);
    }

    pub(crate) fn grant_answered(&mut self, id: LeaseId) {
        let lease = self.lease(id);
        lease.promise(id, lease.requested);
    }

    pub(crate) fn renewal_answered(&mut self, id: LeaseId, sent: Moment, is_live: bool) {
        let lease = self.lease(id);
        let preceded = |index: Option<LogIndex>| index.is_some_and(|index| index <= sent.committed.index);
        if is_live {
            assert!(lease.granted.is_some(), "lease {id} is renewed before its grant is committed");
            assert!(!preceded(lease.ended), "lease {id} is renewed after its end");
            lease.promise(id, sent);
        } else {
            let is_true = lease.ended.is_some() || !preceded(lease.granted);
            assert!(is_true, "lease {id} is reported as ended, and its end is not committed");
        }
    }

    /// Counts the time for which a quorum has confirmed a node in its last step.
    pub(super) fn observe(&mut self, id: NodeId, process: &Process) {
        let replica = &process.replica;
        let leading =
            replica.lease().map(|until| ((replica.status().promise, replica.configuration().id), until));
        match (self.leaders.get_mut(&id), leading) {
            (None, None) => {}
            (Some((known, confirmed)), Some((term, until))) if *known == term => {
                self.available += until.since(*confirmed).min(OUTAGE);
                *confirmed = until.max(*confirmed);
            }
            // The step in which the role or the voters change hides what was confirmed before the change.
            (known, _) => {
                self.available += if known.is_some() { OUTAGE * 2 } else { Duration::ZERO };
                self.leaders.remove(&id);
                self.leaders.extend(leading.map(|leading| (id, leading)));
            }
        }
    }

    pub(super) fn logged(&mut self, entry: &Entry, now: Moment, process: &Process) {
        self.logged.entry(entry.id).or_insert(now.elapsed);
        if entry.completion().is_none() && ended_by(entry).is_some() {
            let (epoch, status) = (entry.id.epoch, process.replica.status());
            let uncommitted = self.logged.get(&EntryId::new(epoch, status.committed.next())).copied();
            let unread = process.backlog.oldest().filter(|arrived| arrived.committed.epoch == epoch);
            let waiting = uncommitted.into_iter().chain(unread.map(|arrived| arrived.elapsed));
            self.expiries
                .entry(entry.id)
                .or_insert(Moment { elapsed: waiting.fold(now.elapsed, Duration::min), ..now });
        }
    }

    /// Returns whether the entry expires a lease.
    pub(super) fn commit(&mut self, entry: &Entry) -> bool {
        for control in entry.controls() {
            if let Control::PutLease(Lease { id, phase: LeasePhase::Fresh, .. }) = *control {
                self.lease(id).granted.get_or_insert(entry.id.index);
            }
        }
        self.logged.remove(&entry.id);
        let expired = self.expiries.remove(&entry.id);
        let Some(id) = ended_by(entry).filter(|id| self.leases[id].ended.is_none()) else { return false };
        let lease = self.lease(id);
        (lease.ended, lease.expired) = (Some(entry.id.index), expired);
        lease.check(id);
        expired.is_some()
    }

    fn lease(&mut self, id: LeaseId) -> &mut Lifetime {
        self.leases.get_mut(&id).expect("the lease was requested")
    }
}

impl Lifetime {
    fn promise(&mut self, id: LeaseId, sent: Moment) {
        if self.promised.is_none_or(|promised| promised.elapsed < sent.elapsed) {
            self.promised = Some(sent);
        }
        self.check(id);
    }

    fn check(&self, id: LeaseId) {
        let (Some(promised), Some(expired), ttl) = (self.promised, self.expired, self.ttl) else { return };
        let lasted = expired.elapsed.saturating_sub(promised.elapsed);
        assert!(lasted >= ttl, "lease {id} expires after {lasted:?} of {ttl:?}");
        let available = expired.available.saturating_sub(promised.available);
        assert!(
            available >= ttl,
            "lease {id} of {ttl:?} expires, and could be renewed for only {available:?}"
        );
    }
}
