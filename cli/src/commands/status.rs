//! Shows the status of every endpoint and every member.

mod absent;
mod security;

use std::io::{self, Write};
use std::time::SystemTime;

use futures::future::join_all;
use quorumkv_client::{
    Client, ConnectionError, DamageFound, Endpoint, ErrorCode, GaveUp, Member, NodeError, NodeRole,
    NodeStatus,
};
use serde::Serialize;

use crate::commands::cluster::{Leader, find_leader};
use crate::commands::member::is_unstarted;
use crate::exit::{Code, Failure};
use crate::output::{Column, Format, Output, number, printable, text};
use absent::{UnreachableMember, query_other_members};
use security::{Security, SecurityJson};

/// An endpoint and its status response.
pub(crate) struct EndpointStatus {
    pub(crate) endpoint: Endpoint,
    pub(crate) answer: Result<NodeStatus, NodeError>,
}

/// Queries all endpoints concurrently.
pub(crate) async fn query_all(client: &Client) -> Vec<EndpointStatus> {
    let query = |endpoint: &Endpoint| {
        let endpoint = endpoint.clone();
        async move { EndpointStatus { answer: client.status(endpoint.as_str()).await, endpoint } }
    };
    join_all(client.endpoints().iter().map(query)).await
}

/// The error if no endpoint responded.
pub(crate) fn all_unreachable(statuses: &[EndpointStatus]) -> Option<Failure> {
    let errors: Vec<_> = statuses.iter().map(|node| node.answer.as_ref().err()).collect::<Option<_>>()?;
    // A refused login or an untrusted node needs the user's attention more than a node that is down.
    let is_about_credentials = |error: &&&NodeError| {
        matches!(error, NodeError::Unreachable(ConnectionError { failure, .. })
            if failure.is_untrusted() || failure.code() == Some(ErrorCode::NotPermitted))
    };
    errors.iter().find(is_about_credentials).or(errors.first()).map(|error| Failure::status(error))
}

pub(crate) async fn run(client: &Client, output: &mut Output) -> Result<(), Failure> {
    let mut statuses = query_all(client).await;
    let absent = query_other_members(client, &mut statuses).await;
    let mut problems = problems(&statuses);
    problems.extend(absent.iter().filter_map(UnreachableMember::problem));
    let security = Security::query(client, &statuses).await;
    show(&statuses, &absent, &security, &problems, output)?;
    output.show_now()?;
    if let Some(failure) = all_unreachable(&statuses) {
        return Err(failure);
    }
    if problems.is_empty() { Ok(()) } else { Err(Failure::new(Code::Unhealthy, problems.join("; "))) }
}

/// All problems of the queried nodes. Empty if they are healthy.
pub(crate) fn problems(statuses: &[EndpointStatus]) -> Vec<String> {
    let mut problems: Vec<String> = statuses.iter().filter_map(problem).collect();
    let mut leaders: Vec<_> = answers(statuses).filter_map(|status| status.leader).collect();
    leaders.sort_unstable();
    leaders.dedup();
    match (find_leader(statuses), leaders.len()) {
        (None, _) => problems.insert(0, "there is no leader".to_owned()),
        (Some(_), 2..) => problems.insert(0, "the nodes follow different leaders".to_owned()),
        (Some(_), _) => {}
    }
    problems
}

/// A node that is this many entries behind would delay all writes if another one failed. Nodes of a busy
/// cluster are a few thousand behind, because the number is that of the last heartbeat.
const FAR_BEHIND: u64 = 100_000;

/// The problem of one endpoint.
fn problem(node: &EndpointStatus) -> Option<String> {
    let endpoint = &node.endpoint;
    match &node.answer {
        Err(error) => Some(printable(error.to_string().as_bytes())),
        Ok(status) if !status.remarks.is_empty() => {
            Some(format!("{endpoint}: {}", printable(status.remarks.as_bytes())))
        }
        Ok(status) if !status.ready => Some(format!("{endpoint} is not ready")),
        Ok(status) if status.lag > FAR_BEHIND => {
            Some(format!("{endpoint} is {} entries behind, and catching up", status.lag))
        }
        Ok(_) => None,
    }
}

fn answers(statuses: &[EndpointStatus]) -> impl Iterator<Item = &NodeStatus> {
    statuses.iter().filter_map(|node| node.answer.as_ref().ok())
}

const COLUMNS: [Column; 11] = [
    text("NODE"),
    text("ENDPOINT"),
    text("ROLE"),
    number("EPOCH"),
    text("LEADER"),
    number("COMMITTED"),
    number("APPLIED"),
    number("LAG"),
    number("SYNC P99"),
    text("ZOOKEEPER"),
    text("VERSION"),
];

fn show(
    statuses: &[EndpointStatus],
    absent: &[UnreachableMember],
    security: &Security,
    problems: &[String],
    output: &mut Output,
) -> Result<(), Failure> {
    match output.format {
        Format::Json => output.json(&ClusterJson {
            healthy: problems.is_empty(),
            problems,
            leader: find_leader(statuses),
            nodes: statuses
                .iter()
                .map(|node| NodeJson::new(node, security))
                .chain(absent.iter().map(NodeJson::from))
                .collect(),
        }),
        Format::Table | Format::Raw => {
            let rows = statuses.iter().map(row).chain(absent.iter().map(absent_row));
            output.rows(&COLUMNS, &rows.collect::<Vec<_>>())?;
            let of_nodes = statuses.iter().flat_map(|node| [gave_up(node), damage(node)]).flatten();
            // The modes are no event, so they stay out of the logs of scripts.
            let modes = if output.format == Format::Table { security.modes() } else { Vec::new() };
            let notes =
                of_nodes.chain(without_zookeeper(statuses)).chain(security.expiring(SystemTime::now()));
            for line in modes.into_iter().chain(notes) {
                if output.format == Format::Table {
                    output.line(&line)?;
                } else {
                    // Scripts depend on the columns. This line is for whoever reads their logs.
                    let _ = writeln!(io::stderr(), "kvctl: {line}");
                }
            }
            Ok(())
        }
    }
}

/// Explains the impact of a ZooKeeper outage. The cluster stays healthy until the leader fails.
fn without_zookeeper(statuses: &[EndpointStatus]) -> Option<String> {
    let reached = statuses.iter().filter_map(|node| Some((&node.endpoint, node.answer.as_ref().ok()?)));
    // Such a node's remarks say what it waits for, and with --peers that is no ZooKeeper.
    let reached = reached.filter(|(_, status)| status.role != NodeRole::Forming);
    let (connected, away): (Vec<_>, Vec<_>) =
        reached.partition(|(_, status)| status.zookeeper == "connected");
    let away: Vec<String> = away.iter().map(|(endpoint, _)| endpoint.to_string()).collect();
    match (away.is_empty(), connected.is_empty()) {
        (true, _) => None,
        (_, true) => {
            Some(outage_note(find_leader(statuses).is_some(), problems(statuses).is_empty()).to_owned())
        }
        (_, false) => Some(format!("without ZooKeeper, and so not electable: {}", away.join(", "))),
    }
}

/// Reads need a quorum but no leader. In an unhealthy cluster, something else may keep requests from succeeding.
const fn outage_note(has_leader: bool, is_healthy: bool) -> &'static str {
    match (has_leader, is_healthy) {
        (false, _) => "ZooKeeper is unreachable and there is no leader: writes wait until it is back",
        (true, true) => {
            "ZooKeeper is unreachable: reads and writes continue, but no new leader can be elected"
        }
        (true, false) => "ZooKeeper is unreachable: no new leader can be elected",
    }
}

/// Describes why a node last stepped down on its own.
fn gave_up(node: &EndpointStatus) -> Option<String> {
    let GaveUp { epoch, why, ago_s } = node.answer.as_ref().ok()?.gave_up.as_ref()?;
    let (endpoint, why) = (&node.endpoint, printable(why.as_bytes()));
    Some(format!("{endpoint} stepped down as leader of epoch {} {ago_s} s ago: {why}", epoch.counter()))
}

/// The damage that a node last found on its disk, for display.
fn damage(node: &EndpointStatus) -> Option<String> {
    let DamageFound { part, what, ago_s, repaired_s } = node.answer.as_ref().ok()?.damage.as_ref()?;
    let (endpoint, part, what) = (&node.endpoint, part.name(), printable(what.as_bytes()));
    let repaired = match repaired_s {
        Some(repaired_s) => format!("repaired {repaired_s} s ago"),
        None => "not repaired yet".to_owned(),
    };
    Some(format!("{endpoint} found damage in its {part} {ago_s} s ago, {repaired}: {what}"))
}

fn row(node: &EndpointStatus) -> Vec<String> {
    let endpoint = node.endpoint.to_string();
    let Ok(status) = &node.answer else {
        let mut row = vec!["-".to_owned(); COLUMNS.len()];
        row[1] = endpoint;
        row[2] = "unreachable".to_owned();
        return row;
    };
    let leader = match (status.role, &status.leader_address) {
        (NodeRole::Leader, _) => "itself".to_owned(),
        (_, Some(address)) => printable(address.as_bytes()),
        (_, None) => "-".to_owned(),
    };
    vec![
        status.node.to_string(),
        endpoint,
        status.role.name().to_owned(),
        status.epoch.counter().to_string(),
        leader,
        status.committed.to_string(),
        status.applied.to_string(),
        status.lag.to_string(),
        milliseconds(status.sync_p99_us),
        printable(status.zookeeper.as_bytes()),
        printable(status.software.as_bytes()),
    ]
}

fn absent_row(absent: &UnreachableMember) -> Vec<String> {
    let mut row = vec!["-".to_owned(); COLUMNS.len()];
    row[0] = absent.member.node.to_string();
    row[1] = printable(absent.member.address.as_bytes());
    row[2] = match absent.seen {
        Some(seen) if seen.live => seen.role.to_owned(),
        _ if is_unstarted(&absent.member.address) => "not started".to_owned(),
        _ => "unreachable".to_owned(),
    };
    row
}

fn milliseconds(us: u64) -> String {
    format!("{}.{:02} ms", us / 1000, us % 1000 / 10)
}

/// The cluster's state.
#[derive(Serialize)]
struct ClusterJson<'a> {
    healthy: bool,
    problems: &'a [String],
    leader: Option<Leader>,
    nodes: Vec<NodeJson<'a>>,
}

/// One endpoint's state.
#[derive(Serialize)]
#[serde(untagged)]
enum NodeJson<'a> {
    Reached(Box<ReachedJson<'a>>),
    Unreachable { endpoint: &'a str, reachable: bool, error: String },
    UnreachableMember(AbsentJson<'a>),
}

#[derive(Serialize)]
struct ReachedJson<'a> {
    endpoint: &'a str,
    reachable: bool,
    node: String,
    address: &'a str,
    cluster: Option<String>,
    role: &'static str,
    epoch: String,
    leader: Option<String>,
    leader_address: Option<&'a str>,
    last: String,
    committed: String,
    applied: String,
    lag: String,
    sync_p99_us: String,
    zookeeper: &'a str,
    ready: bool,
    remarks: &'a str,
    version: &'a str,
    uptime_s: String,
    members: Vec<MemberJson<'a>>,
    gave_up: Option<GaveUpJson<'a>>,
    damage: Option<DamageJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    security: Option<SecurityJson>,
}

/// A member that was not given as an endpoint and cannot be reached from here.
#[derive(Serialize)]
struct AbsentJson<'a> {
    endpoint: &'a str,
    reachable: bool,
    node: String,
    error: &'a str,
    /// Whether it responds to the leader, if the leader was reachable.
    live: Option<bool>,
}

#[derive(Serialize)]
struct DamageJson<'a> {
    part: &'static str,
    what: &'a str,
    ago_s: String,
    repaired_s: Option<String>,
}

#[derive(Serialize)]
struct GaveUpJson<'a> {
    epoch: String,
    why: &'a str,
    ago_s: String,
}

#[derive(Serialize)]
struct MemberJson<'a> {
    node: String,
    address: &'a str,
}

impl<'a> From<&'a UnreachableMember> for NodeJson<'a> {
    fn from(absent: &'a UnreachableMember) -> Self {
        let Member { node, address } = &absent.member;
        let (error, live) = (absent.error.as_str(), absent.seen.map(|seen| seen.live));
        Self::UnreachableMember(AbsentJson {
            endpoint: address,
            reachable: false,
            node: node.to_string(),
            error,
            live,
        })
    }
}

impl<'a> NodeJson<'a> {
    fn new(node: &'a EndpointStatus, security: &Security) -> Self {
        let endpoint = node.endpoint.as_str();
        let status = match &node.answer {
            Ok(status) => status,
            Err(error) => return Self::Unreachable { endpoint, reachable: false, error: error.to_string() },
        };
        let members = status.members.iter();
        Self::Reached(Box::new(ReachedJson {
            endpoint,
            reachable: true,
            node: status.node.to_string(),
            address: &status.address,
            cluster: status.cluster.map(|cluster| cluster.to_string()),
            role: status.role.name(),
            epoch: status.epoch.to_string(),
            leader: status.leader.map(|leader| leader.to_string()),
            leader_address: status.leader_address.as_deref(),
            last: status.last.to_string(),
            committed: status.committed.to_string(),
            applied: status.applied.to_string(),
            lag: status.lag.to_string(),
            sync_p99_us: status.sync_p99_us.to_string(),
            zookeeper: &status.zookeeper,
            ready: status.ready,
            remarks: &status.remarks,
            version: &status.software,
            uptime_s: status.uptime_s.to_string(),
            members: members
                .map(|member| MemberJson { node: member.node.to_string(), address: &member.address })
                .collect(),
            gave_up: status.gave_up.as_ref().map(|GaveUp { epoch, why, ago_s }| GaveUpJson {
                epoch: epoch.to_string(),
                why,
                ago_s: ago_s.to_string(),
            }),
            damage: status.damage.as_ref().map(|found| DamageJson {
                part: found.part.name(),
                what: &found.what,
                ago_s: found.ago_s.to_string(),
                repaired_s: found.repaired_s.map(|ago| ago.to_string()),
            }),
            security: security.json(&node.endpoint),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::outage_note;

    #[test]
    fn an_outage_of_zookeeper_is_not_said_to_stop_reads_nor_to_spare_an_unhealthy_cluster() {
        assert!(outage_note(false, false).ends_with("leader: writes wait until it is back"));
        assert!(!outage_note(true, false).contains("continue"));
    }
}
