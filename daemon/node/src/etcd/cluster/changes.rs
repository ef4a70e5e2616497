//! Changes of the members and of the leader, with etcd's errors.

use std::time::{Duration, Instant};

use quorumkv_etcd::status::{Code, Status};
use quorumkv_etcd::store::MemberChange;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::membership::{
    Change, Configuration, MAX_ADDRESS_LENGTH, MAX_MEMBERS, Member, Refusal,
};
use quorumkv_protocol::{Certainty, NodeId, Response};
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use super::{NodeCluster, is_listed_as_learner};
use crate::etcd::leader_client::Retries;
use crate::shared::unstarted::{Intent, PeerUrls, is_claimable, overlap};
use crate::shared::{Event, LeaderOperation, Leadership, UrlUpdate, change_request};
use crate::url::texts;

/// How often a successor is nominated. It may not have caught up or enrolled at first.
const NOMINATION_INTERVAL: Duration = Duration::from_millis(250);

/// How long a member has to be connected before the strict check counts on it: etcd's `HealthInterval`.
const STEADY_CONNECTION: Duration = Duration::from_secs(5);

impl NodeCluster {
    pub(super) async fn change_members(
        &self,
        change: MemberChange,
        actor: Actor,
        deadline: Instant,
    ) -> Result<u64, Status> {
        let (id, change) = translate(change)?;
        // Unlike a read, a change is not repeated at another node, so it waits through a slow election.
        let mut retries = Retries::until(deadline);
        while let Err(status) = self.store.quorum().catch_up(deadline).await {
            if status != Status::NO_LEADER || !retries.pause().await {
                return Err(status);
            }
        }
        self.check(&change)?;
        let (node, topology) = (&self.node, &self.node.topology);
        let update = self.url_update(&change);
        if let Some((urls, before)) = &update
            && let Some(member) = topology.configurations().latest.member(id)
            && !urls.contains(&member.address)
        {
            // The members must know the scheme of the new address before they dial it.
            self.update_urls(id, vec![urls.urls(), before.clone()]).await;
        }
        // A node that has learned of its removal no longer listens to the leader.
        let has_left = async {
            node.stopping.cancelled().await;
            change == Change::Remove(node.id) && !topology.configurations().is_settled(node.id)
        };
        tokio::select! {
            biased;
            true = has_left => return Ok(id.get()),
            committed = self.commit(&change, &actor, deadline) => committed?,
        }
        // The response lists this node's members. The change is committed even if they do not show it in time.
        if change != Change::Remove(node.id) {
            let _ = self.store.quorum().catch_up(deadline).await;
        }
        if let Some((urls, _)) = update {
            self.update_urls(id, vec![urls.urls()]).await;
        }
        Ok(id.get())
    }

    /// The new and the present URLs, if this is the update of a started member under etcd's command line.
    fn url_update(&self, change: &Change) -> Option<(PeerUrls, Vec<String>)> {
        let Change::Replace { old, new } = change else { return None };
        Some((PeerUrls::parse(&new.address)?, texts(self.node.topology.peer_urls.borrow().get(old)?)))
    }

    async fn update_urls(&self, node: NodeId, lists: Vec<Vec<String>>) {
        let (done, spread) = oneshot::channel();
        if let Some(updates) = self.node.topology.url_updates.get()
            && updates.send(UrlUpdate { node, lists, done }).await.is_ok()
        {
            // It fails only if the node stops.
            let _ = spread.await;
        }
    }

    /// Whether another member is listed at one of these URLs. The log knows only one address of each.
    fn has_url_of_another(&self, member: &Member) -> bool {
        let listed = self.node.topology.peer_urls.borrow();
        let mut taken = listed.iter().filter(|(node, _)| **node != member.node).flat_map(|(_, urls)| urls);
        taken.any(|url| is_claimable(member, &url.address.to_string()))
    }

    /// Applies the rules that only etcd has. Safety does not depend on them, so the leader need not.
    fn check(&self, change: &Change) -> Result<(), Status> {
        let latest = &self.node.topology.configurations().latest;
        let awaits_promotion = |member: &&Member| self.is_etcd_learner(latest, member.node);
        match change {
            Change::AddLearner(new) | Change::Replace { new, .. } if self.has_url_of_another(new) => {
                Err(Status::PEER_URLS_EXIST)
            }
            // Installers repeat an addition, and take this error for success.
            Change::AddLearner(new) if latest.members().any(|member| overlap(member, new)) => {
                Err(Status::PEER_URLS_EXIST)
            }
            Change::AddLearner(new)
                if Intent::of(new.node) == Some(Intent::Learner)
                    && latest.learners.iter().filter(awaits_promotion).count() >= self.max_learners =>
            {
                Err(Status::TOO_MANY_LEARNERS)
            }
            Change::Promote(id) if latest.member(*id).is_some() && !is_listed_as_learner(latest, *id) => {
                Err(Status::NOT_A_LEARNER)
            }
            Change::Remove(id) if self.settings.is_strict => {
                let connected_for = |node: NodeId| match node == self.node.id {
                    true => Some(Duration::MAX),
                    false => self.node.routes.connected_for(node),
                };
                check_removal(latest, *id, connected_for)
            }
            _ => Ok(()),
        }
    }

    /// Repeats one request until it is decided.
    async fn commit(&self, change: &Change, actor: &Actor, deadline: Instant) -> Result<(), Status> {
        let request = change_request(change.clone(), self.node.freshness.committed());
        let (mut retries, mut is_uncertain) = (Retries::until(deadline), false);
        loop {
            let operation = LeaderOperation::Change { request: request.clone(), dry_run: false };
            let (status, is_retriable) =
                match self.store.leader().send(operation, actor.clone(), deadline).await {
                    Ok(Response::Written(_)) => return Ok(()),
                    Ok(Response::Refused(refusal)) => match refusal {
                        Refusal::ChangeInFlight { .. } | Refusal::EpochNotCommitted => {
                            (Status::TIMED_OUT, true)
                        }
                        // The member has this address already.
                        Refusal::AlreadyMember(_) if matches!(change, Change::Replace { .. }) => {
                            return Ok(());
                        }
                        refusal => return Err(status_of(&refusal)),
                    },
                    Ok(_) => return Err(Status::OUTCOME_UNKNOWN),
                    Err(failure) => {
                        is_uncertain |= failure.code.certainty() == Certainty::Unknown;
                        let is_retriable = failure.code.is_transient();
                        (failure.into(), is_retriable)
                    }
                };
            if !is_retriable || !retries.pause().await {
                return Err(if is_uncertain { Status::OUTCOME_UNKNOWN } else { status });
            }
        }
    }

    pub(super) async fn transfer_leadership(&self, target: NodeId, deadline: Instant) -> Result<(), Status> {
        let (node, mut leadership) = (&self.node, self.node.topology.watch_leadership());
        if node.topology.leadership() != Leadership::Leading {
            return Err(Status::NOT_LEADER);
        }
        if !node.topology.configurations().latest.is_voter(target) {
            return Err(Status::BAD_TRANSFEREE);
        }
        if target == node.id {
            return Ok(());
        }
        tracing::info!(%target, "transferring leadership");
        let has_moved =
            |now: &Leadership| matches!(now, Leadership::Following { epoch, .. } if epoch.node() == target);
        let transfer = async {
            loop {
                node.events.send(Event::Nominate(target)).await.map_err(|_| Status::STOPPED)?;
                if timeout(NOMINATION_INTERVAL, leadership.wait_for(has_moved)).await.is_ok() {
                    break;
                }
            }
            // A node follows its successor before that has established its epoch.
            let mut retries = Retries::until(deadline);
            while node.state().applied().epoch.node() != target {
                if !retries.pause().await {
                    return Err(Status::TRANSFER_TIMED_OUT);
                }
            }
            Ok(())
        };
        timeout_at(deadline.into(), transfer).await.unwrap_or(Err(Status::TRANSFER_TIMED_OUT))
    }
}

/// Refuses to give up a voter that is up, if the quorum would then depend on a member that has only just come back.
///
/// An addition needs no such check, since a new member votes only when it has caught up.
fn check_removal(
    configuration: &Configuration,
    removed: NodeId,
    connected_for: impl Fn(NodeId) -> Option<Duration>,
) -> Result<(), Status> {
    if !configuration.is_voter(removed) || connected_for(removed).is_none() {
        return Ok(());
    }
    let others = configuration.voters.iter().map(|voter| voter.node).filter(|&node| node != removed);
    let steady = others.clone().filter(|&node| connected_for(node) >= Some(STEADY_CONNECTION)).count();
    // The leader refuses the removal of the last voter, with another error.
    if configuration.voters.len() == 1 || steady > others.count() / 2 {
        Ok(())
    } else {
        Err(Status::UNHEALTHY)
    }
}

/// The native change, and the member that it is about.
fn translate(change: MemberChange) -> Result<(NodeId, Change), Status> {
    let add = |intent: Intent, address| {
        let node = intent.mark(rand::random());
        (node, Change::AddLearner(Member { node, address }))
    };
    Ok(match change {
        MemberChange::AddVoter(urls) => add(Intent::Voter, address_of(&urls)?),
        MemberChange::AddLearner(urls) => add(Intent::Learner, address_of(&urls)?),
        MemberChange::Promote(id) => (NodeId::new(id), Change::Promote(NodeId::new(id))),
        MemberChange::Update(id, urls) => {
            (NodeId::new(id), Change::relocate(NodeId::new(id), address_of(&urls)?))
        }
        MemberChange::Remove(id) => (NodeId::new(id), Change::Remove(NodeId::new(id))),
    })
}

fn address_of(urls: &[String]) -> Result<String, Status> {
    let text = urls.join(",");
    if text.len() > MAX_ADDRESS_LENGTH {
        let message =
            format!("kvd: the peer URLs of a member have at most {MAX_ADDRESS_LENGTH} bytes together");
        return Err(Status::new(Code::InvalidArgument, message));
    }
    PeerUrls::parse(&text).map(|urls| urls.to_string()).ok_or(Status::INVALID_PEER_URLS)
}

fn status_of(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::ChangeInFlight { .. } | Refusal::EpochNotCommitted => Status::TIMED_OUT,
        Refusal::UnknownNode(_) => Status::MEMBER_NOT_FOUND,
        Refusal::AlreadyMember(_) => Status::NOT_A_LEARNER,
        Refusal::LastVoter(_) => Status::NOT_ENOUGH_STARTED,
        Refusal::TooFewLive { .. } => Status::UNHEALTHY,
        Refusal::NotCaughtUp { .. } => Status::LEARNER_NOT_READY,
        Refusal::AddressTaken { .. } => Status::PEER_URLS_EXIST,
        Refusal::Unsound => Status::new(
            Code::FailedPrecondition,
            format!("kvd: the cluster has {MAX_MEMBERS} members already, or its leader needs an upgrade"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_is_up_is_removed_only_beside_a_steady_quorum() {
        let is_removed = |seconds: &[Option<u64>]| {
            let (nodes, connections) =
                ((1..).map(NodeId::new), seconds.iter().map(|it| it.map(Duration::from_secs)));
            let voters =
                nodes.clone().take(seconds.len()).map(|node| Member { node, address: node.to_string() });
            let connected_for =
                |node: NodeId| nodes.clone().zip(connections.clone()).find(|it| it.0 == node)?.1;
            check_removal(&Configuration::first(voters.collect()), NodeId::new(1), connected_for).is_ok()
        };
        assert!(is_removed(&[Some(0), Some(5), Some(9)]) && !is_removed(&[Some(9), Some(4), Some(9)]));
        assert!(is_removed(&[None, Some(0), Some(0)]) && !is_removed(&[Some(9), None, Some(9)]));
        assert!(is_removed(&[Some(9), Some(0), Some(9), Some(9)]) && is_removed(&[Some(0)]));
    }
}
