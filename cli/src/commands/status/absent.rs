//! Members that were not given as endpoints. They count for the health of the cluster as well.

use std::time::Duration;

use futures::future::join_all;
use quorumkv_client::{Client, Endpoint, EndpointError, Member};
use tokio::time::timeout;

use super::{EndpointStatus, answers};
use crate::commands::cluster::find_leader;
use crate::commands::member::is_unstarted;
use crate::output::printable;

/// The timeout for such a member, and for the leader's list of members.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// A member that kvctl cannot reach.
pub(crate) struct UnreachableMember {
    pub(super) member: Member,
    /// The error.
    pub(super) error: String,
    /// The leader's view of it, if the leader was reachable.
    pub(super) seen: Option<LeaderView>,
}

/// A member, as the leader sees it.
#[derive(Clone, Copy)]
pub(super) struct LeaderView {
    /// Whether it responds to the leader.
    pub(super) live: bool,
    /// Its role in the cluster.
    pub(super) role: &'static str,
}

impl UnreachableMember {
    /// The problem of this member.
    pub(super) fn problem(&self) -> Option<String> {
        let Member { node, address } = &self.member;
        let name = format!("member {node} at {}", printable(address.as_bytes()));
        match self.seen {
            _ if is_unstarted(address) => Some(format!("{name} was added, but has not started")),
            // The member is unreachable only from this host, for example because its port is mapped.
            Some(LeaderView { live: true, .. }) => None,
            Some(LeaderView { role, .. }) => Some(format!("{name}, a {role}, does not respond")),
            None => Some(format!("{name} does not respond")),
        }
    }
}

/// Queries the members that have not responded yet, at their peer addresses. Adds those that respond to
/// `statuses`.
pub(super) async fn query_other_members(
    client: &Client,
    statuses: &mut Vec<EndpointStatus>,
) -> Vec<UnreachableMember> {
    let is_new = |member: &&Member| {
        let answered = answers(statuses).any(|status| status.node == member.node);
        // An endpoint that answers as another node says nothing about this member.
        let is_reported =
            |node: &EndpointStatus| node.answer.is_err() && node.endpoint.as_str() == member.address;
        !answered && !statuses.iter().any(is_reported)
    };
    let newest = answers(statuses).max_by_key(|status| (status.epoch, status.committed));
    let others: Vec<Member> =
        newest.into_iter().flat_map(|status| &status.members).filter(is_new).cloned().collect();
    let answers = join_all(others.iter().map(|member| query(client, member))).await;
    let mut absent = Vec::new();
    for (member, answer) in others.into_iter().zip(answers) {
        match answer {
            Ok(reached) => statuses.push(reached),
            Err(error) => absent.push(UnreachableMember { member, error, seen: None }),
        }
    }
    if !absent.is_empty() && find_leader(statuses).is_some() {
        see(client, &mut absent).await;
    }
    absent
}

async fn query(client: &Client, member: &Member) -> Result<EndpointStatus, String> {
    if is_unstarted(&member.address) {
        return Err("not started".to_owned());
    }
    let endpoint: Endpoint = member.address.parse().map_err(|error: EndpointError| error.to_string())?;
    match timeout(MEMBER_TIMEOUT, client.status(endpoint.as_str())).await {
        Ok(Ok(status)) if status.node == member.node => Ok(EndpointStatus { endpoint, answer: Ok(status) }),
        // From here, its address may lead to another node.
        Ok(Ok(status)) => Err(format!("{endpoint} is node {}", status.node)),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("{endpoint} did not respond within {MEMBER_TIMEOUT:?}")),
    }
}

/// Queries the leader about these members. Drops those that are no longer members.
async fn see(client: &Client, absent: &mut Vec<UnreachableMember>) {
    let Ok(Ok(account)) = timeout(MEMBER_TIMEOUT, client.members()).await else { return };
    absent.retain_mut(|absent| {
        let known = account.members.iter().find(|known| known.member.node == absent.member.node);
        absent.seen = known.map(|known| {
            let role = match known.votes {
                true if known.member.node == account.leader => "leader",
                true => "voter",
                false => "learner",
            };
            LeaderView { live: known.live, role }
        });
        known.is_some()
    });
}
