//! Membership changes that clients request with `reconfig`.
//!
//! The leader first changes the members of the replicated log ([`Roster`]), and then logs the new list as the
//! data of `/zookeeper/config`, which triggers the reply. If the leader changes before that, its successor
//! reverts to the old list, unless the client's server resubmits the request.

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Body;
use quorumkv_protocol::membership::Change as Step;

use super::forwarding::{LOCAL_LINK, LeaderReply, Refusal};
use super::leader::LeaderContext;
use super::server_list::{self, CONFIG_VERSION, List};
use super::{Keeper, Notice};
use crate::core::acl::permits;
use crate::core::ensemble::{Roster, Servers};
use crate::core::txn::{Change, Origin};
use crate::wire::path::CONFIG;
use crate::wire::{ErrorCode, Id, Reconfig, permission};

/// The timeout for discovering a server, or for the next membership change, in milliseconds.
const JOIN_MS: u64 = 10_000;

/// The timeout for a new server to catch up, in milliseconds.
const CATCH_UP_MS: u64 = 600_000;

/// A reconfiguration in progress.
#[derive(Debug)]
pub(super) struct PendingReconfig {
    origin: Origin,
    session: i64,
    servers: Servers,
    /// When it began, or the members last changed.
    progress_ms: u64,
    /// The transaction that stores the new list and answers the client, once it is proposed.
    logged: Option<i64>,
    /// The transaction that stores the same list before the leader removes itself. Otherwise the next leader
    /// would learn of the list only from the client's server, which may be leaving too.
    stored_early: Option<i64>,
}

impl LeaderContext<'_> {
    /// Starts a reconfiguration. `None`: the reply follows when it completes or is aborted.
    pub(super) fn reconfigure(
        &mut self,
        origin: Origin,
        session: i64,
        ids: &[Id],
        reconfig: &Reconfig,
    ) -> Option<Refusal> {
        match self.requested_servers(ids, reconfig) {
            Ok(servers) => {
                let progress_ms = self.now.monotonic_ms;
                self.leader.pending_reconfig = Some(PendingReconfig {
                    origin,
                    session,
                    servers,
                    progress_ms,
                    logged: None,
                    stored_early: None,
                });
                None
            }
            Err(code) => Some(self.leader.refused(code)),
        }
    }

    /// The requested server list. The checks are in ZooKeeper's order.
    fn requested_servers(&self, ids: &[Id], reconfig: &Reconfig) -> Result<Servers, ErrorCode> {
        if !self.settings.reconfig_enabled {
            return Err(ErrorCode::ReconfigDisabled);
        }
        let current = self.leader.reports.current(self.state, self.settings);
        let List { mut servers, version, is_stored } = current.ok_or(ErrorCode::Unimplemented)?;
        if !is_stored {
            // The change applies to the servers that the client sees, which this server's list may lack.
            let members = server_list::members(&servers, self.state, self.settings).0;
            for (slot, member) in members.into_iter().filter(|(slot, _)| *slot != 0) {
                servers.0.entry(slot).or_insert(member);
            }
        }
        if self.leader.pending_reconfig.is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }
        // The previous leader may have completed it already.
        let is_done =
            || reconfig.version < version && servers.changed(reconfig).is_ok_and(|next| next == servers);
        if reconfig.version != -1 && reconfig.version != version && !is_done() {
            return Err(ErrorCode::BadVersion);
        }
        let next = servers.changed(reconfig).map_err(|_| ErrorCode::BadArguments)?;
        if !Roster::new(&next, true).voting_observers(&self.state.members).is_empty() {
            return Err(ErrorCode::BadArguments);
        }
        let node = self.state.tree.get(CONFIG).ok_or(ErrorCode::NoNode)?;
        if !permits(node.acl(), permission::WRITE, ids) {
            return Err(ErrorCode::NoAuth);
        }
        Ok(next)
    }
}

impl Keeper {
    /// The target membership, if this server leads.
    #[must_use]
    pub fn target_members(&self) -> Option<Roster> {
        let (leader, now_ms) = (self.leader.as_ref()?, self.now.monotonic_ms);
        if let Some(pending_reconfig) = &leader.pending_reconfig {
            return Some(Roster::new(&pending_reconfig.servers, true));
        }
        let List { servers, is_stored, .. } = leader.reports.current(&self.state, &self.settings)?;
        // A reconfiguration of the previous leader may be resubmitted here, so the servers that it added are
        // not removed at once.
        let is_settled = now_ms.saturating_sub(leader.begun_ms) >= JOIN_MS
            || !(is_stored || self.settings.reconfig_enabled);
        let is_agreed =
            is_stored || leader.reports.confirm(&servers, &self.state, self.settings.server, now_ms);
        Some(Roster::new(&servers, is_agreed && is_settled))
    }

    /// The membership changes that this leader can propose now. It removes itself last, and only after the
    /// list without it is applied.
    #[must_use]
    pub fn steps(&self) -> Vec<Step> {
        let Some(target) = self.target_members() else { return Vec::new() };
        let pending_reconfig = self.leader.as_ref().and_then(|leader| leader.pending_reconfig.as_ref());
        let applied = self.state.tree.last_zxid();
        let may_leave = pending_reconfig.is_none_or(|it| it.stored_early.is_some_and(|zxid| zxid <= applied));
        let mut steps = target.steps(&self.state.members, self.settings.node);
        steps.retain(|step| may_leave || *step != Step::Remove(self.settings.node));
        steps
    }

    /// Handles an applied membership change.
    pub(super) fn members_changed(&mut self) {
        let now = self.now;
        if let Some(pending_reconfig) =
            self.leader.as_mut().and_then(|leader| leader.pending_reconfig.as_mut())
        {
            pending_reconfig.progress_ms = now.monotonic_ms;
        }
        self.advance_reconfig();
    }

    /// Records whether the log has an uncommitted membership change.
    pub(super) fn set_membership_changing(&mut self, is_membership_changing: bool) {
        self.is_membership_changing = is_membership_changing;
        self.advance_reconfig();
    }

    /// Completes a reconfiguration that has reached its target, or aborts one that has timed out.
    pub(super) fn advance_reconfig(&mut self) {
        let (members, applied) = (&self.state.members, self.state.tree.last_zxid());
        let Some(leader) = self.leader.as_mut().filter(|leader| leader.pending_reconfig.is_some()) else {
            return;
        };
        leader.pending_reconfig.take_if(|it| it.logged.is_some_and(|zxid| zxid <= applied));
        let zxid = leader.next_zxid();
        let refused = leader.refused(ErrorCode::NewConfigNoQuorum);
        let Some(pending) = leader.pending_reconfig.as_mut().filter(|it| it.logged.is_none()) else { return };
        let (origin, session) = (pending.origin, pending.session);
        let target = Roster::new(&pending.servers, true);
        // A change that is already logged may bring back an unwanted server, even from the backlog.
        let is_applied = mutant!(UnappliedMembersIgnored => true,
            else !self.committed.iter().any(|entry| matches!(*entry.body, Body::Configure(_))));
        let is_settled = !self.is_membership_changing && is_applied;
        if mutant!(ReconfigAnsweredEarly => true, else is_settled && target.is_reached(members)) {
            // The next reconfiguration is compared with this list, so it has to wait until that is applied.
            pending.logged = Some(zxid);
            let data = Some(format!("{}version={zxid:x}", pending.servers).into());
            let change = Change::SetData { path: CONFIG.into(), data, version: CONFIG_VERSION };
            if let Some(mut leader_context) = self.leader_context() {
                leader_context.propose(session, change, Some(origin));
            }
            return;
        }
        if is_settled
            && pending.stored_early.is_none()
            && target.is_reached_except(members, Some(self.settings.node))
        {
            pending.stored_early = Some(zxid);
            let data = Some(format!("{}version={zxid:x}", pending.servers).into());
            let change = Change::SetData { path: CONFIG.into(), data, version: CONFIG_VERSION };
            if let Some(mut leader_context) = self.leader_context() {
                leader_context.propose(0, change, None);
            }
            return;
        }
        let limit_ms = if target.is_catching_up(members) { CATCH_UP_MS } else { JOIN_MS };
        if self.now.monotonic_ms.saturating_sub(pending.progress_ms) < limit_ms {
            return;
        }
        let missing = target.missing(members).into_iter().map(|slot| pending.servers.id_of(slot)).collect();
        leader.pending_reconfig = None;
        self.notices.push(Notice::ReconfigAborted { missing });
        if origin.link == LOCAL_LINK {
            self.on_refused(origin.ticket, refused);
        } else {
            self.leader_replies.push((origin.link, LeaderReply::Refused { ticket: origin.ticket, refused }));
        }
    }
}
