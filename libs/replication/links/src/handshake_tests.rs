//! Who is admitted at a port for nodes, with real certificates.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use quorumkv_mutants::{Mutant, switch_for_this_thread};
use quorumkv_protocol::hello::Hello;
use quorumkv_protocol::membership::Member;
use quorumkv_secure::{ClientTls, Mode, PLAIN_REFUSED, Settings, Trust, alpn, certs};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::admission::NotANode;
use crate::dial::{Dialer, Opened, greet};
use crate::frames::HELLO_TIMEOUT;

const CLUSTER: u64 = 7;

/// The host of the listener.
const HOST: &str = "127.0.0.1";

/// The member that the configuration has at the host `kv2`, and a node that it does not have.
const MEMBER: u64 = 2;
const UNKNOWN: u64 = 9;

/// Accepts other members, tells them whether they are proven, and holds their connections.
struct Holder {
    security: Security,
    address_book: Arc<AddressBook>,
}

impl PeerHandler for Holder {
    type Client = ();

    fn identity(&self) -> LocalIdentity {
        LocalIdentity {
            node: NodeId::new(1),
            cluster: Some(ClusterId::new(CLUSTER)),
            committed: Version::ZERO,
        }
    }

    fn security(&self) -> &Security {
        &self.security
    }

    fn address_book(&self) -> &AddressBook {
        &self.address_book
    }

    async fn serve(&self, handshake: Handshake, _client: Option<()>) -> Result<(), ConnectionError> {
        let is_proven = handshake.is_proven_node;
        let handshake = match handshake.role {
            Role::Peer { node } | Role::Forwarder { node } => handshake.check_member(node).await?,
            Role::Client { .. } => handshake,
        };
        let (mut reader, mut writer) = handshake.accept().await?;
        frames::send(&mut writer, &is_proven).await?;
        reader.begin().await
    }
}

fn start(security: Security, max_connections: usize) -> (String, Arc<AddressBook>) {
    let listener = Listener::bind(Ipv4Addr::LOCALHOST.into(), 0).unwrap();
    let address = listener.address().to_string();
    let address_book = Arc::new(AddressBook::new());
    address_book.configure([&Member { node: NodeId::new(MEMBER), address: "kv2:1".to_owned() }].into_iter());
    let holder = Holder { security, address_book: Arc::clone(&address_book) };
    PeerListener::spawn(holder, listener, max_connections, &Tasks::default(), CancellationToken::new());
    (address, address_book)
}

fn peer(cluster: u64, node: u64) -> Hello {
    Hello::new(Some(ClusterId::new(cluster)), Role::Peer { node: NodeId::new(node) })
}

/// A Hello in each role, for this cluster.
fn hellos(cluster: u64, node: u64) -> [Hello; 3] {
    let node = NodeId::new(node);
    [Role::Peer { node }, Role::Forwarder { node }, Role::Client { name: "test".to_owned() }]
        .map(|role| Hello::new(Some(ClusterId::new(cluster)), role))
}

async fn connect(address: &str, cluster: u64, node: u64) -> Result<Opened, ConnectionError> {
    Dialer::default().connect(address, &peer(cluster, node), 1 << 10).await
}

/// Whether the connection was admitted as a proven node, or else the sentence.
async fn verdict(opened: impl Future<Output = Result<Opened, ConnectionError>>) -> Result<bool, String> {
    match opened.await {
        Ok((mut reader, _writer, _)) => Ok(frames::receive(&mut reader).await.unwrap()),
        Err(ConnectionError::Refused(sentence)) => Err(sentence),
        Err(error) => Err(error.to_string()),
    }
}

/// An authority, with the folders of [`HOST`], `kv2` and `kv3`.
struct Folders(TempDir);

impl Folders {
    fn new() -> Self {
        let folders = Self(tempfile::tempdir().unwrap());
        certs::init(folders.of(""), &[HOST, "kv2", "kv3"].map(str::to_owned)).unwrap();
        folders
    }

    fn of(&self, name: &str) -> PathBuf {
        self.0.path().join("certs").join(name)
    }

    fn dialer(&self, host: &str, address: Option<&str>) -> Dialer {
        Dialer::new(security(&self.of(host), Mode::Require, Mode::Require), address)
    }
}

fn security(folder: &Path, tls: Mode, login: Mode) -> Security {
    Security::open(Settings { tls, login, ..Settings::from_folder(folder) }).unwrap()
}

async fn as_client(tls: &ClientTls, address: &str, hello: &Hello) -> Result<Opened, ConnectionError> {
    greet(tls.handshake(TcpStream::connect(address).await?, HOST, alpn::QUORUMKV).await?, hello, 1 << 10)
        .await
}

#[tokio::test]
async fn another_cluster_and_a_copy_of_this_node_are_refused() {
    let (address, _) = start(Security::default(), 4);
    assert_eq!(verdict(connect(&address, CLUSTER, 2)).await, Ok(false));
    assert!(verdict(connect(&address, 8, 2)).await.is_err_and(|why| why.contains("belongs to cluster")));
    assert!(verdict(connect(&address, CLUSTER, 1)).await.is_err_and(|why| why.contains("itself")));
}

#[tokio::test]
async fn the_limit_evicts_a_silent_connection_and_holds_against_members() {
    let (address, _) = start(Security::default(), 2);
    let _member = connect(&address, CLUSTER, 2).await.unwrap();
    let _silent = TcpStream::connect(&address).await.unwrap();
    let _second =
        timeout(HELLO_TIMEOUT / 2, connect(&address, CLUSTER, 3)).await.expect("not kept out").unwrap();
    assert!(
        timeout(HELLO_TIMEOUT / 20, connect(&address, CLUSTER, 4)).await.is_err(),
        "served beyond the limit"
    );
}

/// The refused ones expect another cluster: the refusal for that would reveal this one.
#[tokio::test]
async fn in_every_mode_and_role_only_the_certificate_of_a_node_proves_one() {
    let folders = Folders::new();
    let admin = ClientTls::from_folder(folders.of("admin")).unwrap();
    let anonymous = ClientTls::new(Trust::Authority(folders.of("ca.pem")), None).unwrap();
    let (plain, node) = (Dialer::default(), folders.dialer("kv2", Some("kv2:1")));
    let modes = [Mode::Off, Mode::Allow, Mode::Require];
    for (tls, login) in modes.into_iter().flat_map(|tls| modes.map(|login| (tls, login))) {
        let (address, _) = start(security(&folders.of(HOST), tls, login), 64);
        for (ours, other) in hellos(CLUSTER, MEMBER).iter().zip(&hellos(8, MEMBER)) {
            let case = format!("{tls:?}, {login:?}, {:?}", ours.role);
            let (hello, expected) = match (tls, login) {
                (Mode::Require, _) => (other, Err(PLAIN_REFUSED.to_owned())),
                (_, Mode::Require) => (other, Err(NotANode::Plain.to_string())),
                _ => (ours, Ok(false)),
            };
            assert_eq!(verdict(plain.connect(&address, hello, 1 << 10)).await, expected, "{case}");
            if tls == Mode::Off {
                continue;
            }
            assert_eq!(verdict(node.connect(&address, ours, 1 << 10)).await, Ok(true), "{case}");
            for (client, why) in
                [(&admin, NotANode::ClientCertificate), (&anonymous, NotANode::NoCertificate)]
            {
                assert_eq!(verdict(as_client(client, &address, other)).await, Err(why.to_string()), "{case}");
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_has_to_name_the_stated_host_and_that_of_the_member() {
    let folders = Folders::new();
    let (address, address_book) = start(security(&folders.of(HOST), Mode::Require, Mode::Require), 64);
    let as_kv3 = async |stated, hello: &Hello| {
        verdict(folders.dialer("kv3", stated).connect(&address, hello, 1 << 10)).await
    };
    for hello in hellos(CLUSTER, UNKNOWN) {
        assert_eq!(as_kv3(Some("kv3:1"), &hello).await, Ok(true));
        let refused = as_kv3(Some("kv2:1"), &hello).await.unwrap_err();
        assert!(refused.contains("address is kv2:1, but its certificate names only kv3"), "{refused}");
    }
    for hello in &hellos(CLUSTER, MEMBER)[..2] {
        for stated in [None, Some("kv3:1")] {
            let refused = as_kv3(stated, hello).await.unwrap_err();
            assert!(refused.contains("is at kv2:1, but the certificate names only kv3"), "{refused}");
        }
    }
    address_book.register(&[(NodeId::new(MEMBER), "kv3:1".to_owned())].into());
    assert_eq!(as_kv3(Some("kv3:1"), &peer(CLUSTER, MEMBER)).await, Ok(true), "a member can move");
}

#[tokio::test]
async fn allow_falls_back_to_plain_only_if_the_other_side_has_no_tls() {
    let (folders, foreign) = (Folders::new(), Folders::new());
    let hello = peer(CLUSTER, MEMBER);
    let dial = async |tls, address: &str| {
        let dialer = Dialer::new(security(&folders.of("kv2"), tls, Mode::Off), None);
        verdict(dialer.connect(address, &hello, 1 << 10)).await
    };
    let (plain, _) = start(Security::default(), 64);
    assert_eq!(dial(Mode::Allow, &plain).await, Ok(false));
    assert!(dial(Mode::Require, &plain).await.is_err());
    // Both would take a plain connection.
    for folder in [foreign.of(HOST), folders.of("kv3")] {
        let (untrusted, _) = start(security(&folder, Mode::Allow, Mode::Off), 64);
        assert!(dial(Mode::Allow, &untrusted).await.is_err(), "{}", folder.display());
    }
}

#[tokio::test]
async fn connections_that_stall_in_tls_keep_no_node_out() {
    let folders = Folders::new();
    let (address, _) = start(security(&folders.of(HOST), Mode::Require, Mode::Require), 4);
    let mut stalled = Vec::new();
    for start in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00"].repeat(4) {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut stream, start).await.unwrap();
        stalled.push(stream);
    }
    let (dialer, hello) = (folders.dialer("kv2", None), peer(CLUSTER, MEMBER));
    assert_eq!(verdict(dialer.connect(&address, &hello, 1 << 10)).await, Ok(true));
}

#[test]
fn the_deliberate_bugs_are_found() {
    let modes = in_every_mode_and_role_only_the_certificate_of_a_node_proves_one as fn();
    for (mutant, test) in [
        (Mutant::ClientCertificateMakesNode, modes),
        (Mutant::LoginAvoidedAsNode, modes),
        (Mutant::MemberHostUnchecked, a_certificate_has_to_name_the_stated_host_and_that_of_the_member),
    ] {
        // The listener of such a test runs on the test's thread.
        switch_for_this_thread(Some(mutant));
        assert!(std::panic::catch_unwind(test).is_err(), "{mutant:?} is not found");
    }
}
