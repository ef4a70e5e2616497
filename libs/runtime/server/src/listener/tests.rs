use std::net::Ipv4Addr;

use futures::FutureExt;
use tokio::io::AsyncReadExt;

use super::limit::MAX_HANDSHAKES;
use super::*;

fn listener() -> Listener {
    Listener::bind(Ipv4Addr::LOCALHOST.into(), 0).unwrap()
}

#[tokio::test]
async fn a_connection_has_keepalive_and_one_beyond_the_limit_is_closed() {
    let limit = ConnectionLimit::new(1, None);
    let mut listener = listener().refusing(Arc::clone(&limit));
    let _first = TcpStream::connect(listener.address()).await.unwrap();
    let (connection, slot) = listener.accept().await;
    assert!(connection.stream.nodelay().unwrap() && SockRef::from(&connection.stream).keepalive().unwrap());

    let mut second = TcpStream::connect(listener.address()).await.unwrap();
    tokio::select! {
        _ = listener.accept() => panic!("accepted beyond the limit"),
        read = second.read_u8() => assert!(read.is_err()),
    }
    assert_eq!((limit.open(), limit.refused()), (1, 1));

    drop(slot);
    let third = TcpStream::connect(listener.address()).await.unwrap();
    assert_eq!(listener.accept().await.0.address, third.local_addr().unwrap());
}

#[test]
fn the_limit_for_one_address_leaves_others_alone() {
    let limit = ConnectionLimit::new(10, Some(2));
    let [one, other] = [1, 2].map(|host| IpAddr::from([127, 0, 0, host]));
    let (first, _second) = (limit.acquire(one).unwrap(), limit.acquire(one).unwrap());
    assert!(limit.acquire(one).is_err() && limit.acquire(other).is_ok());
    drop(first);
    let _third = limit.acquire(one).unwrap();
    assert!(limit.acquire(one).is_err());
}

#[test]
fn only_the_oldest_pending_handshake_is_evicted() {
    let mut handshakes = PendingHandshakes::default();
    let mut pending: Vec<Eviction> = (0..MAX_HANDSHAKES).map(|_| handshakes.begin()).collect();
    // The second connection completes its handshake, so one more fits.
    drop(pending.remove(1));
    pending.extend([handshakes.begin(), handshakes.begin()]);
    let evicted: Vec<bool> = pending.into_iter().map(|it| it.evicted().now_or_never().is_some()).collect();
    assert!(evicted[0] && !evicted[1..].contains(&true));
}

#[tokio::test(start_paused = true)]
async fn a_storm_queues_while_handshakes_complete_and_silence_does_not_block() {
    let mut handshakes = PendingHandshakes::default();
    let mut pending: Vec<Eviction> = (0..MAX_HANDSHAKES).map(|_| handshakes.begin()).collect();
    assert!(handshakes.has_room_or_stalls().now_or_never().is_some(), "all are silent");
    for _ in 0..3 {
        drop(pending.pop());
        assert!(handshakes.has_room_or_stalls().now_or_never().is_some());
        pending.push(handshakes.begin());
        assert!(timeout(Duration::from_millis(400), handshakes.has_room_or_stalls()).await.is_err());
    }
    assert!(
        timeout(Duration::from_millis(200), handshakes.has_room_or_stalls()).await.is_ok(),
        "they have stalled"
    );
}

#[tokio::test(start_paused = true)]
async fn the_idle_timeout_counts_from_the_last_restart() {
    let mut idle = IdleTimer::new(Duration::from_secs(10));
    for _ in 0..3 {
        assert!(timeout(Duration::from_secs(9), idle.restart()).await.is_err());
    }
    assert!(timeout(Duration::from_secs(11), idle.restart()).await.is_ok());
}
