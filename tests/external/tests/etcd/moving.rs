//! Moves from a real etcd and back: by `kvd restore`, and by a start on its data directory.

mod access;
mod support;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::command::run;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::applications::{drive, drive_with_path};
use super::peer::Etcd;
use support::{AT_ONCE, Destination, Proxy, check_equal, fill, keys_at, lease, number, revision};

const HOUR: i64 = 3600;

async fn start() -> Result<(Etcd, Client, Destination)> {
    let (etcd, destination) = tokio::try_join!(Etcd::start(), Destination::prepare())?;
    let client = Client::connect(etcd.address()).await?;
    Ok((etcd, client, destination))
}

/// Puts and deletes keys until it is dropped.
fn write(etcd: &Client) -> JoinSet<Result<()>> {
    let (etcd, mut writer) = (etcd.clone(), JoinSet::new());
    writer.spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(2));
        for i in 0_u64.. {
            pace.tick().await;
            let put =
                |step: u64| PutRequest::new(format!("load/{step}/{}", i * step % 23), i.to_string()).into();
            let delete =
                DeleteRangeRequest::prefix(format!("load/{}/1", if i % 9 == 0 { 1 } else { 0 })).into();
            let success = if i % 3 == 0 { vec![delete, put(2)] } else { vec![put(1), put(2), put(3)] };
            etcd.call(TxnRequest { success, ..TxnRequest::default() }).await?;
        }
        Ok(())
    });
    writer
}

/// The first response of a watch of all keys after the one that confirms it.
async fn watch_from(client: &Client, start_revision: i64) -> Result<WatchResponse> {
    let (mut sender, mut receiver) = client.stream::<WatchRequest>().await?;
    sender.send(WatchCreateRequest { start_revision, ..WatchCreateRequest::all() }.into()).await?;
    ensure!(receiver.next().await?.is_some_and(|response| response.created));
    tokio::time::timeout(WAIT_TIMEOUT, receiver.next()).await??.context("the stream has ended")
}

async fn write_and_compact(etcd: &Client) -> Result<()> {
    etcd.call(DeleteRangeRequest::prefix("key/0000")).await?;
    fill(etcd, &format!("new/{}/", revision(etcd).await?), 200, "").await?;
    etcd.call(CompactionRequest { revision: revision(etcd).await?, physical: false }).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_keep_their_revisions_and_leases_and_the_cluster_grows() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    fill(&etcd, "key/", 3000, "first").await?;
    fill(&etcd, "key/", 300, "second").await?;
    etcd.call(DeleteRangeRequest::prefix("key/000")).await?;
    fill(&etcd, "key/", 30, "").await?;
    // After the small keys, a page of these exceeds the limit.
    fill(&etcd, "large/", 34, vec![7; 1 << 20]).await?;
    for key in [&b"\0"[..], b"\0\0", b"\xff", b"\xff\xff\0", &[b'k'; 32_000]] {
        etcd.call(PutRequest::new(key, key)).await?;
    }
    lease(&etcd, 7, HOUR, &["leased/a", "leased/b"]).await?;
    lease(&etcd, -5, 2 * HOUR, &["leased/c"]).await?;
    lease(&etcd, 9, HOUR, &[]).await?;
    let time = async |client: &Client, id| client.call(LeaseTimeToLiveRequest { id, keys: true }).await;
    let has_aged = async || -> Result<()> {
        ensure!(time(&etcd, 7).await?.ttl < HOUR - 2, "it is too young");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "a lease has aged", has_aged).await?;
    let (last, left) = (revision(&etcd).await?, time(&etcd, 7).await?.ttl);

    let (report, _) = destination.restore(server.address(), &[AT_ONCE])?.succeeds().await?;
    ensure!(number(&report["etcd"]["revision"])? == last && report["etcd"]["leases"] == "3", "{report}");
    let kvd = destination.start_equal_to(&etcd, &report).await?;
    for (id, granted, keys) in [(7, HOUR, 2), (-5, 2 * HOUR, 1), (9, HOUR, 0)] {
        let found = time(&kvd, id).await?;
        ensure!((found.granted_ttl, found.keys.len()) == (granted, keys), "{found:?}");
        ensure!(found.ttl >= time(&etcd, id).await?.ttl - 1, "it ends early: {found:?}");
    }
    ensure!(time(&kvd, 7).await?.ttl <= left + 1, "its time has begun anew");
    let (mut renewals, mut renewed) = kvd.stream().await?;
    renewals.send(LeaseKeepAliveRequest { id: 7 }).await?;
    ensure!(renewed.next().await?.is_some_and(|renewed| renewed.ttl == HOUR));
    ensure!(watch_from(&kvd, last + 1).await?.compact_revision == last + 1_000_000_000);

    let cluster = &destination.cluster;
    for i in [1, 2] {
        cluster.start_node(i)?;
        // A node is refused until it has found the cluster in ZooKeeper.
        let add = async || -> Result<()> {
            let added =
                cluster.kvctl(&["-e", cluster.endpoint(0), "member", "add", cluster.endpoint(i)]).await?;
            ensure!(added.status.success(), "{added:?}");
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the node is added", add).await?;
    }
    cluster.wait_ready().await?;
    cluster.kill(0)?;
    let kvd = Client::connect(&cluster.etcd_url(1)).await?;
    kvd.call(PutRequest::new("new", "")).await?;
    ensure!(revision(&kvd).await? > last + 1_000_000_000);
    kvd.call(DeleteRangeRequest::key("new")).await?;
    check_equal(&keys_at(&kvd, 0).await?, &keys_at(&etcd, 0).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn following_ends_only_after_the_writers_and_a_watch_goes_on_without_a_bump() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    lease(&etcd, 7, HOUR, &["detached", "moved", "stays"]).await?;
    fill(&etcd, &"long".repeat(7000), 100, "").await?;
    let mut writer = write(&etcd);
    let mut restore =
        destination.restore(server.address(), &["--follow", "--bump=0", "--quiet-period=2s"])?;
    restore.says("following etcd").await?;
    etcd.call(PutRequest::new("detached", "")).await?;
    lease(&etcd, 8, HOUR, &["moved"]).await?;
    // etcd sends this revision in fragments.
    etcd.call(DeleteRangeRequest::prefix("long")).await?;
    restore.type_line("finish").await?;
    restore.says("etcd is still being written to").await?;
    writer.shutdown().await;
    let (report, said) = restore.succeeds().await?;
    let last = revision(&etcd).await?;
    ensure!(number(&report["etcd"]["revision"])? == last && !said.contains("anew"), "{report} {said}");

    let kvd = destination.start_equal_to(&etcd, &report).await?;
    kvd.call(LeaseRevokeRequest { id: 7 }).await?;
    let events = watch_from(&kvd, last + 1).await?.events;
    let deleted = Vec::from_iter(events.into_iter().filter_map(|event| Some(event.kv?.key)));
    ensure!(deleted == ["stays"], "{deleted:?}");
    ensure!(watch_from(&kvd, last).await?.compact_revision > last);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_that_goes_on_fails_the_move() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    let _writer = write(&etcd);
    let restore = destination.restore(server.address(), &["--quiet-period=2s"])?;
    let said = destination.refuses(restore, 4, "stop all writers and run this again").await?;
    ensure!(said.contains("the last write was to load/"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_that_end_are_not_taken_for_writers() -> Result<()> {
    const LEASES: i64 = 200;
    let (server, etcd, destination) = start().await?;
    let grant = async |id| lease(&etcd, id, HOUR, &[&format!("a/{id}"), &format!("b/{id}")]).await;
    futures::future::try_join_all((1..=LEASES).map(grant)).await?;
    let mut restore = destination.restore(server.address(), &["--quiet-period=1s"])?;
    restore.says("copying").await?;
    let (client, mut revoker) = (etcd.clone(), JoinSet::new());
    revoker.spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(20));
        for id in 1..=LEASES {
            pace.tick().await;
            client.call(LeaseRevokeRequest { id }).await?;
        }
        anyhow::Ok(())
    });
    let (report, said) = restore.succeeds().await?;
    ensure!(!said.contains("being written"), "{said}");
    destination.start_equal_to(&etcd, &report).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_survives_compactions_and_the_loss_of_an_endpoint() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    fill(&etcd, "key/", 2000, vec![7; 1000]).await?;
    // The first endpoint stalls within the copy.
    let (passed, mut has_passed) = watch::channel(0);
    let stall = move |chunk: Vec<u8>| {
        passed.send_modify(|bytes| *bytes += chunk.len());
        let is_stalled = *passed.borrow() > 100_000;
        async move { if is_stalled { std::future::pending().await } else { chunk } }
    };
    let proxy = Proxy::start(server.address(), stall).await?;
    let mut restore =
        destination.restore(&format!("{},{}", proxy.address, server.address()), &["--follow", AT_ONCE])?;
    restore.close_stdin();
    tokio::time::timeout(WAIT_TIMEOUT, has_passed.wait_for(|&bytes| bytes > 100_000)).await??;
    write_and_compact(&etcd).await?;
    drop(proxy);
    restore.says("connecting again").await?;
    restore.says("etcd has compacted revision").await?;

    restore.says("following etcd").await?;
    restore.signal(Signal::STOP)?;
    write_and_compact(&etcd).await?;
    restore.signal(Signal::CONT)?;
    restore.says("etcd has compacted changes").await?;
    etcd.call(PutRequest::new("last", "")).await?;
    restore.signal(Signal::USR1)?;
    let (report, _) = restore.succeeds().await?;
    let kvd = destination.start_equal_to(&etcd, &report).await?;
    ensure!(kvd.call(RangeRequest::key("last")).await?.count == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_differs_is_not_kept() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    fill(&etcd, "key/", 10, "x".repeat(1000)).await?;
    let is_damaged = AtomicBool::new(false);
    let damage_once = move |mut chunk: Vec<u8>| {
        if let Some(at) = chunk.windows(100).position(|bytes| bytes == [b'x'; 100])
            && !is_damaged.swap(true, Ordering::Relaxed)
        {
            chunk[at + 50] = b'y';
        }
        std::future::ready(chunk)
    };
    let proxy = Proxy::start(server.address(), damage_once).await?;
    destination
        .refuses(destination.restore(&proxy.address, &[AT_ONCE])?, 1, "the copy differs from etcd")
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_kvd_cannot_hold_are_all_named() -> Result<()> {
    let (server, etcd, destination) = start().await?;
    fill(&etcd, "key/", 100, "").await?;
    for start in ["first", "last"] {
        etcd.call(PutRequest::new(format!("{start:/<32001}"), "")).await?;
    }
    let said =
        destination.refuses(destination.restore(server.address(), &[])?, 9, "cannot hold 2 of").await?;
    ensure!(
        ["hold first///", "hold last///", "32000 bytes"].iter().all(|text| said.contains(text)),
        "{said}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_and_a_move_name_what_will_not_work() -> Result<()> {
    let flags = |_: &str| {
        ["--enable-v2", "--max-request-bytes=16000000", "--max-txn-ops", "500"].map(String::from).to_vec()
    };
    let (server, destination) = tokio::try_join!(Etcd::start_with(flags), Destination::prepare())?;
    let etcd = Client::connect(server.address()).await?;
    etcd.call(PutRequest::new("routes", vec![0; 9 << 20])).await?;
    let url = format!("{}/v2/keys/network/config", server.address());
    run(Command::new("curl").args(["-sf", "--noproxy", "*", "-XPUT", "-dvalue=x", &url]))?;
    let (checked, _) = destination.restore(server.address(), &["--dry-run"])?.succeeds().await?;
    ensure!(!destination.cluster.data_dir(0).exists());
    for text in [
        "among them /network",
        "--max-request-bytes 16000000",
        "--max-txn-ops 500",
        "10485760 or more: routes",
    ] {
        ensure!(checked["warnings"].to_string().contains(text), "{checked}");
    }
    let (report, said) = destination.restore(server.address(), &[AT_ONCE])?.succeeds().await?;
    ensure!(report["warnings"] == checked["warnings"] && said.starts_with("kvd: warning"), "{report} {said}");
    destination.start_equal_to(&etcd, &report).await.map(drop)
}

#[test]
fn an_api_server_moves_without_losing_an_object() -> Result<()> {
    drive("python3", "kubernetes_moves.py", &[])
}

#[test]
fn etcd_s_files_are_read_and_written_with_their_whole_content() -> Result<()> {
    drive("python3", "moving_files.py", &[])
}

/// Debian 12's own etcd writes another schema and other log entries than later versions.
#[test]
fn the_files_of_etcd_3_4_are_read_and_written_too() -> Result<()> {
    let version = run(Command::new("/usr/bin/etcd").arg("--version"))?;
    ensure!(version.contains("etcd Version: 3.4."), "this test needs Debian 12's etcd-server: {version}");
    drive_with_path("/usr/sbin:/usr/bin", "python3", "moving_files.py", &[])
}

#[test]
fn any_majority_serves_if_a_member_is_lost_during_the_move() -> Result<()> {
    drive("python3", "moving_under_faults.py", &[])
}

#[test]
fn three_members_with_kubernetes_and_logins_move_there_and_back() -> Result<()> {
    drive("python3", "moving_there_and_back.py", &[])
}
