use std::net::Ipv4Addr;

use tokio::io::AsyncReadExt;
use tokio::time::timeout;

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

#[tokio::test(start_paused = true)]
async fn the_idle_timeout_counts_from_the_last_restart() {
    let mut idle = IdleTimer::new(Duration::from_secs(10));
    for _ in 0..3 {
        assert!(timeout(Duration::from_secs(9), idle.restart()).await.is_err());
    }
    assert!(timeout(Duration::from_secs(11), idle.restart()).await.is_ok());
}
