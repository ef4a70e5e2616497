//! The session tracker: when sessions expire, and which servers own them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;

/// A live session.
#[derive(Debug)]
struct LiveSession {
    timeout_ms: i32,
    /// When it expires unless it is touched; a multiple of the interval.
    deadline_ms: u64,
    password: [u8; 16],
    /// The server that owns it; `None` until one reports it to this leader.
    server: Option<NodeId>,
    /// Whether its close is already in the log.
    closing: bool,
}

/// All live sessions, ordered by deadline.
///
/// Deadlines are rounded up to a common interval, so touching a session seldom changes anything.
#[derive(Debug)]
pub(super) struct Sessions {
    interval_ms: u64,
    /// How long sessions outlive their timeout, since a reply that was sent in time may reach its client
    /// late.
    grace_ms: u64,
    live: HashMap<i64, LiveSession>,
    by_deadline: BTreeMap<u64, BTreeSet<i64>>,
}

impl Sessions {
    pub(super) fn new(interval_ms: u64, grace_ms: u64) -> Self {
        Self { interval_ms: interval_ms.max(1), grace_ms, live: HashMap::new(), by_deadline: BTreeMap::new() }
    }

    /// The deadline of a session that is touched now.
    fn deadline(interval_ms: u64, grace_ms: u64, timeout_ms: i32, now_ms: u64) -> u64 {
        let exact = now_ms + u64::try_from(timeout_ms).unwrap_or(0) + grace_ms;
        (exact / interval_ms + 1) * interval_ms
    }

    /// Adds a new session, or one recovered after a restart.
    pub(super) fn add(
        &mut self,
        id: i64,
        timeout_ms: i32,
        password: [u8; 16],
        server: Option<NodeId>,
        now_ms: u64,
    ) {
        let deadline_ms = Self::deadline(self.interval_ms, self.grace_ms, timeout_ms, now_ms);
        let before =
            self.live.insert(id, LiveSession { timeout_ms, deadline_ms, password, server, closing: false });
        assert!(before.is_none(), "a session is added once");
        self.by_deadline.entry(deadline_ms).or_default().insert(id);
    }

    /// Sets the grace period, and restarts the timeouts of all sessions.
    pub(super) fn set_grace(&mut self, grace_ms: u64, now_ms: u64) {
        self.grace_ms = grace_ms;
        self.by_deadline.clear();
        for (&id, live) in self.live.iter_mut().filter(|(_, live)| !live.closing) {
            live.deadline_ms = Self::deadline(self.interval_ms, grace_ms, live.timeout_ms, now_ms);
            self.by_deadline.entry(live.deadline_ms).or_default().insert(id);
        }
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.live.contains_key(&id)
    }

    /// Whether the session is alive and not closing.
    pub(super) fn is_open(&self, id: i64) -> bool {
        self.live.get(&id).is_some_and(|live| !live.closing)
    }

    /// Whether this server owns the session; `None` if the session is not open.
    pub(super) fn is_owned_by(&self, id: i64, server: NodeId) -> Option<bool> {
        let live = self.live.get(&id).filter(|live| !live.closing)?;
        Some(mutant!(SessionServedAnywhere => true, else live.server.is_none_or(|at| at == server)))
    }

    pub(super) fn password(&self, id: i64) -> Option<[u8; 16]> {
        Some(self.live.get(&id)?.password)
    }

    pub(super) fn timeout_ms(&self, id: i64) -> Option<i32> {
        Some(self.live.get(&id)?.timeout_ms)
    }

    /// Moves a resumed session to this server.
    pub(super) fn attach(&mut self, id: i64, server: NodeId, timeout_ms: i32, now_ms: u64) {
        let live = self.live.get_mut(&id).expect("only live sessions are attached");
        live.timeout_ms = timeout_ms;
        live.server = Some(server);
        self.touch(id, server, now_ms);
    }

    /// Extends a session on behalf of a server. Returns false, and does nothing, if it is not open, or if
    /// another server owns it.
    pub(super) fn touch(&mut self, id: i64, server: NodeId, now_ms: u64) -> bool {
        let Some(live) = self.live.get_mut(&id).filter(|live| !live.closing) else { return false };
        if *live.server.get_or_insert(server) != server {
            return false;
        }
        let deadline_ms = Self::deadline(self.interval_ms, self.grace_ms, live.timeout_ms, now_ms);
        if live.deadline_ms != deadline_ms {
            let before = std::mem::replace(&mut live.deadline_ms, deadline_ms);
            self.unschedule(before, id);
            self.by_deadline.entry(deadline_ms).or_default().insert(id);
        }
        true
    }

    fn unschedule(&mut self, deadline_ms: u64, id: i64) {
        if let Some(ids) = self.by_deadline.get_mut(&deadline_ms) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_deadline.remove(&deadline_ms);
            }
        }
    }

    /// Marks a session as closing, after which it accepts no requests. Returns false if it is not open.
    pub(super) fn close(&mut self, id: i64) -> bool {
        let Some(live) = self.live.get_mut(&id) else { return false };
        if std::mem::replace(&mut live.closing, true) {
            return false;
        }
        let deadline_ms = live.deadline_ms;
        self.unschedule(deadline_ms, id);
        true
    }

    /// Removes a closed session.
    pub(super) fn remove(&mut self, id: i64) {
        if let Some(live) = self.live.remove(&id) {
            self.unschedule(live.deadline_ms, id);
        }
    }

    /// The sessions whose deadline has passed.
    pub(super) fn expired(&self, now_ms: u64) -> Vec<i64> {
        self.by_deadline.range(..=now_ms).flat_map(|(_, ids)| ids.iter().copied()).collect()
    }

    /// Deadlines, in milliseconds from now, with their sessions.
    pub(super) fn schedule(&self, now_ms: u64) -> impl Iterator<Item = (u64, Vec<i64>)> + '_ {
        self.by_deadline
            .iter()
            .map(move |(&at, ids)| (at.saturating_sub(now_ms), ids.iter().copied().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: NodeId = NodeId::new(1);
    const THERE: NodeId = NodeId::new(2);
    const PASSWORD: [u8; 16] = [7; 16];

    #[test]
    fn a_session_expires_only_after_its_timeout() {
        let mut sessions = Sessions::new(100, 0);
        sessions.add(1, 1000, PASSWORD, Some(HERE), 0);
        assert_eq!(sessions.expired(1000), [0; 0], "not before its timeout is over");
        assert!(sessions.touch(1, HERE, 950) && !sessions.touch(1, THERE, 1999));
        assert_eq!(sessions.expired(1900), [0; 0]);
        assert_eq!(sessions.expired(2000), [1], "only the owner can extend a session");
        assert!(sessions.close(1) && !sessions.close(1), "it is closed once");
        assert_eq!(sessions.expired(9000), [0; 0]);
        assert!(sessions.contains(1) && !sessions.is_open(1) && !sessions.touch(1, HERE, 2001));
        sessions.remove(1);
        assert!(!sessions.touch(1, HERE, 2002));
        assert!(!sessions.contains(1) && sessions.by_deadline.is_empty());
    }

    #[test]
    fn sessions_get_a_grace_period_in_an_ensemble() {
        let mut sessions = Sessions::new(100, 0);
        sessions.add(1, 1000, PASSWORD, Some(HERE), 0);
        sessions.add(2, 1000, PASSWORD, Some(HERE), 0);
        assert!(sessions.close(2));
        sessions.set_grace(500, 600);
        assert_eq!(sessions.expired(2100), [0; 0]);
        assert_eq!(sessions.expired(2200), [1], "the other session is closing");
    }

    #[test]
    fn a_session_moves_to_another_server() {
        let mut sessions = Sessions::new(100, 0);
        sessions.add(1, 1000, PASSWORD, Some(HERE), 0);
        sessions.attach(1, THERE, 4000, 500);
        assert_eq!(sessions.is_owned_by(1, HERE), Some(false));
        assert_eq!((sessions.is_owned_by(1, THERE), sessions.password(1)), (Some(true), Some(PASSWORD)));
        assert_eq!(sessions.expired(4500), [0; 0]);
        assert_eq!(sessions.expired(4600), [1]);
    }
}
