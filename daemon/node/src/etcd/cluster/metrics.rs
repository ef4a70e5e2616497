//! The metrics of etcd that have a counterpart in kvd (docs/reference/etcd-metrics.md). They are gathered at each scrape.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorumkv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, Rpc, TxnRequest,
};
use quorumkv_etcd::server::CallKind;
use quorumkv_etcd::status::Code;
use quorumkv_etcd::store::PortTraffic;
use quorumkv_links::traffic::PeerTraffic;
use quorumkv_protocol::client::NodeRole;

use super::exposition::Page;
use super::{NodeCluster, is_listed_as_learner};
use crate::metrics::MethodCalls;

/// The methods that propose an entry.
const PROPOSALS: [&str; 6] = [
    PutRequest::PATH,
    DeleteRangeRequest::PATH,
    TxnRequest::PATH,
    CompactionRequest::PATH,
    LeaseGrantRequest::PATH,
    LeaseRevokeRequest::PATH,
];

/// The outcomes of a proposal that was not seen to commit.
const UNDECIDED: [Code; 3] = [Code::Unavailable, Code::DeadlineExceeded, Code::Canceled];

impl NodeCluster {
    pub(super) fn metrics_page(&self, state_bytes: u64, traffic: &PortTraffic) -> String {
        let mut page = Page::default();
        self.add_server(&mut page);
        self.add_storage(&mut page, state_bytes);
        self.add_peers(&mut page);
        add_calls(&mut page, &self.node.metrics.etcd.calls(), traffic);
        page.finish(self.started)
    }

    fn add_server(&self, page: &mut Page) {
        let (node, status) = (&self.node, self.node.status());
        let minor = self.version.split('.').take(2).collect::<Vec<_>>().join(".");
        page.gauge("etcd_server_id", "The id of this member")
            .sample(&format!("server_id=\"{:x}\"", node.id.get()), true);
        page.gauge("etcd_server_version", "The version of etcd's API")
            .sample(&format!("server_version={:?}", self.version), true);
        page.gauge("etcd_cluster_version", "That version without its patch level")
            .sample(&format!("cluster_version={minor:?}"), true);
        // Without ZooKeeper, a leader that has lost its quorum does not step down.
        let has_leader =
            status.leader.is_some() && !(status.role == NodeRole::Leader && node.availability.is_cut_off());
        page.gauge("etcd_server_has_leader", "1 if this member hears a leader").value(has_leader);
        page.gauge("etcd_server_is_leader", "1 if this member leads")
            .value(has_leader && status.role == NodeRole::Leader);
        page.gauge("etcd_server_is_learner", "1 if this member is a learner")
            .value(is_listed_as_learner(&node.topology.configurations().latest, node.id));
        page.counter("etcd_server_leader_changes_seen_total", "Epochs that this member has led or followed")
            .value(node.metrics.etcd.leader_changes());
        let (last, committed) = node.log_indexes();
        page.gauge("etcd_server_proposals_committed_total", "The last committed entry")
            .value(committed.get());
        page.gauge("etcd_server_proposals_applied_total", "The last applied entry")
            .value(node.state().applied().index.get());
        page.gauge("etcd_server_proposals_pending", "Entries in the log that are not known to be committed")
            .value(last.since(committed));
    }

    fn add_storage(&self, page: &mut Page, state_bytes: u64) {
        let (node, metrics) = (&self.node, &self.node.metrics);
        page.gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the state on disk").value(state_bytes);
        page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The same: there is nothing to defragment")
            .value(state_bytes);
        // etcd has no counterparts: it reports a sync only when that ends.
        for (name, help, is_present) in metrics.disk_faults() {
            page.gauge(name, help).value(is_present);
        }
        let (_, free_bytes) = metrics.disk();
        // The disk is first measured a second after the start.
        if free_bytes > 0 || node.health.disk_shortage().is_some() {
            page.gauge("etcd_server_quota_backend_bytes", "The size of the state at which its disk is full")
                .value(state_bytes + free_bytes.saturating_sub(node.settings.min_free_bytes));
        }
        page.histogram("etcd_disk_wal_fsync_duration_seconds", "Time to write and sync a group of records")
            .durations("", &metrics.etcd.syncs());
        page.gauge("etcd_disk_wal_write_bytes_total", "Bytes made durable in the log")
            .value(metrics.log_bytes());
        page.gauge("etcd_debugging_mvcc_current_revision", "The revision of the last change")
            .value(node.state().position().last_change.get());
        page.gauge("etcd_debugging_mvcc_compact_revision", "The oldest revision of the history")
            .value(node.state().settings().compacted.get());
        let watches = &metrics.watches;
        page.gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams")
            .value(watches.streams.get().unsigned_abs());
        page.gauge("etcd_debugging_mvcc_watcher_total", "Watches of all streams")
            .value(watches.watches.get());
        page.counter("etcd_debugging_mvcc_events_total", "Events sent to watches")
            .value(watches.events.get());
    }

    fn add_peers(&self, page: &mut Page) {
        let (node, configurations) = (&self.node, self.node.topology.configurations());
        let members = || configurations.latest.members().map(|member| member.node);
        let peers: Vec<_> =
            members().filter(|&id| id != node.id).map(|id| (id, node.routes.traffic.with(id))).collect();
        let remote = format!("Local=\"{:x}\",Remote", node.id.get());
        let label = |name: &str, id: u64| format!("{name}=\"{id:x}\"");
        page.gauge("etcd_network_known_peers", "1 for each member");
        members().for_each(|id| page.sample(&label(&remote, id.get()), true));
        page.gauge("etcd_network_active_peers", "1 while the link to a member is open");
        for (id, _) in &peers {
            page.sample(&label(&remote, id.get()), node.routes.is_connected(*id));
        }
        page.histogram("etcd_network_peer_round_trip_time_seconds", "Time from a heartbeat to its reply");
        for (id, traffic) in &peers {
            page.durations(&label("To", id.get()), &traffic.round_trips.lock());
        }
        let mut count = |name, help, key: &str, counter: fn(&PeerTraffic) -> &AtomicU64| {
            page.counter(name, help);
            for (id, traffic) in &peers {
                page.sample(&label(key, id.get()), counter(traffic).load(Relaxed));
            }
        };
        count("etcd_network_disconnected_peers_total", "Broken links", &remote, |peer| &peer.disconnections);
        count("etcd_network_peer_sent_bytes_total", "Bytes to a member", "To", |peer| &peer.sent);
        count("etcd_network_peer_received_bytes_total", "Bytes from a member", "From", |peer| &peer.received);
        let help = "Dropped messages, and failed attempts to connect";
        count("etcd_network_peer_sent_failures_total", help, "To", |peer| &peer.failures);
    }
}

fn add_calls(page: &mut Page, methods: &[MethodCalls], traffic: &PortTraffic) {
    page.counter("etcd_network_client_grpc_received_bytes_total", "Bytes from clients over HTTP/2")
        .value(traffic.received.load(Relaxed));
    page.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes to clients over HTTP/2")
        .value(traffic.sent.load(Relaxed));
    page.counter("etcd_server_health_success", "Requests for /health that passed")
        .value(traffic.healthy.load(Relaxed));
    page.counter("etcd_server_health_failures", "Requests for /health that failed")
        .value(traffic.unhealthy.load(Relaxed));
    page.counter(
        "etcd_server_client_requests_total",
        "Calls by the version of the API that their client names",
    );
    for (version, kind, count) in traffic.requests.counts() {
        page.sample(&format!("client_api_version=\"{version}\",type=\"{kind}\""), count);
    }
    let proposals = methods.iter().filter(|calls| PROPOSALS.contains(&calls.path));
    page.counter("etcd_server_proposals_failed_total", "Writes that ended without a result")
        .value(proposals.flat_map(|calls| UNDECIDED.map(|code| calls.outcomes[code as usize])).sum::<u64>());
    let methods: Vec<_> = methods.iter().map(|calls| (labels_of(calls), calls)).collect();
    page.counter("grpc_server_started_total", "Calls that have begun; short ones are counted when they end");
    for (labels, calls) in &methods {
        let started = traffic.started.get(calls.path).map(|started| started.load(Relaxed));
        page.sample(labels, started.unwrap_or_else(|| calls.handling.count()));
    }
    // Prometheus sees no increase in a counter that first appears with its first event, so all codes are listed.
    page.counter("grpc_server_handled_total", "Calls that have ended");
    for (labels, calls) in &methods {
        for (code, count) in Code::ALL.into_iter().zip(calls.outcomes) {
            let code = if code == Code::Ok { "OK".to_owned() } else { format!("{code:?}") };
            page.sample(&format!("grpc_code=\"{code}\",{labels}"), count);
        }
    }
    // The wait for a lock would raise the alert for slow requests.
    page.histogram("grpc_server_handling_seconds", "Duration of the calls that do not block");
    for (labels, calls) in methods.iter().filter(|(_, calls)| calls.kind == CallKind::Unary) {
        page.durations(labels, &calls.handling);
    }
}

fn labels_of(calls: &MethodCalls) -> String {
    let (service, method) = calls.path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let kind = match calls.kind {
        CallKind::Unary | CallKind::Blocking => "unary",
        CallKind::ServerStream => "server_stream",
        CallKind::Stream => "bidi_stream",
    };
    format!("grpc_method=\"{method}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
}
