//! The leader: orders and evaluates the requests of all servers, and expires sessions.
//!
//! It starts from the tree as of its epoch's opening entry, when nothing is pending.

use std::collections::BTreeMap;
use std::mem;

use quorumkv_protocol::NodeId;
use quorumkv_replica::Formation;

use super::forwarding::{LOCAL_LINK, Refusal, SELF};
use super::reconfig::PendingReconfig;
use super::server_list::Reports;
use super::sessions::Sessions;
use super::{Notice, Now, Settings};
use crate::core::prepare::{Caller, PendingChanges};
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::txn::{Change, LoggedTxn, Origin, Txn};
use crate::wire::{ErrorCode, Id, Write};

/// The maximum number of containers and TTL znodes to delete at once.
const MAX_REAPED_PER_TURN: usize = 1000;

/// As in ZooKeeper, the upper half of a zxid grows with each leader of an ensemble.
const ZXIDS_PER_LEADER: i64 = 1 << 32;

/// The state that a server has only while it leads.
#[derive(Debug)]
pub(super) struct Leader {
    pending: PendingChanges,
    sessions: Sessions,
    /// The last transaction in the log.
    last_zxid: i64,
    /// This leader's zxids are all above this one.
    first_zxid: i64,
    /// The current forwarding link of each server.
    links: BTreeMap<u32, NodeId>,
    reaped_ms: u64,
    /// The transactions to propose, in order.
    log: Vec<LoggedTxn>,
    pub(super) disk_full: bool,
    /// Present until the ensemble has enough voters to serve.
    pub(super) formation: Option<Formation>,
    pub(super) pending_reconfig: Option<PendingReconfig>,
    pub(super) reports: Reports,
    pub(super) begun_ms: u64,
}

/// The leader, with the state that its decisions depend on.
pub(super) struct LeaderContext<'a> {
    pub(super) leader: &'a mut Leader,
    pub(super) state: &'a State,
    pub(super) settings: &'a Settings,
    pub(super) now: Now,
}

/// The parameters of a session that a client creates or resumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SessionParams {
    pub(super) session: i64,
    pub(super) timeout_ms: i32,
    pub(super) password: [u8; 16],
}

/// In an ensemble, sessions outlive their timeout by this much.
fn grace_ms(settings: &Settings) -> u64 {
    u64::from(settings.tick_ms / 2)
}

impl Leader {
    /// Every session starts with its full timeout.
    pub(super) fn new(tree: &Tree, settings: &Settings, now: Now, is_standalone: bool) -> Self {
        let grace_ms = if is_standalone { 0 } else { grace_ms(settings) };
        let mut sessions = Sessions::new(u64::from(settings.tick_ms / 4), grace_ms);
        for (id, session) in tree.sessions() {
            sessions.add(id, session.timeout_ms, session.password, None, now.monotonic_ms);
        }
        let last = tree.last_zxid();
        Self {
            pending: PendingChanges::new(),
            sessions,
            last_zxid: last,
            first_zxid: if is_standalone { last } else { (last / ZXIDS_PER_LEADER + 1) * ZXIDS_PER_LEADER },
            links: BTreeMap::from([(LOCAL_LINK, SELF)]),
            reaped_ms: now.monotonic_ms,
            log: Vec::new(),
            disk_full: false,
            formation: None,
            pending_reconfig: None,
            reports: Reports::default(),
            begun_ms: now.monotonic_ms,
        }
    }

    /// Other servers now serve sessions too, and their replies may reach clients late.
    pub(super) fn joined(&mut self, settings: &Settings, now: Now) {
        self.sessions.set_grace(grace_ms(settings), now.monotonic_ms);
    }

    pub(super) const fn last_zxid(&self) -> i64 {
        self.last_zxid
    }

    pub(super) const fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The zxid of the next transaction.
    pub(super) fn next_zxid(&self) -> i64 {
        self.last_zxid.max(self.first_zxid) + 1
    }

    /// Opens a link for another server, replacing its previous one.
    pub(super) fn open_link(&mut self, link: u32, server: NodeId) {
        self.links.retain(|_, of| *of != server);
        self.links.insert(link, server);
    }

    /// The server behind a link, unless the link was closed.
    pub(super) fn server_of(&self, link: u32) -> Option<NodeId> {
        self.links.get(&link).copied()
    }

    pub(super) fn take_log(&mut self) -> Vec<LoggedTxn> {
        mem::take(&mut self.log)
    }

    /// Extends a session on behalf of a server. Returns false if it is not open, or another server owns it.
    pub(super) fn touch(&mut self, server: NodeId, session: i64, now: Now) -> bool {
        self.sessions.touch(session, server, now.monotonic_ms)
    }

    /// Forgets a session whose close is applied.
    pub(super) fn ended(&mut self, session: i64) {
        self.sessions.remove(session);
    }

    /// Drops the pending changes up to this applied transaction.
    pub(super) fn applied(&mut self, zxid: i64) {
        self.pending.prune(zxid);
    }

    pub(super) const fn refused(&self, code: ErrorCode) -> Refusal {
        Refusal { code, results: Vec::new(), after: self.last_zxid }
    }
}

impl LeaderContext<'_> {
    pub(super) fn propose(&mut self, session: i64, change: Change, origin: Option<Origin>) {
        let leader = &mut *self.leader;
        leader.last_zxid = leader.next_zxid();
        let txn = Txn { zxid: leader.last_zxid, session, time_ms: self.now.wall_ms, change };
        leader.log.push(LoggedTxn { txn, origin });
    }

    /// Evaluates a write. Returns `None` if it was proposed.
    pub(super) fn write(
        &mut self,
        origin: Origin,
        session: i64,
        ids: &[Id],
        write: Write,
    ) -> Option<Refusal> {
        let leader = &mut *self.leader;
        match leader.sessions.is_owned_by(session, leader.server_of(origin.link)?) {
            None => return Some(leader.refused(ErrorCode::SessionExpired)),
            Some(false) => return Some(leader.refused(ErrorCode::SessionMoved)),
            Some(true) => {}
        }
        if let Write::Reconfig(reconfig) = &write {
            return self.reconfigure(origin, session, ids, reconfig);
        }
        let (has_free_space, x509_enabled) = (!leader.disk_full, self.settings.x509_enabled);
        let caller =
            Caller { session, ids, has_free_space, x509_enabled, sasl_enabled: self.settings.sasl_enabled };
        let zxid = leader.next_zxid();
        match leader.pending.prepare(&self.state.tree, write, &caller, zxid, self.now.wall_ms) {
            Ok(change) => {
                self.propose(session, change, Some(origin));
                None
            }
            Err(rejected) => Some(Refusal { results: rejected.results, ..leader.refused(rejected.code) }),
        }
    }

    /// Creates a session, unless its id is taken.
    pub(super) fn create_session(
        &mut self,
        origin: Origin,
        SessionParams { session, timeout_ms, password }: SessionParams,
    ) -> Option<Refusal> {
        let server = self.leader.server_of(origin.link);
        if self.leader.sessions.contains(session) {
            return Some(self.leader.refused(ErrorCode::SessionMoved));
        }
        self.leader.sessions.add(session, timeout_ms, password, server, self.now.monotonic_ms);
        self.propose(session, Change::CreateSession { timeout_ms, password }, Some(origin));
        None
    }

    /// Resumes a session, if it is alive and the password matches.
    ///
    /// An ensemble must log this: the previous server may still hold requests of the client, which must
    /// not be executed after the move. It learns from the log that it no longer owns the session.
    pub(super) fn resume(
        &mut self,
        origin: Origin,
        params: SessionParams,
        is_logged: bool,
    ) -> Option<Refusal> {
        let SessionParams { session, timeout_ms, password } = params;
        let leader = &mut *self.leader;
        let server = leader.server_of(origin.link)?;
        // A client learns of its session only after that is committed, and therefore applied here.
        let is_known = self.state.tree.session(session).is_some() && leader.sessions.is_open(session);
        if !is_known || leader.sessions.password(session) != Some(password) {
            return Some(leader.refused(ErrorCode::SessionExpired));
        }
        leader.sessions.attach(session, server, timeout_ms, self.now.monotonic_ms);
        if is_logged {
            let change = Change::ResumeSession { timeout_ms };
            let txn = Txn { zxid: leader.last_zxid, session, time_ms: self.now.wall_ms, change };
            leader.log.push(LoggedTxn { txn, origin: Some(origin) });
        }
        None
    }

    /// Starts closing a session, unless it is already closing.
    pub(super) fn close_session(&mut self, session: i64, origin: Option<Origin>) -> Option<Refusal> {
        let leader = &mut *self.leader;
        let server = origin.and_then(|origin| leader.server_of(origin.link));
        let is_elsewhere =
            server.is_some_and(|server| leader.sessions.is_owned_by(session, server) == Some(false));
        if is_elsewhere || !leader.sessions.close(session) {
            return Some(leader.refused(ErrorCode::SessionExpired));
        }
        let mut changes = leader.pending.close_session(&self.state.tree, session, leader.next_zxid());
        let end = changes.pop().expect("the last change ends the session");
        for change in changes {
            self.propose(session, change, None);
        }
        self.propose(session, end, origin);
        None
    }

    /// Expires sessions, and periodically reaps znodes.
    pub(super) fn tick(&mut self, notices: &mut Vec<Notice>) {
        for session in self.leader.sessions.expired(self.now.monotonic_ms) {
            let timeout_ms = self.leader.sessions.timeout_ms(session).unwrap_or_default();
            notices.push(Notice::SessionExpired { session, timeout_ms });
            self.close_session(session, None);
        }
        if self.now.monotonic_ms - self.leader.reaped_ms >= self.settings.reap_ms {
            self.leader.reaped_ms = self.now.monotonic_ms;
            self.reap();
        }
    }

    /// Deletes empty containers and expired TTL znodes.
    fn reap(&mut self) {
        for path in self.state.tree.idle(self.now.wall_ms, MAX_REAPED_PER_TURN) {
            let leader = &mut *self.leader;
            let zxid = leader.next_zxid();
            if let Some(change) = leader.pending.reap(&self.state.tree, &path, zxid, self.now.wall_ms) {
                self.propose(0, change, None);
            }
        }
    }
}
