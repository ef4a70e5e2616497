//! Acknowledged changes survive a restart, and changes that cannot be written are not acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_keeper::server::Config;
use quorumkv_keeper::storage;
use quorumkv_keeper::wire::{ErrorCode, op};
use quorumkv_wal::{FaultHook, Operation};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::raw::{Client, WAIT_TIMEOUT, connect_request_for, create_request, packet};
use crate::{config, start};
use tokio::io::AsyncWriteExt;

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_znodes_sessions_and_ephemerals() {
    let dir = tempfile::tempdir().expect("a directory");
    let options =
        storage::Options { snapshot_txns: 100, segment_bytes: 64 << 10, ..storage::Options::default() };
    let config = || Config { storage: options.clone(), ..config(dir.path()) };
    let server = start(config()).await;
    let mut client = Client::connect(server.address()).await;
    for i in 0..500 {
        client.create(&format!("/node-{i}"), format!("{i}").as_bytes()).await.expect("created");
    }
    assert_eq!(client.create_with("/ephemeral", b"", 1).await, Ok("/ephemeral".to_owned()));
    let (session, password) = (client.session, client.password.clone());
    server.stop().await.expect("stopped");

    let server = start(config()).await;
    let mut client = Client::resume(server.address(), session, &password).await;
    assert_eq!(client.session, session);
    for i in 0..500 {
        assert_eq!(client.get(&format!("/node-{i}")).await, Ok(format!("{i}").into_bytes()));
    }
    assert_eq!(client.get("/ephemeral").await, Ok(Vec::new()));
    assert_eq!(client.create("/after", b"").await, Ok("/after".to_owned()));
    server.stop().await.expect("stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_in_flight_are_finished_at_shutdown() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start(config(dir.path())).await;
    let mut client = Client::connect(server.address()).await;
    let mut acknowledged = 0;
    let requests: Vec<u8> =
        (1..=2000).flat_map(|xid| create_request(xid, &format!("/node-{xid}"), b"", 0)).collect();
    client.stream.write_all(&requests).await.expect("written");
    assert!(matches!(client.reply(1).await, Some(Ok(_))));
    let stopping = tokio::spawn(server.stop());
    for xid in 2..=2000 {
        match client.reply(xid).await {
            Some(reply) => assert!(reply.is_ok(), "{reply:?}"),
            None => break,
        }
        acknowledged = xid;
    }
    stopping.await.expect("ended").expect("stopped");
    let server = start(config(dir.path())).await;
    let mut client = Client::connect(server.address()).await;
    for xid in 1..=acknowledged {
        assert_eq!(client.get(&format!("/node-{xid}")).await, Ok(Vec::new()), "znode {xid} is lost");
    }
    server.stop().await.expect("stopped");
}

/// During the stall, which outlasts the session timeout, more requests arrive than the log's queue holds.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_stall_only_delays_clients() {
    let dir = tempfile::tempdir().expect("a directory");
    let is_stalled = Arc::new(AtomicBool::new(false));
    let stalled = Arc::clone(&is_stalled);
    let hook: FaultHook = Arc::new(move |operation, _| {
        while operation == Operation::Sync && stalled.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    });
    let faults = storage::Faults { hook: Some(hook), ..storage::Faults::default() };
    let options = storage::Options { faults, ..storage::Options::default() };
    let (tick, longest) = (Duration::from_millis(100), Some(Duration::from_secs(600)));
    let config = Config { storage: options, tick, max_session_timeout: longest, ..config(dir.path()) };
    let server = start(config).await;
    let mut clients = Vec::new();
    for writer in 0..20 {
        let requests = (1..=5)
            .flat_map(|xid| create_request(xid, &format!("/{writer}-{xid}"), &[b'x'; 900_000], 0))
            .collect::<Vec<u8>>();
        clients.push((Client::connect(server.address()).await, requests));
    }
    let stream = TcpStream::connect(server.address()).await.expect("connected");
    let mut idle = Client::handshake(stream, &connect_request_for(5000, 0, &[0; 16])).await;
    assert_eq!(idle.timeout_ms, 5000);
    assert_eq!(idle.create_with("/ephemeral", b"", 1).await, Ok("/ephemeral".to_owned()));
    is_stalled.store(true, Ordering::Relaxed);
    let mut writers = Vec::new();
    for (Client { stream, session, .. }, requests) in clients {
        let (read, mut write) = stream.into_split();
        let writing = tokio::spawn(async move {
            write.write_all(&requests).await.expect("written");
            write
        });
        writers.push((Client::of(tokio::io::join(read, tokio::io::sink()), session), writing));
    }
    let ping = packet(|encoder| {
        encoder.int(-2).int(op::PING);
    });
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(400)).await;
        idle.stream.write_all(&ping).await.expect("written");
    }
    is_stalled.store(false, Ordering::Relaxed);
    for _ in 0..20 {
        assert!(matches!(idle.reply(-2).await, Some(Ok(_))), "the session has expired");
    }
    for (mut replies, writing) in writers {
        for xid in 1..=5 {
            assert!(matches!(replies.reply(xid).await, Some(Ok(_))), "request {xid}");
        }
        drop(writing.await.expect("ended"));
    }
    assert_eq!(idle.get("/ephemeral").await, Ok(Vec::new()));
    server.stop().await.expect("stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_acknowledges_nothing_and_stops_the_server() {
    let dir = tempfile::tempdir().expect("a directory");
    let broken = Arc::new(AtomicBool::new(false));
    let is_broken = Arc::clone(&broken);
    let hook: FaultHook = Arc::new(move |operation, _| {
        let fails = operation == Operation::Sync && is_broken.load(Ordering::Relaxed);
        if fails { Err(std::io::Error::other("the disk is gone")) } else { Ok(()) }
    });
    let options = storage::Options {
        faults: storage::Faults { hook: Some(hook), ..storage::Faults::default() },
        ..storage::Options::default()
    };
    let server = start(Config { storage: options, ..config(dir.path()) }).await;
    let mut client = Client::connect(server.address()).await;
    assert_eq!(client.create("/before", b"").await, Ok("/before".to_owned()));
    broken.store(true, Ordering::Relaxed);
    client.stream.write_all(&create_request(2, "/after", b"", 0)).await.expect("written");
    let reason = timeout(WAIT_TIMEOUT, server.failed()).await.expect("the failure is reported");
    assert!(reason.contains("the log cannot be written") && reason.contains("the disk is gone"), "{reason}");
    assert_eq!(client.reply(2).await, None, "a write that is not on disk was acknowledged");
    assert!(server.stop().await.expect_err("failed").contains("the disk is gone"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_growth_until_space_is_freed() {
    const NO_SPACE: i32 = ErrorCode::SystemError.number();
    let dir = tempfile::tempdir().expect("a directory");
    let free = Arc::new(AtomicU64::new(u64::MAX));
    let options = storage::Options {
        faults: storage::Faults { free_bytes: Some(Arc::clone(&free)), ..storage::Faults::default() },
        ..storage::Options::default()
    };
    let server = start(Config { storage: options, ..config(dir.path()) }).await;
    let mut client = Client::connect(server.address()).await;
    assert_eq!(client.create("/before", b"1").await, Ok("/before".to_owned()));
    free.store((128 << 20) - 1, Ordering::Relaxed);
    let refused = async {
        for number in 0.. {
            match client.create(&format!("/node-{number}"), b"").await {
                Ok(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                Err(code) => return code,
            }
        }
        unreachable!("the range is unbounded")
    };
    assert_eq!(timeout(WAIT_TIMEOUT, refused).await, Ok(NO_SPACE));
    assert_eq!(client.set("/before", b"22").await, Err(NO_SPACE));
    assert_eq!(client.get("/before").await, Ok(b"1".to_vec()));
    let mut other = Client::connect(server.address()).await;
    let delete = other.call(op::DELETE, |encoder| {
        encoder.string("/before").int(-1);
    });
    assert!(delete.await.is_ok(), "a delete was refused");
    assert!(other.call(op::CLOSE_SESSION, |_| {}).await.is_ok());
    free.store(128 << 20, Ordering::Relaxed);
    let taken = async {
        while client.create("/after", b"").await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(WAIT_TIMEOUT, taken).await.expect("there is free space again");
    server.stop().await.expect("stopped");
}
