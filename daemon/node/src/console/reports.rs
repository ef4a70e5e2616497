//! Polls all members: their status on the native port, and their reports on their consoles' ports. Polling
//! runs only while a page is open, and once for all pages.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use axum::{Extension, Json};
use futures::future::join_all;
use quorumkv_links::frames;
use quorumkv_protocol::client::NodeStatus;
use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::{NodeId, Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_secure::{Stream, alpn, http_client};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::Console;
use super::client::ConsoleClient;
use super::page::Outcome;
use super::traffic::Sample;
use crate::shared::Milestone;
use crate::shared::unstarted::is_unstarted;

/// The path at which a console serves its [`NodeReport`] to the other consoles.
pub(super) const REPORT_PATH: &str = "/report";

/// How long a report of the cluster serves further pages.
const LIFETIME: Duration = Duration::from_millis(500);

/// A member that takes longer counts as not answering.
const TIMEOUT_MS: u16 = 1_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);

const MAX_REPORT_BYTES: usize = 1 << 20;

/// The data that a node reports in addition to its status.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeReport {
    node: NodeId,
    pub(super) data_bytes: u64,
    pub(super) free_bytes: u64,
    /// The newest first.
    pub(super) traffic: Vec<Sample>,
    pub(super) timeline: Vec<Milestone>,
}

/// The result of polling one member.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) member: Member,
    /// `None` if it does not answer.
    pub(super) status: Option<NodeStatus>,
    /// The member's last report, which outlives the member in the charts, and when it was received.
    pub(super) report: Option<(Arc<NodeReport>, Instant)>,
}

/// The cluster at one moment.
#[derive(Debug)]
pub(super) struct ClusterReport {
    /// In the order of their addresses.
    pub(super) members: Vec<Finding>,
    /// The addresses in ZooKeeper's election, the nominated one first; `None` if it does not answer.
    pub(super) election: Option<Vec<String>>,
    pub(super) finished: Instant,
}

/// Keeps the last report of the cluster.
#[derive(Debug, Default)]
pub(super) struct ReportCache(Mutex<Option<Arc<ClusterReport>>>);

impl Console {
    /// A recent report of the cluster.
    pub(super) async fn cluster_report(&self) -> Arc<ClusterReport> {
        let mut last = self.report_cache.0.lock().await;
        if let Some(recent) = last.as_ref().filter(|last| last.finished.elapsed() < LIFETIME) {
            return Arc::clone(recent);
        }
        let mut members: Vec<Member> =
            self.node.topology.configurations().latest.members().cloned().collect();
        if members.is_empty() {
            members.push(Member { node: self.node.id, address: self.node.address.clone() });
        }
        // Sorting by length first puts kv-10 after kv-9.
        members.sort_by_key(|member| (member.address.len(), member.address.clone()));
        let findings: Vec<_> =
            members.into_iter().map(|member| self.examine(member, last.as_deref())).collect();
        let (members, election) = tokio::join!(join_all(findings), self.election());
        Arc::clone(last.insert(Arc::new(ClusterReport { members, election, finished: Instant::now() })))
    }

    fn report(&self) -> NodeReport {
        let (data_bytes, free_bytes) = self.node.metrics.disk();
        let (traffic, timeline) = (self.traffic.samples(), self.node.timeline.milestones());
        NodeReport { node: self.node.id, data_bytes, free_bytes, traffic, timeline }
    }

    async fn election(&self) -> Option<Vec<String>> {
        let coordinator = self.coordinator.get().and_then(Weak::upgrade)?;
        timeout(TIMEOUT, coordinator.election_order(TIMEOUT)).await.ok()?.ok()
    }

    async fn examine(&self, member: Member, last: Option<&ClusterReport>) -> Finding {
        let (status, report) = if member.node == self.node.id {
            (Some(self.node.status()), Some(self.report()))
        } else if is_unstarted(&member.address) {
            (None, None)
        } else {
            let (status, report) = tokio::join!(
                timeout(TIMEOUT, self.status_of(&member)),
                timeout(TIMEOUT, self.report_of(&member))
            );
            (status.ok().flatten(), report.ok().flatten())
        };
        let earlier = || last?.members.iter().find(|old| old.member.node == member.node)?.report.clone();
        let report = report.map(|report| (Arc::new(report), Instant::now())).or_else(earlier);
        Finding { member, status, report }
    }

    async fn status_of(&self, member: &Member) -> Option<NodeStatus> {
        let hello =
            Hello::new(self.node.topology.cluster(), Role::Client { name: "kvd's console".to_owned() });
        let opened = self.node.dialer.connect(&member.address, &hello, CLIENT_FRAME_LIMIT).await;
        let (mut reader, mut writer, _) = opened.ok()?;
        let request =
            RequestEnvelope { correlation: 1, timeout_ms: TIMEOUT_MS.into(), body: Request::Status };
        frames::send(&mut writer, &request).await.ok()?;
        match frames::receive_skipping_keepalives::<ResponseEnvelope>(&mut reader).await.ok()?.body {
            // A node that has lost its data runs at the same address with another identity.
            Response::Status(status) if status.node == member.node => Some(*status),
            _ => None,
        }
    }

    async fn report_of(&self, member: &Member) -> Option<NodeReport> {
        let (host, port) = self.address_of(member)?;
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let socket = quorumkv_net::connect(&address).await.ok()?;
        let stream: Stream = match self.node.security.node_tls() {
            Some(tls) => Box::pin(tls.handshake(socket, &host, alpn::HTTP1)).await.ok()?,
            None => socket.into(),
        };
        let response = http_client::get(stream, &address, REPORT_PATH, &[], MAX_REPORT_BYTES).await.ok()?;
        let report: NodeReport = serde_json::from_slice(response.body()).ok()?;
        (report.node == member.node).then_some(report)
    }
}

/// Serves this node's report to any client that may see its status.
pub(super) async fn report(Extension(client): Extension<ConsoleClient>) -> Outcome<Json<NodeReport>> {
    client.session().check("status", &Request::Status)?;
    Ok(Json(client.console.report()))
}
