//! Handles a node that starts at another address than its cluster knows (docs/operate/membership.md).
//!
//! The identity of the node is in its data directory, so it stays the same. The node registers its new
//! address in ZooKeeper, where members look that cannot reach it, and asks the leader to change the
//! configuration. Two processes must never have one identity, from a copied directory: the later one exits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use kvd_election::{Coordinator, HostPort, RegistryError};
use kvd_recover::new::NO_ADDRESS;
use quorumkv_protocol::client::Members;
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Member, Refusal};
use quorumkv_protocol::{ClusterId, NodeId, Request, Response};
use tokio::time::{sleep, timeout};

use super::bootstrap::ZOOKEEPER_TIMEOUT;
use super::error::RunError;
use super::rejoin::ask;
use crate::fatal::end;
use crate::shared::{Event, Leadership, Node, change_request};

/// The maximum wait at the start for ZooKeeper, or for another node, to show whether another process has this
/// identity.
const DUPLICATE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between checks whether the other members know this node's address.
const PAUSE: Duration = Duration::from_millis(500);

/// After this many checks without a leader, the node asks whether the members know it at another address.
/// After as many refusals, it reports them.
const MAX_SILENT_CHECKS: u32 = 4;

/// Checks that no other process has this node's identity, and that its advertised address is really its own.
pub(super) async fn check(
    node: &Node,
    configuration: &Configuration,
    cluster: ClusterId,
    coordinator: &Coordinator,
) -> Result<(), RunError> {
    let registered = registered(coordinator, DUPLICATE_CHECK_TIMEOUT).await.unwrap_or_default();
    let configured = configuration.member(node.id).map(|member| &member.address);
    let mut addresses: Vec<&String> = configured.into_iter().chain(registered.get(&node.id)).collect();
    addresses.dedup();
    for address in addresses {
        refuse_duplicate_at(node, cluster, address).await?;
    }
    match configured.filter(|configured| **configured != node.address && !node.settings.runs_as_etcd) {
        Some(known) if is_address_taken(node, cluster).await => {
            Err(RunError::Moved { known: known.clone(), now: node.address.clone() })
        }
        Some(known) => {
            tracing::info!(from = known, to = node.address, "address changed; notifying the other nodes");
            Ok(())
        }
        None => Ok(()),
    }
}

/// Keeps this node's address and those of the other members up to date while the node runs.
pub(super) async fn keep(node: Arc<Node>, cluster: ClusterId, coordinator: Coordinator) {
    let is_listed = |member: &Member| member.address != NO_ADDRESS;
    if node.settings.runs_as_etcd
        && node.topology.configurations().latest.member(node.id).is_none_or(is_listed)
    {
        // As in etcd, only `member update` changes an address in the list of members.
        return find_others(&node, cluster, &coordinator).await;
    }
    tokio::join!(find_others(&node, cluster, &coordinator), update_address(&node, cluster));
}

/// Registers this node's address, and looks up those of the others whenever it hears no leader.
async fn find_others(node: &Node, cluster: ClusterId, coordinator: &Coordinator) {
    let mut is_registered = false;
    loop {
        is_registered &= !node.has_moved();
        if (!is_registered || node.topology.leadership() == Leadership::Unknown)
            && let Ok(registered) = registered(coordinator, ZOOKEEPER_TIMEOUT).await
        {
            is_registered = is_registered || register(node, cluster, coordinator, &registered).await;
            node.topology.address_book.register(&registered);
        }
        sleep(PAUSE).await;
    }
}

/// Requests a configuration change if it has another address for this node. The node learns that from its own
/// log, or from the other members if no leader contacts it. An address that it was given while it runs stays.
async fn update_address(node: &Node, cluster: ClusterId) {
    let (mut leaderless_checks, mut refused, mut logged) = (0, 0, None);
    loop {
        let has_moved = node.has_moved();
        leaderless_checks =
            if node.topology.leadership() == Leadership::Unknown { leaderless_checks + 1 } else { 0 };
        let why = if (has_moved || leaderless_checks >= MAX_SILENT_CHECKS) && !node.topology.awaits_move() {
            relocate(node, cluster).await.err()
        } else {
            None
        };
        refused = if has_moved && why.is_some() { refused + 1 } else { 0 };
        // The first refusals are usual: other members have moved too, and there is no leader yet.
        if refused >= MAX_SILENT_CHECKS && why != logged {
            let why = why.as_deref().unwrap_or_default();
            tracing::warn!("the other nodes do not use this node's address {} yet: {why}", node.address);
            logged = Some(why.to_owned());
        }
        sleep(PAUSE).await;
    }
}

/// Registers this node's address in ZooKeeper, if another one is there or in the configuration. Returns
/// whether that is done.
async fn register(
    node: &Node,
    cluster: ClusterId,
    coordinator: &Coordinator,
    registered: &BTreeMap<NodeId, String>,
) -> bool {
    match registered.get(&node.id) {
        Some(address) if *address == node.address => return true,
        // ZooKeeper may have been unavailable at the first check.
        Some(address) => {
            // If the members know this node here by now, a process at the former address has an older copy.
            if let Err(error) = refuse_duplicate_at(node, cluster, address).await
                && !is_known_here(node, cluster).await
            {
                end(&error.to_string(), error.exit_code());
            }
        }
        None if !node.has_moved() => return true,
        None => {}
    }
    let address: HostPort = node.address.parse().expect("it was one when the node started");
    coordinator.register(node.id.get(), &address, ZOOKEEPER_TIMEOUT).await.is_ok()
}

/// Whether the members know this node at its own address. They commit a move before it reaches this node's
/// log.
async fn is_known_here(node: &Node, cluster: ClusterId) -> bool {
    if node.topology.address_of(node.id).as_ref() == Some(&node.address) {
        return true;
    }
    fetch_members(node, cluster).await.is_ok_and(|(members, _)| {
        members
            .members
            .iter()
            .any(|known| known.member.node == node.id && known.member.address == node.address)
    })
}

/// Asks the leader to change the configuration, if that has another address for this node.
async fn relocate(node: &Node, cluster: ClusterId) -> Result<(), String> {
    // A repeated request is refused, because the address is right by then. So the id need not stay the same.
    let change = |since, force| ChangeRequest {
        force,
        ..change_request(Change::relocate(node.id, node.address.clone()), since)
    };
    if node.topology.leadership() == Leadership::Leading {
        let force = identity_at(node, cluster, &node.address).await.is_some_and(|(id, _)| id == node.id);
        // The owner stops only when the process is about to exit.
        let _ = node.events.send(Event::Change(change(node.freshness.committed(), force))).await;
        return Ok(());
    }
    let (members, via) = fetch_members(node, cluster).await?;
    let known = members.members.iter().find(|known| known.member.node == node.id);
    let Some(known) = known.filter(|known| known.member.address != node.address) else { return Ok(()) };
    if known.live && node.topology.leadership() == Leadership::Unknown {
        return Err(format!("another process with its identity is heard from {}", known.member.address));
    }
    let mut force = false;
    loop {
        let request = change(members.last, force);
        match ask(node, cluster, &via, Request::Change { request, dry_run: false }).await {
            Ok(Response::Written(_)) => return Ok(()),
            // If this node answers at the address, its former owner has moved as well.
            Ok(Response::Refused(Refusal::AddressTaken { .. }))
                if !force
                    && identity_at(node, cluster, &node.address)
                        .await
                        .is_some_and(|(id, _)| id == node.id) =>
            {
                force = true;
            }
            Ok(Response::Refused(Refusal::AlreadyMember(_))) => {
                return Err("the leader's release does not support changes of addresses".to_owned());
            }
            Ok(Response::Refused(refusal)) => return Err(refusal.to_string()),
            Ok(Response::Failed(failure)) => return Err(failure.message),
            Ok(_) => return Err(format!("{via} sent an unexpected answer")),
            Err(error) => return Err(format!("{via}: {error}")),
        }
    }
}

/// The leader's list of the members, and the address of the member that answered first.
async fn fetch_members(node: &Node, cluster: ClusterId) -> Result<(Box<Members>, String), String> {
    let asked = |address: String| {
        Box::pin(async move {
            match ask(node, cluster, &address, Request::Members).await {
                Ok(Response::Members(members)) => Ok((members, address)),
                Ok(Response::Failed(failure)) => Err(format!("{address}: {}", failure.message)),
                Ok(_) => Err(format!("{address} sent an unexpected answer")),
                Err(error) => Err(format!("{address}: {error}")),
            }
        })
    };
    let others = node.topology.address_book.peer_addresses(node.id);
    if others.is_empty() {
        return Err("there is no other member".to_owned());
    }
    select_ok(others.into_iter().map(asked)).await.map(|(members, _)| members)
}

/// Fails if another process with this node's identity answers at `address`.
pub(super) async fn refuse_duplicate_at(
    node: &Node,
    cluster: ClusterId,
    address: &str,
) -> Result<(), RunError> {
    let is_duplicate = address != node.address
        && identity_at(node, cluster, address)
            .await
            // This process itself may be reached there as well, for instance by name instead of number.
            .is_some_and(|(id, its_address)| id == node.id && its_address != node.address);
    if is_duplicate {
        Err(RunError::Duplicate { node: node.id, address: address.to_owned() })
    } else {
        Ok(())
    }
}

/// Whether another node answers at this node's advertised address.
async fn is_address_taken(node: &Node, cluster: ClusterId) -> bool {
    identity_at(node, cluster, &node.address).await.is_some_and(|(id, _)| id != node.id)
}

/// The node that answers at an address, and the address that it advertises.
async fn identity_at(node: &Node, cluster: ClusterId, address: &str) -> Option<(NodeId, String)> {
    match timeout(DUPLICATE_CHECK_TIMEOUT, ask(node, cluster, address, Request::Status)).await {
        Ok(Ok(Response::Status(status))) => Some((status.node, status.address)),
        Ok(_) | Err(_) => None,
    }
}

/// The addresses that nodes have registered in ZooKeeper.
async fn registered(
    coordinator: &Coordinator,
    within: Duration,
) -> Result<BTreeMap<NodeId, String>, RegistryError> {
    let registered = coordinator.members(within).await?;
    Ok(registered.into_iter().map(|(id, address)| (NodeId::new(id), address.to_string())).collect())
}
