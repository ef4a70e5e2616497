//! Connections by name, with a name server that the test controls.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex};

use tokio::time::{sleep, timeout};

use super::*;
use crate::race::tests::silent;

/// The deadline of what must not wait for a silent name server, which waits forever.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Answers(SocketAddr),
    Fails,
    Silent,
}

struct NameServer {
    mode: Mutex<Mode>,
    changed: Condvar,
    queries: AtomicUsize,
}

impl NameServer {
    fn start(mode: Mode) -> (Arc<Self>, Arc<Resolver>) {
        let server = Arc::new(Self { mode: Mutex::new(mode), changed: Condvar::new(), queries: 0.into() });
        let asked = Arc::clone(&server);
        let resolver = Resolver::new(move |_| {
            asked.queries.fetch_add(1, Ordering::SeqCst);
            let mode = asked.changed.wait_while(asked.mode.lock().unwrap(), |mode| *mode == Mode::Silent);
            match *mode.unwrap() {
                Mode::Answers(address) => Ok(vec![address]),
                Mode::Fails | Mode::Silent => Err(io::Error::other("SERVFAIL")),
            }
        });
        (server, resolver)
    }

    fn set(&self, mode: Mode) {
        *self.mode.lock().unwrap() = mode;
        self.changed.notify_all();
    }
}

const HERE: Mode = Mode::Answers(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0));

/// An address to which every TCP connection fails at once, without a packet.
const NOWHERE: Mode = Mode::Answers(SocketAddr::new(IpAddr::V4(Ipv4Addr::BROADCAST), 0));

fn listener() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

async fn reach(resolver: &Arc<Resolver>, port: u16) -> io::Result<TcpStream> {
    timeout(DEADLINE, connect_by_name(resolver, "kv.test", port, RESOLUTION_DELAY))
        .await
        .expect("it waited for the name server")
}

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, waiting).await.expect("the condition holds in time");
}

#[tokio::test]
async fn the_last_known_address_serves_while_lookups_fail_or_hang() {
    let ((_listener, port), (server, resolver)) = (listener(), NameServer::start(Mode::Fails));
    assert_eq!(reach(&resolver, port).await.unwrap_err().to_string(), "SERVFAIL");
    server.set(HERE);
    reach(&resolver, port).await.unwrap();
    server.set(Mode::Silent);
    for _ in 0..20 {
        reach(&resolver, port).await.unwrap();
    }
    until(|| server.queries.load(Ordering::SeqCst) >= 3).await;
    assert_eq!(server.queries.load(Ordering::SeqCst), 3, "all connections share the lookup that hangs");
    server.set(Mode::Fails);
    reach(&resolver, port).await.unwrap();
}

#[tokio::test]
async fn a_refusal_is_reported_while_the_lookup_hangs() {
    let ((listener, port), (server, resolver)) = (listener(), NameServer::start(HERE));
    reach(&resolver, port).await.unwrap();
    drop(listener);
    server.set(Mode::Silent);
    assert_eq!(reach(&resolver, port).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    server.set(Mode::Fails);
}

#[tokio::test]
async fn a_new_address_replaces_the_known_one() {
    let ((_listener, port), (server, resolver)) = (listener(), NameServer::start(NOWHERE));
    reach(&resolver, port).await.unwrap_err();
    server.set(HERE);
    resolver.look_up("kv.test").1.answer().await.unwrap();
    server.set(Mode::Fails);
    reach(&resolver, port).await.unwrap();
}

#[tokio::test]
async fn a_name_is_followed_while_its_old_address_hangs() {
    // A name server forgets a removed container, or answers from its cache.
    for meanwhile in [Mode::Fails, HERE] {
        let ((old, _held), (server, resolver)) = (silent(), NameServer::start(HERE));
        let new = SocketAddr::from(([127, 0, 0, 3], old.port()));
        resolver.look_up("kv.test").1.answer().await.unwrap();
        let relocate = async {
            for mode in [meanwhile, Mode::Answers(new)] {
                server.set(mode);
                let before = server.queries.load(Ordering::SeqCst);
                until(|| server.queries.load(Ordering::SeqCst) >= before + 2).await;
            }
            // The new address has refused a connection by now.
            TcpListener::bind(new).unwrap()
        };
        let (_listener, connected) = tokio::join!(relocate, reach(&resolver, old.port()));
        assert_eq!(connected.unwrap().peer_addr().unwrap(), new);
    }
}

#[tokio::test]
async fn polls_share_a_recent_lookup() {
    let (server, resolver) = NameServer::start(HERE);
    for (max_age, queries) in [(Duration::MAX, 1), (Duration::MAX, 1), (Duration::ZERO, 2)] {
        resolver.poll("kv.test", max_age).answer().await.unwrap();
        assert_eq!(server.queries.load(Ordering::SeqCst), queries);
    }
}

#[tokio::test]
async fn many_names_that_hang_take_a_bounded_number_of_threads_and_all_get_an_answer() {
    let (server, resolver) = NameServer::start(Mode::Silent);
    let lookups: Vec<_> = (0..200).map(|n| resolver.look_up(&format!("n{n}.test")).1).collect();
    until(|| server.queries.load(Ordering::SeqCst) >= 32).await;
    assert_eq!(server.queries.load(Ordering::SeqCst), 32);
    server.set(HERE);
    for mut lookup in lookups {
        lookup.answer().await.unwrap();
    }
}

#[tokio::test]
async fn addresses_survive_a_restart_and_a_damaged_file_is_harmless() {
    let ((_listener, port), directory) = (listener(), tempfile::tempdir().unwrap());
    let path = directory.path().join("addresses");
    std::fs::write(&path, b"\xff\x00 junk\nother.test [fe80::1%2]:0\nkv.test 127.0.0.1:0").unwrap();
    let (server, resolver) = NameServer::start(Mode::Fails);
    resolver.persist_in(path.clone());
    reach(&resolver, port).await.expect_err("a line that is cut short is not used");
    server.set(HERE);
    reach(&resolver, port).await.unwrap();
    let expected = quorumkv_files::checksum::add(b"kv.test 127.0.0.1:0\nother.test [fe80::1%2]:0\n");
    until(|| std::fs::read(&path).unwrap() == expected).await;
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let (server, restarted) = NameServer::start(Mode::Silent);
    restarted.persist_in(path);
    reach(&restarted, port).await.unwrap();
    server.set(Mode::Fails);
}

#[tokio::test]
async fn a_file_that_cannot_be_written_does_not_affect_connections() {
    let ((_listener, port), directory) = (listener(), tempfile::tempdir().unwrap());
    let (server, resolver) = NameServer::start(HERE);
    resolver.persist_in(directory.path().join("absent").join("addresses"));
    reach(&resolver, port).await.unwrap();
    server.set(Mode::Fails);
    reach(&resolver, port).await.unwrap();
}

#[tokio::test]
async fn a_slow_name_server_wins_over_the_last_address_of_a_service() {
    let old = TcpListener::bind("127.0.0.2:0").unwrap();
    let port = old.local_addr().unwrap().port();
    let new = TcpListener::bind(("127.0.0.3", port)).unwrap();
    let (server, resolver) = NameServer::start(Mode::Answers(old.local_addr().unwrap()));
    reach(&resolver, port).await.unwrap();
    server.set(Mode::Silent);
    let answer_late = async {
        sleep(4 * RESOLUTION_DELAY).await;
        server.set(Mode::Answers(new.local_addr().unwrap()));
    };
    let connect = connect_by_name(&resolver, "kv.test", port, service_delay(&resolver, "kv.test"));
    let (connected, ()) = tokio::join!(connect, answer_late);
    assert_eq!(connected.unwrap().peer_addr().unwrap(), new.local_addr().unwrap());

    server.set(Mode::Fails);
    reach(&resolver, port).await.unwrap();
    until(|| service_delay(&resolver, "kv.test") == RESOLUTION_DELAY).await;
}
