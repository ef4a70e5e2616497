//! The status of a node, as it reports it.

use std::time::Duration;

use quorumkv_protocol::client::{DamageFound, DamagedPart, GaveUp, NodeRole, NodeStatus};
use quorumkv_protocol::{Epoch, LogIndex, Version};
use quorumkv_replica::{Membership, Status, Timestamp};

use super::unstarted::awaits_founders;
use super::{Node, Service};

/// A leader that was not heard for this long does not count.
const LEADER_SILENCE: Duration = Duration::from_secs(2);

/// How the remarks of a stopping node begin.
pub const STOPPING: &str = "this node is stopping";

/// The message of the node that has founded a cluster with etcd's data.
pub(crate) const AWAITS_FOUNDERS: &str = "serving once a majority of etcd's members has received the converted data. If they have founded \
     a cluster without this node, start it with an empty data directory";

/// The message of a node that was started where all members of a cluster have lost their directories.
pub(crate) const NO_MEMBER_LEFT: &str = "none of this cluster's members is left: nodes without its data run at all of their addresses. If a data \
     directory of a member is left, stop the node at its address and start it with that directory, or make a new cluster of what is left with \
     `kvctl recover`. To begin without the data, start all nodes with empty directories and, unless they have --peers, another root in --zookeeper (HOST:PORT/NEW-ROOT)";

/// The message of such a node where so many members have lost their directories that the others are no
/// majority.
pub(crate) fn quorum_lost(lost: usize, members: usize) -> String {
    format!(
        "{lost} of this cluster's {members} members have lost their data, and the others are no majority: nodes without the data run at their \
         addresses. If a data directory of one of them is left, stop the node at its address and start it with that directory, or make a new \
         cluster of what is left with `kvctl recover`"
    )
}

impl Node {
    /// Why this node is unready or degraded. Empty if it is healthy.
    pub(crate) fn remarks(&self) -> String {
        let problem = Some(self.problem()).filter(|problem| !problem.is_empty());
        let remarks = [problem, self.health.disk_remark(), self.release_remark()];
        remarks.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// The most severe problem of this node, apart from disk space. Empty if there is none.
    fn problem(&self) -> String {
        let published = self.health.published();
        let Some((status, now)) = published.replica else {
            return published.forming;
        };
        match status.membership {
            Membership::Removed { .. } => return "this node was removed from the cluster".to_owned(),
            Membership::Outsider => {
                return published.recovery_advice.unwrap_or_else(|| {
                    format!(
                        "this node is not a member of the cluster: add it with `kvctl member add {}`",
                        self.address
                    )
                });
            }
            Membership::Voter | Membership::Learner | Membership::Leaving => {}
        }
        if self.stopping.is_cancelled() {
            return STOPPING.to_owned();
        }
        if published.is_outdated() {
            return "this node is blocked, probably by its disk".to_owned();
        }
        if self.availability.is_drained() {
            return "this node is drained: it serves no clients and declines leadership (kvctl drain --undo ends that)".to_owned();
        }
        if let Some(found) = published.damage.filter(|found| found.repaired.is_none()) {
            let remedy = match found.part {
                _ if self.health.is_rejoining() => "; it is restored from the other nodes",
                DamagedPart::State if status.damaged => {
                    "; it is not used, and about to be replaced by the leader's"
                }
                DamagedPart::State => "",
                DamagedPart::Log => "; it is removed as soon as the state holds its entries durably",
            };
            return format!("damage in the {}: {}{remedy}", found.part.name(), found.what);
        }
        if status.damaged {
            return "the state cannot be read, or was marked as damaged before a restart: it is not used until it passes a check, or is replaced by the leader's"
                .to_owned();
        }
        if let Some(stall) = status.stall {
            return stall.to_string();
        }
        if let Some(what) = self.health.undecided() {
            return what;
        }
        if let Some(degraded) = published.degraded {
            return degraded;
        }
        if status.leader.is_none() {
            return match published.zookeeper {
                "connected" => {
                    "there is no leader: an election is under way, or too few members are up".to_owned()
                }
                session => format!("there is no leader, and ZooKeeper is {session}"),
            };
        }
        let silence = now.since(status.leader_heard);
        if silence > LEADER_SILENCE {
            return format!("the leader has not been heard for {} s", silence.as_secs());
        }
        if status.leader_unreachable {
            let leader = self.topology.address_of(status.promise.node()).unwrap_or_default();
            return format!(
                "this node hears the leader {leader}, but cannot connect to it, so it serves no writes"
            );
        }
        if self.availability.is_cut_off() {
            return "this node cannot reach a majority of the members".to_owned();
        }
        if awaits_founders(&self.topology.configurations().committed) {
            return AWAITS_FOUNDERS.to_owned();
        }
        if self.formation.is_waiting() {
            return super::AWAITS_SECOND_VOTER.to_owned();
        }
        if status.restoring {
            return "a snapshot is being received".to_owned();
        }
        self.obstacle().unwrap_or_default().to_owned()
    }

    /// On the leader: the members that cannot read the log.
    ///
    /// Older members that can are healthy. A remark would fail `kvctl status`, for which a rolling upgrade waits.
    fn release_remark(&self) -> Option<String> {
        if !self.load.leads() {
            return None;
        }
        let configurations = self.topology.configurations();
        let members = configurations.latest.members().filter(|member| self.is_outdated(member.node));
        let addresses: Vec<&str> = members.map(|member| member.address.as_str()).collect();
        (!addresses.is_empty()).then(|| {
            format!(
                "not upgraded: {}; an older release cannot read this cluster's log, so it receives no entries and stays a learner",
                addresses.join(", ")
            )
        })
    }

    /// Whether this node [is reliable](Self::is_reliable), and has a leader at this moment.
    pub(crate) fn is_ready(&self) -> bool {
        self.serves_reads() && self.is_reliable()
    }

    /// Whether this node has a leader, and can serve quorum reads.
    pub(crate) fn serves_reads(&self) -> bool {
        let published = self.health.published();
        self.availability.check(Service::Full).is_ok()
            && !published.is_outdated()
            && !awaits_founders(&self.topology.configurations().committed)
            && published.replica.is_some_and(|(status, now)| {
                status.leader.is_some()
                    && now.since(status.leader_heard) <= LEADER_SILENCE
                    && !status.restoring
                    && status.stall.is_none()
                    && !status.leader_unreachable
            })
    }

    /// The last index of this node's log, and the last one that it knows to be committed.
    pub(crate) fn log_indexes(&self) -> (LogIndex, LogIndex) {
        let replica = self.health.published().replica;
        replica.map(|(status, _)| (status.last.index, status.committed)).unwrap_or_default()
    }

    /// Whether this node's log has ever had an entry.
    pub(crate) fn has_entries(&self) -> bool {
        self.log_indexes().0 > LogIndex::ZERO
    }

    /// The status of this node.
    pub(crate) fn status(&self) -> NodeStatus {
        let published = self.health.published();
        let replica = published.replica.map(|(status, _)| status);
        let heard = |(status, now): (Status, Timestamp)| now.since(status.leader_heard) <= LEADER_SILENCE;
        let leader =
            published.replica.filter(|&replica| heard(replica)).and_then(|(status, _)| status.leader);
        NodeStatus {
            node: self.id,
            address: self.address.clone(),
            cluster: self.topology.cluster(),
            role: replica.map_or(NodeRole::Forming, |status| role(&status)),
            epoch: replica.map_or(Epoch::ZERO, |status| status.promise),
            leader,
            leader_address: leader.and_then(|leader| self.topology.address_of(leader)),
            last: replica.map_or(Version::ZERO, |status| status.last_version),
            committed: replica.map_or(Version::ZERO, |status| status.committed_version),
            applied: replica.map_or(Version::ZERO, |status| status.applied_version),
            lag: replica.map_or(0, |status| status.lag),
            sync_p99_us: self.metrics.sync_p99_us(),
            zookeeper: published.zookeeper.to_owned(),
            ready: self.is_ready(),
            remarks: self.remarks(),
            software: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: self.started.elapsed().as_secs(),
            members: self.topology.configurations().latest.members().cloned().collect(),
            takeover: published.takeover,
            gave_up: published.gave_up.map(|(epoch, why, at)| GaveUp {
                epoch,
                why,
                ago_s: at.elapsed().as_secs(),
            }),
            damage: published.damage.map(|found| DamageFound {
                part: found.part,
                what: found.what,
                ago_s: found.at.elapsed().as_secs(),
                repaired_s: found.repaired.map(|at| at.elapsed().as_secs()),
            }),
        }
    }
}

/// The role of a node, in one word.
pub(crate) const fn role(status: &Status) -> NodeRole {
    match (status.role, status.membership) {
        (NodeRole::Follower, Membership::Learner) => NodeRole::Learner,
        (NodeRole::Follower, Membership::Outsider | Membership::Removed { .. }) => NodeRole::Outsider,
        (role, _) => role,
    }
}
