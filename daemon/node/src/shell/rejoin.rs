//! A node that is not a member waits to be added. If there is a member with its address, that was this node
//! before it lost its disk. The node then asks to replace that member (docs/design/recovery.md#amnesia).
//! A new pod of a StatefulSet asks to be added.
//! An empty node at the address of an unstarted member claims its id.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvd_data_dir::decode_membership;
use kvd_election::Coordinator;
use quorumkv_links::frames::{self, ConnectionError};
use quorumkv_net::Backoff;
use quorumkv_protocol::client::Members;
use quorumkv_protocol::frame::{CLIENT_FRAME_LIMIT, PEER_FRAME_LIMIT};
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Member, Refusal};
use quorumkv_protocol::{ClusterId, ErrorCode, NodeId, Request, RequestEnvelope, Response, ResponseEnvelope};
use tokio::time::{sleep, timeout};

use super::bootstrap::{ZOOKEEPER_TIMEOUT, retry};
use crate::shared::unstarted::{self, Intent, is_claimable, is_unstarted};
use crate::shared::{Event, NO_MEMBER_LEFT, Node, change_request, quorum_lost};

/// The longest pause between checks of the list of members.
const PAUSE: Duration = Duration::from_secs(1);

/// The first such pause. Nodes that join together wait for each other's changes, which take milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The result of an attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Outcome {
    /// No member has this node's address, so an operator has to add it.
    NotMember,
    /// The node is a pod, and has not seen that its StatefulSet includes it.
    Unlisted,
    /// The node is being restored, to replace that member.
    Replacing(NodeId),
    /// The node has claimed or drawn this id, and has to restart with it.
    Claimed(NodeId),
    /// The node was added, and is being restored.
    Joining,
    /// The members refuse it now, for this reason.
    Refused(String),
    /// No member answered. The reason is that of the last one.
    Unreachable(String),
    /// Nodes without the cluster's data run at the addresses of so many members that no majority is left. The
    /// text says what to do.
    Lost(String),
}

/// Runs until this node is a member permanently. A configuration that is not committed may be lost with the
/// leader that proposed it: the next leader does not know this node then, and never speaks to it.
///
/// A node that has claimed an id sets `claimed`, and stops.
pub(super) async fn run(
    node: Arc<Node>,
    cluster: ClusterId,
    coordinator: Coordinator,
    claimed: Arc<OnceLock<NodeId>>,
) {
    let (mut logged, mut open_claim, mut backoff) = (None, None, Backoff::new(FIRST_PAUSE, PAUSE));
    while !node.topology.configurations().is_settled(node.id) {
        let outcome = attempt(&node, cluster, &coordinator, &mut open_claim).await;
        let is_known = node.topology.configurations().member(node.id).is_some()
            && matches!(outcome, Outcome::Joining | Outcome::Replacing(_));
        if logged.as_ref() != Some(&outcome) && !is_known {
            match &outcome {
                Outcome::NotMember => tracing::warn!(
                    %cluster, "not a member of the cluster: waiting to be added with `kvctl member add {}`", node.address
                ),
                Outcome::Unlisted => {
                    tracing::info!(%cluster, "not a member: waiting for the size of the StatefulSet");
                }
                Outcome::Replacing(old) => {
                    tracing::info!(%old, "restoring, to replace this node's former identity");
                }
                Outcome::Claimed(id) => {
                    tracing::info!(%id, "restarting as the member that was added for this address");
                    claimed.get_or_init(|| *id);
                    return node.stopping.cancel();
                }
                Outcome::Joining => {
                    tracing::info!("added to the cluster; catching up");
                }
                Outcome::Refused(why) => tracing::warn!("cannot join the cluster yet: {why}"),
                Outcome::Unreachable(why) => tracing::warn!("no member answers: {why}"),
                Outcome::Lost(what) => tracing::warn!(%cluster, "{what}"),
            }
        }
        node.health.set_recovery_advice(if let Outcome::Lost(what) = &outcome {
            Some(what.clone())
        } else {
            None
        });
        logged = Some(outcome);
        sleep(backoff.pause()).await;
    }
}

async fn attempt(
    node: &Node,
    cluster: ClusterId,
    coordinator: &Coordinator,
    open_claim: &mut Option<ChangeRequest>,
) -> Outcome {
    let stored = retry(|| coordinator.configuration(ZOOKEEPER_TIMEOUT)).await;
    let known = match stored.map(|stored| decode_membership(&stored)) {
        Some(Ok(membership)) if membership.cluster == cluster => membership.configuration,
        _ => Configuration::UNKNOWN,
    };
    match ask_members(node, cluster, &known).await {
        Ok((members, via)) => match claim(node, &members, &via, open_claim).await {
            Some(outcome) => outcome,
            None => join(node, &members, &via).await,
        },
        Err(last_error) => {
            let (lost, all) = (lost(node, &known).await, known.members().count());
            if lost.len() == all && all > 0 {
                return Outcome::Lost(NO_MEMBER_LEFT.to_owned());
            }
            let left = known.count(|voter| !lost.contains(&voter));
            if left >= known.quorum() || lost.is_empty() {
                return Outcome::Unreachable(last_error);
            }
            Outcome::Lost(quorum_lost(lost.len(), all))
        }
    }
}

/// The members at whose addresses other nodes answer. A member that does not answer may come back.
async fn lost(node: &Node, known: &Configuration) -> Vec<NodeId> {
    let hello = Hello::new(None, Role::Client { name: format!("kvd {}", node.address) });
    let mut lost = Vec::new();
    for member in known.members().filter(|member| !is_unstarted(&member.address)) {
        let answers = if member.address == node.address {
            node.id
        } else {
            match timeout(PAUSE, node.dialer.connect(&member.address, &hello, CLIENT_FRAME_LIMIT)).await {
                Ok(Ok((_, _, welcome))) => welcome.node,
                Ok(Err(_)) | Err(_) => continue,
            }
        };
        if answers != member.node {
            lost.push(member.node);
        }
    }
    lost
}

/// Asks the members one after the other for the list of members, which they have if they reach a leader. Also
/// returns the address of the member that answered. The error is that of the last member.
pub(super) async fn ask_members(
    node: &Node,
    cluster: ClusterId,
    known: &Configuration,
) -> Result<(Box<Members>, String), String> {
    let mut last_error = "ZooKeeper names none".to_owned();
    let is_other = |member: &&Member| member.address != node.address && !is_unstarted(&member.address);
    for Member { address, .. } in known.members().filter(is_other) {
        last_error = match ask(node, cluster, address, Request::Members).await {
            Ok(Response::Members(members)) => return Ok((members, address.clone())),
            Ok(Response::Failed(failure)) => format!("{address}: {}", failure.message),
            Ok(_) => format!("{address} sent an unexpected answer"),
            Err(error) => format!("{address}: {error}"),
        };
    }
    Err(last_error)
}

/// Claims the unstarted member at this node's address; `None` if there is none to claim.
///
/// Only the answer to its own request gives a node the id. The list of members proves nothing, because the claim
/// may be that of a predecessor which has voted and lost its disk. So a request stays `open` until it is decided.
async fn claim(
    node: &Node,
    members: &Members,
    via: &str,
    open: &mut Option<ChangeRequest>,
) -> Option<Outcome> {
    let all = || members.members.iter().map(|known| &known.member);
    if node.has_entries() || all().any(|member| member.node == node.id) {
        return None;
    }
    if open.is_none() {
        let member = all().find(|member| is_claimable(member, &node.address))?;
        *open = Some(change_request(unstarted::claim(member.node, &node.address), members.last));
    }
    let request = open.clone()?;
    let id = request.change.new_member()?.node;
    Some(match ask(node, members.cluster, via, Request::Change { request, dry_run: false }).await {
        Ok(Response::Written(_)) => Outcome::Claimed(id),
        Ok(Response::Refused(refusal)) => {
            open.take_if(|_| !matches!(refusal, Refusal::ChangeInFlight { .. } | Refusal::EpochNotCommitted));
            Outcome::Refused(refusal.to_string())
        }
        Ok(Response::Failed(failure)) => {
            open.take_if(|_| failure.code == ErrorCode::RequestExpired);
            Outcome::Refused(failure.message)
        }
        Ok(_) => Outcome::Refused(format!("{via} sent an unexpected answer")),
        Err(error) => Outcome::Unreachable(format!("{via}: {error}")),
    })
}

/// Asks, over the member at `via`, to replace the member that has this node's address, or to add a pod.
async fn join(node: &Node, members: &Members, via: &str) -> Outcome {
    let is_this = |member: &Member| member.node == node.id;
    let mut here = members.members.iter().filter(|known| known.member.address == node.address);
    let is_member = members.members.iter().any(|member| is_this(&member.member));
    if is_member {
        let all = members.members.iter().map(|member| member.member.clone()).collect();
        // The owner stops only when the process is about to exit.
        let _ = node.events.send(Event::KnownMembers(all)).await;
    }
    let new = Member { node: node.id, address: node.address.clone() };
    let Some(known) = here.find(|known| !is_this(&known.member)) else {
        return match &node.settings.pod {
            _ if is_member => Outcome::Joining,
            None => Outcome::NotMember,
            Some(pod) if pod.replicas().is_some_and(|replicas| pod.name().ordinal() < replicas) => {
                request_change(node, members, via, Change::AddLearner(new), Outcome::Joining).await
            }
            Some(_) => Outcome::Unlisted,
        };
    };
    let old = &known.member;
    if is_member {
        return Outcome::Replacing(old.node);
    }
    if known.live {
        // A node that has lost its disk is soon no longer heard. A node that is heard has moved, and is about
        // to report that.
        return Outcome::Refused(format!("member {} of this address is still heard", old.node));
    }
    // The successor of a learner needs a new id with the same intent, or it would never be promoted.
    let intent = Intent::of(old.node).filter(|&intent| !known.votes && Intent::of(node.id) != Some(intent));
    if let Some(intent) = intent.filter(|_| !node.has_entries()) {
        return Outcome::Claimed(intent.mark(rand::random()));
    }
    let change = Change::Replace { old: old.node, new };
    request_change(node, members, via, change, Outcome::Replacing(old.node)).await
}

/// Asks, over the member at `via`, for a change that makes this node a learner.
async fn request_change(
    node: &Node,
    members: &Members,
    via: &str,
    change: Change,
    accepted: Outcome,
) -> Outcome {
    // A repeated request is refused, because the node is a member by then. So the id need not stay the same.
    let request = change_request(change, members.last);
    match ask(node, members.cluster, via, Request::Change { request, dry_run: false }).await {
        Ok(Response::Written(_) | Response::Refused(Refusal::AlreadyMember(_))) => accepted,
        Ok(Response::Refused(refusal)) => Outcome::Refused(refusal.to_string()),
        Ok(Response::Failed(failure)) => Outcome::Refused(failure.message),
        Ok(_) => Outcome::Refused(format!("{via} sent an unexpected answer")),
        Err(error) => Outcome::Unreachable(format!("{via}: {error}")),
    }
}

pub(super) async fn ask(
    node: &Node,
    cluster: ClusterId,
    address: &str,
    body: Request,
) -> Result<Response, ConnectionError> {
    let hello = Hello::new(Some(cluster), Role::Client { name: format!("kvd {}", node.address) });
    let timeout_ms = u32::try_from(ZOOKEEPER_TIMEOUT.as_millis()).expect("a few seconds");
    let asked = async {
        let (mut reader, mut writer, _) = node.dialer.connect(address, &hello, PEER_FRAME_LIMIT).await?;
        frames::send(&mut writer, &RequestEnvelope { correlation: 1, timeout_ms, body }).await?;
        frames::receive_skipping_keepalives::<ResponseEnvelope>(&mut reader).await.map(|answer| answer.body)
    };
    timeout(ZOOKEEPER_TIMEOUT, asked).await.unwrap_or(Err(ConnectionError::Stalled))
}
