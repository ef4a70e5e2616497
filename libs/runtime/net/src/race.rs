//! Connects to one of several addresses, some of which may be silent.
//!
//! Attempts start at staggered times and run concurrently; the first to succeed wins (RFC 8305, "Happy
//! Eyeballs"). Sequential attempts would take minutes if packets are dropped.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The delay before the next attempt starts, as RFC 8305 recommends.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to whichever address answers first. There must be at least one.
pub(crate) async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    match addresses[..] {
        [only] => TcpStream::connect(only).await,
        _ => race(interleave(addresses)).await,
    }
}

/// Interleaves IPv6 and IPv4, because a family often fails as a whole. The system's first choice stays first.
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let Some(first) = addresses.first().copied() else { return addresses };
    let count = addresses.len();
    let (preferred, other): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == first.is_ipv6());
    let (mut preferred, mut other) = (preferred.into_iter(), other.into_iter());
    let mut interleaved = Vec::with_capacity(count);
    while interleaved.len() < count {
        interleaved.extend(preferred.next());
        interleaved.extend(other.next());
    }
    interleaved
}

async fn race(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut waiting = addresses.into_iter();
    let mut attempts: JoinSet<io::Result<TcpStream>> = JoinSet::new();
    let mut failure: Option<io::Error> = None;
    let mut next = Instant::now();
    loop {
        tokio::select! {
            Some(attempt) = attempts.join_next() => match attempt? {
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    let is_more_specific = error.kind() == io::ErrorKind::ConnectionRefused;
                    if is_more_specific || failure.is_none() {
                        failure = Some(error);
                    }
                    next = Instant::now();
                }
            },
            () = sleep_until(next), if waiting.len() > 0 => {
                attempts.extend(waiting.next().map(TcpStream::connect));
                next = Instant::now() + HEAD_START;
            }
            else => return Err(failure.expect("an attempt was made for each address, and none is left")),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use socket2::{Domain, Socket, Type};

    use super::*;

    fn addresses(text: &[&str]) -> Vec<SocketAddr> {
        text.iter().map(|address| address.parse().expect("an address")).collect()
    }

    /// An unresponsive address: its accept queue is full, so the kernel drops further connections.
    pub(crate) fn silent() -> (SocketAddr, Vec<Socket>) {
        let socket = || Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let listener = socket();
        listener.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a port");
        listener.listen(0).expect("it listens");
        let address = listener.local_addr().expect("its address");
        let mut held = vec![listener];
        for _ in 0..4 {
            let stream = socket();
            stream.set_nonblocking(true).expect("it does not wait");
            // It is connected, or never will be.
            let _ = stream.connect(&address);
            held.push(stream);
        }
        (address.as_socket().expect("an IPv4 address"), held)
    }

    fn listening() -> (SocketAddr, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        (listener.local_addr().expect("its address"), listener)
    }

    #[tokio::test]
    async fn an_unresponsive_address_only_delays_the_connection() {
        let ((silent, _held), (listening, _listener)) = (silent(), listening());
        let begun = Instant::now();
        let stream = race(vec![silent, silent, listening]).await.expect("the third is there");
        assert_eq!(stream.peer_addr().expect("it is connected"), listening);
        assert!(begun.elapsed() >= 2 * HEAD_START, "the silent ones were tried first");
    }

    #[test]
    fn families_are_interleaved_starting_with_the_preferred_one() {
        let given = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1"]);
        let interleaved = addresses(&["[::1]:1", "127.0.0.1:1", "[::2]:1", "[::3]:1"]);
        assert_eq!(interleave(given), interleaved);
        assert_eq!(interleave(Vec::new()), []);
    }

    mod timed {
        use super::*;

        #[tokio::test]
        async fn a_refusing_address_is_skipped_at_once_and_reported_if_all_fail() {
            let (gone, _) = listening();
            let (listening, _listener) = listening();
            let begun = Instant::now();
            race(vec![gone, gone, listening]).await.expect("the third is there");
            assert!(begun.elapsed() < 2 * HEAD_START, "it waited for an address that had refused");
            // Nothing can be sent from this machine to an address of this kind.
            let nowhere = addresses(&["255.255.255.255:1"])[0];
            for all in [vec![gone, nowhere], vec![nowhere, gone]] {
                assert_eq!(race(all).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            }
        }
    }
}
