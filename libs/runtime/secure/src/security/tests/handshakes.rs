use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::certs;
use crate::connector::Trust;
use crate::failure::{FailureKind, TlsFailure};
use crate::identity::Caller;
use crate::settings::{Mode, Settings};

pub(super) const YEAR: i64 = 365 * 86_400;

pub(super) fn settings(identity: (PathBuf, PathBuf), nodes: &Pki, users: &Pki, names: &[&str]) -> Settings {
    let (cert, key) = identity;
    Settings {
        tls: Mode::Require,
        cert: Some(cert),
        key: Some(key),
        ca: Some(nodes.ca()),
        client_ca: Some(users.ca()),
        node_names: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Settings::default()
    }
}

pub(super) fn client(trusted: &Pki, identity: Option<(PathBuf, PathBuf)>) -> ClientTls {
    ClientTls::new(Trust::Authority(trusted.ca()), identity).unwrap()
}

/// As whom the server `kv1` sees a client.
pub(super) async fn caller(client: &ClientTls, server: &Security) -> String {
    match connect(client, "kv1", server).await.1.as_ref().map(Stream::caller) {
        Ok(Caller::Anonymous) => "anonymous".to_owned(),
        Ok(Caller::User(certificate)) => format!("user {}", certificate.common_name()),
        Ok(Caller::Node(certificate)) => format!("node {}", certificate.hosts()[0]),
        Ok(Caller::Unlisted(_)) => "unlisted".to_owned(),
        Err(_) => "refused".to_owned(),
    }
}

pub(super) fn failure(result: io::Result<Stream>) -> (FailureKind, String) {
    let error = result.unwrap_err();
    (TlsFailure::of(&error).unwrap_or_else(|| panic!("{error}")).kind, error.to_string())
}

#[tokio::test]
async fn the_folders_of_certs_make_nodes_and_users_even_after_a_renewal() {
    let dir = tempfile::tempdir().unwrap();
    certs::init(&dir, &["kv1".to_owned()]).unwrap();
    certs::node(&dir, "kv2").unwrap();
    certs::client(&dir, "kv3").unwrap();
    certs::renew(&dir).unwrap();
    let server = Security::open(Settings::from_folder(&dir.path().join("kv1"))).unwrap();
    let of = |name| ClientTls::from_folder(dir.path().join(name)).unwrap();
    assert_eq!(caller(&of("kv2"), &server).await, "node kv2");
    assert_eq!(caller(&of("kv3"), &server).await, "user kv3");
    let (near, far) = connect(&of("admin"), "kv1", &server).await;
    let (near, far) = (near.unwrap(), far.unwrap());
    assert_eq!((far.caller().user(), far.alpn()), (Some("admin"), Some(&b"quorumkv"[..])));
    assert_eq!(
        (near.exporter().unwrap(), near.end_point().unwrap()),
        (far.exporter().unwrap(), far.end_point().unwrap())
    );
}

#[tokio::test]
async fn a_clients_certificate_never_makes_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let root = Pki::new(dir.path(), "root", None);
    let own = root.issue("kv1", YEAR);
    let refusal = Security::open(settings(own.clone(), &root, &root, &[])).unwrap_err();
    assert!(refusal.to_string().contains("--tls-node-names"), "{refusal}");

    let shared = Security::open(settings(own.clone(), &root, &root, &["kv*"])).unwrap();
    assert_eq!(caller(&client(&root, Some(root.issue("kv2", YEAR))), &shared).await, "node kv2");
    assert_eq!(caller(&client(&root, Some(root.issue("web", YEAR))), &shared).await, "user web");
    assert_eq!(caller(&client(&root, None), &shared).await, "anonymous");

    // The chain of this user leads to the authority of the nodes too.
    let below = Pki::new(dir.path(), "below", Some(&root));
    let nested = Security::open(settings(own.clone(), &root, &below, &[])).unwrap();
    assert_eq!(caller(&client(&root, Some(below.issue("kv2", YEAR))), &nested).await, "user kv2");

    let other = Pki::new(dir.path(), "other", None);
    let separate = Security::open(settings(own, &root, &other, &["kv*"])).unwrap();
    assert_eq!(caller(&client(&root, Some(other.issue("kv2", YEAR))), &separate).await, "user kv2");
    assert_eq!(caller(&client(&root, Some(root.issue("admin", YEAR))), &separate).await, "unlisted");
}

#[tokio::test]
async fn each_failure_says_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users, foreign] = ["nodes", "users", "foreign"].map(|name| Pki::new(dir.path(), name, None));
    let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, &users, &[])).unwrap();
    let expired = Security::open(settings(nodes.issue("old", -60), &nodes, &users, &[])).unwrap();
    let (trusting, plain) = (client(&nodes, None), Security::default());
    for (client, host, server, kind, says) in [
        (
            &client(&foreign, None),
            "kv1",
            &server,
            FailureKind::Untrusted,
            "not signed by a trusted authority",
        ),
        (&trusting, "10.0.0.1", &server, FailureKind::Untrusted, "names kv1, not 10.0.0.1"),
        (&trusting, "old", &expired, FailureKind::Untrusted, "this machine's clock says 20"),
        (
            &client(&nodes, Some(foreign.issue("a", YEAR))),
            "kv1",
            &server,
            FailureKind::Rejected,
            "--tls-client-ca",
        ),
        (&client(&nodes, Some(users.issue("b", -60))), "kv1", &server, FailureKind::Rejected, "expired"),
    ] {
        let (found, message) = failure(connect(client, host, server).await.0);
        assert!(found == kind && message.contains(says), "{found:?}: {message}");
    }
    assert_eq!(server.statistics().failed_handshakes, 4);
    assert_eq!(failure(connect(&trusting, "kv1", &plain).await.0).0, FailureKind::NotTls);

    let (mut dialled, accepted) = socket_pair().await;
    dialled.write_all(b"\0plain").await.unwrap();
    assert!(matches!(server.accept(accepted, alpn::NONE).await, Err(AcceptError::Plain(_))));
    assert!(server.accept(socket_pair().await.1, alpn::NONE).await.is_err());
    assert_eq!(server.statistics().failed_handshakes, 4, "a check by TCP is no failure");
}

#[tokio::test]
async fn the_weaker_modes_of_libpq_leave_out_only_their_checks() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] = ["nodes", "users"].map(|name| Pki::new(dir.path(), name, None));
    let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, &users, &[])).unwrap();
    let accepts = async |trust, host, server| {
        connect(&ClientTls::new(trust, None).unwrap(), host, server).await.0.is_ok()
    };
    assert!(accepts(Trust::Anyone, "other", &server).await);
    assert!(accepts(Trust::AuthorityWithoutName(nodes.ca()), "other", &server).await);
    assert!(!accepts(Trust::AuthorityWithoutName(users.ca()), "kv1", &server).await);

    let key = dir.path().join("self-signed.key");
    fs::write(&key, nodes.issuer.key().serialize_pem()).unwrap();
    let self_signed = Security::open(settings((nodes.ca(), key), &nodes, &users, &[])).unwrap();
    assert!(accepts(Trust::AuthorityWithoutName(nodes.ca()), "kv1", &self_signed).await);
    assert!(!accepts(Trust::Authority(nodes.ca()), "kv1", &self_signed).await);
}

#[tokio::test]
async fn an_expiry_ends_the_connection_of_a_user_but_not_of_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] = ["nodes", "users"].map(|name| Pki::new(dir.path(), name, None));
    let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, &users, &[])).unwrap();
    let (_user, from_user) = connect(&client(&nodes, Some(users.issue("web", 600))), "kv1", &server).await;
    let (node, from_node) = connect(&client(&nodes, Some(nodes.issue("kv2", 300))), "kv1", &server).await;
    tokio::time::pause();
    assert!(from_user.unwrap().read_u8().await.unwrap_err().to_string().contains("expired"));
    let mut node = node.unwrap();
    node.write_u8(7).await.unwrap();
    node.flush().await.unwrap();
    assert_eq!(from_node.unwrap().read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn a_reload_changes_the_authority_and_survives_broken_files() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, old, new] = ["nodes", "old", "new"].map(|name| Pki::new(dir.path(), name, None));
    let (cert, key) = nodes.issue("kv1", YEAR);
    let server = Security::open(settings((cert.clone(), key.clone()), &nodes, &old, &[])).unwrap();
    let [ann, bob] =
        [old.issue("ann", YEAR), new.issue("bob", YEAR)].map(|files| client(&nodes, Some(files)));
    let callers = async || {
        server.reload();
        [caller(&ann, &server).await, caller(&bob, &server).await]
    };
    assert_eq!(callers().await, ["user ann", "refused"]);
    let both = old.issuer.pem() + &new.issuer.pem();
    fs::write(old.ca(), &both[..both.len() - 100]).unwrap();
    assert_eq!(callers().await, ["user ann", "refused"], "a half-written file");
    fs::write(old.ca(), both).unwrap();
    assert_eq!(callers().await, ["user ann", "user bob"]);
    fs::write(old.ca(), new.issuer.pem()).unwrap();
    assert_eq!(callers().await, ["refused", "user bob"]);

    let (before, failed) = (server.statistics().certificate_expiry, server.statistics().failed_reloads);
    let renewed = nodes.issue("kv1.new", 2 * YEAR);
    fs::copy(renewed.0, cert).unwrap();
    assert_eq!(callers().await, ["refused", "user bob"], "a key that does not fit");
    assert!(server.statistics().failed_reloads > failed);
    fs::copy(renewed.1, key).unwrap();
    server.reload();
    assert!(
        connect(&bob, "kv1.new", &server).await.0.is_ok() && server.statistics().certificate_expiry > before
    );
}

#[tokio::test]
async fn allow_falls_back_to_plain_but_never_after_a_bad_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] = ["nodes", "users"].map(|name| Pki::new(dir.path(), name, None));
    let open = |name, tls| {
        Security::open(Settings { tls, ..settings(nodes.issue(name, YEAR), &nodes, &users, &[]) }).unwrap()
    };
    let attempt = async |from: Mode, to: Security| {
        let dials = AtomicUsize::new(0);
        let dial = || async {
            dials.fetch_add(1, Ordering::Relaxed);
            let ((dialled, accepted), to) = (socket_pair().await, to.clone());
            tokio::spawn(async move { to.accept(accepted, alpn::QUORUMKV).await });
            Ok(dialled)
        };
        let connected = open("kv1", from).connect("kv2", dial).await;
        (connected.ok().map(|stream| stream.is_tls()), dials.into_inner())
    };
    assert_eq!(attempt(Mode::Allow, open("kv2", Mode::Allow)).await, (Some(true), 1));
    assert_eq!(attempt(Mode::Allow, Security::default()).await, (Some(false), 2));
    assert_eq!(attempt(Mode::Allow, open("kv3", Mode::Allow)).await, (None, 1));
    assert_eq!(attempt(Mode::Require, Security::default()).await, (None, 1));
}
