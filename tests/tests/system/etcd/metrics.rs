//! The metrics under etcd's names. `tests/external` has Prometheus evaluate alerts on them.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::messages::{PutRequest, WatchCreateRequest, WatchRequest};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::etcd::support::{client, start};

const PUT: &str = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
const WATCH: &str = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;

/// Waits until a series has a value that `fits`.
async fn expect(cluster: &Cluster, i: usize, series: &str, fits: impl Fn(i64) -> bool) -> Result<()> {
    let scrape = async || -> Result<()> {
        let page = cluster.etcd_http(i, "GET", "/metrics", "").await?.body;
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        ensure!(fits(value.context("it is missing")?.parse()?), "it is {value:?}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, series, scrape).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_follow_calls_peers_and_the_leader() -> Result<()> {
    let (_zookeeper, cluster) = start(2).await;
    let leader = cluster.leader().await?;
    let (client, peer) = (client(&cluster, leader).await, cluster.status(1 - leader).await?.node.get());
    let (mut watches, _events) = client.stream::<WatchRequest>().await?;
    watches.send(WatchCreateRequest::all().into()).await?;
    let header = client.call(PutRequest::new("key", vec![7; 50_000])).await?.header.context("a header")?;
    ensure!(client.call(PutRequest::new("", "")).await.is_err());
    cluster.etcd_http(leader, "GET", "/health", "").await?;
    for (series, expected) in [
        ("etcd_server_health_success", 1),
        (r#"etcd_server_client_requests_total{client_api_version="unknown",type="stream"}"#, 1),
        ("etcd_server_has_leader", 1),
        ("etcd_server_is_leader", 1),
        ("kvd_disk_stalled", 0),
        ("kvd_quarantined", 0),
        ("kvd_keys_lost", 0),
        ("etcd_debugging_mvcc_current_revision", header.revision),
        ("etcd_debugging_mvcc_watcher_total", 1),
        (&format!("grpc_server_started_total{{{PUT}}}"), 2),
        (&format!("grpc_server_handled_total{{grpc_code=\"OK\",{PUT}}}"), 1),
        (&format!("grpc_server_handled_total{{grpc_code=\"InvalidArgument\",{PUT}}}"), 1),
        (&format!("grpc_server_handling_seconds_bucket{{{PUT},le=\"10\"}}"), 2),
        (&format!("grpc_server_started_total{{{WATCH}}}"), 1),
        (&format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{WATCH}}}"), 0),
    ] {
        expect(&cluster, leader, series, |value| value == expected).await?;
    }
    for (series, least) in [
        ("etcd_network_client_grpc_received_bytes_total", 50_000),
        ("etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"}", 1),
        (&format!("etcd_network_peer_sent_bytes_total{{To=\"{peer:x}\"}}"), 50_000),
        (&format!("etcd_network_peer_round_trip_time_seconds_bucket{{To=\"{peer:x}\",le=\"3.2768\"}}"), 1),
    ] {
        expect(&cluster, leader, series, |value| value >= least).await?;
    }
    cluster.kill(1 - leader)?;
    expect(&cluster, leader, "etcd_server_has_leader", |value| value == 0).await?;
    Ok(cluster.end().await?)
}
