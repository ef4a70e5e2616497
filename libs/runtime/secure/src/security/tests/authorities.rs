use rcgen::{DnValue, ExtendedKeyUsagePurpose, GeneralSubtree, NameConstraints};

use super::handshakes::{YEAR, caller, client, failure, settings};
use super::*;
use crate::pki::tests::sample;

fn days(count: i64) -> OffsetDateTime {
    OffsetDateTime::now_utc() + Duration::days(count)
}

fn warnings(server: &Security) -> String {
    server.material().unwrap().warnings().join("\n")
}

#[tokio::test]
async fn an_authority_vouches_only_within_its_dates_and_constraints() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = Pki::new(dir.path(), "nodes", None);
    let cases: [(&str, Change); 6] = [
        ("expired", |it| it.not_after = days(-1)),
        ("early", |it| it.not_before = days(1)),
        ("mail", |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection]),
        ("leaf", |it| it.is_ca = IsCa::ExplicitNoCa),
        ("flat", |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))),
        ("constrained", |it| {
            let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".to_owned())];
            it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        }),
    ];
    for (name, change) in cases {
        let root = Pki::with(dir.path(), name, None, change);
        let namesake = Pki::new(&root.dir, name, None);
        fs::write(root.ca(), namesake.issuer.pem() + &root.issuer.pem()).unwrap();
        let below = Pki::new(&root.dir, "below", Some(&root));
        let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, &root, &[])).unwrap();
        assert_eq!(
            caller(&client(&nodes, Some(below.issue("ann", YEAR))), &server).await,
            "refused",
            "{name}"
        );
        let server = Security::open(settings(below.issue("kv1", YEAR), &root, &nodes, &[])).unwrap();
        assert!(
            failure(connect(&client(&root, None), "kv1", &server).await.0).1.contains("authority"),
            "{name}"
        );
        let warned = warnings(&server);
        assert!(
            warned.starts_with("this server's certificate") && !warned.contains("not signed"),
            "{warned}"
        );
    }
}

#[tokio::test]
async fn names_within_the_constraints_of_any_issuer_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let root = Pki::new(dir.path(), "root", None);
    let below = Pki::with(dir.path(), "below", Some(&root), |it| {
        let permitted_subtrees = vec![
            GeneralSubtree::Rfc822Name("corp.example".to_owned()),
            GeneralSubtree::DnsName("etcd".to_owned()),
        ];
        it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    let server = Security::open(settings(below.issue("*.etcd", YEAR), &root, &root, &["kv*"])).unwrap();
    for (address, is_accepted) in [("ann@corp.example", true), ("ann@other.example", false)] {
        let names = vec![rcgen::SanType::Rfc822Name(address.try_into().unwrap())];
        let ann = client(&root, Some(below.issue_with("ann", |it| it.subject_alt_names.clone_from(&names))));
        assert_eq!(connect(&ann, "etcd-1.etcd", &server).await.0.is_ok(), is_accepted, "{address}");
    }
}

#[tokio::test]
async fn a_broken_certificate_holds_up_neither_a_revocation_nor_the_removal_of_an_authority() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users, old] = ["nodes", "users", "old"].map(|name| Pki::new(dir.path(), name, None));
    fs::write(users.ca(), users.issuer.pem() + &old.issuer.pem()).unwrap();
    let (own, list) = (nodes.issue("kv1", YEAR), dir.path().join("revoked.pem"));
    let mut settings = settings(own.clone(), &nodes, &users, &[]);
    (settings.revocations, settings.may_lack_revocations) = (Some(list.clone()), true);
    let server = Security::open(settings).unwrap();
    let stolen = users.issue("ann", YEAR);
    let clients =
        [stolen.clone(), old.issue("bob", YEAR), users.issue("eve", YEAR)].map(|it| client(&nodes, Some(it)));
    let (_open, accepted) = connect(&clients[0], "kv1", &server).await;
    assert_eq!(caller(&clients[1], &server).await, "user bob");

    fs::write(own.0, "incomplete").unwrap();
    fs::write(users.ca(), users.issuer.pem()).unwrap();
    fs::copy(stolen.0, list).unwrap();
    server.reload();
    for (client, expected) in clients.iter().zip(["refused", "refused", "user eve"]) {
        assert_eq!(caller(client, &server).await, expected);
    }
    assert!(accepted.unwrap().read_u8().await.unwrap_err().to_string().contains("revoked"));
}

#[tokio::test]
async fn a_node_ends_and_opens_no_connection_to_a_revoked_one() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] = ["nodes", "users"].map(|name| Pki::new(dir.path(), name, None));
    let (stolen, list) = (nodes.issue("kv2", YEAR), dir.path().join("revoked.pem"));
    let follower = Security::open(settings(stolen.clone(), &nodes, &users, &[])).unwrap();
    let mut settings = settings(nodes.issue("kv1", YEAR), &nodes, &users, &[]);
    (settings.revocations, settings.may_lack_revocations) = (Some(list.clone()), true);
    let leader = Security::open(settings).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = async || {
        let dial = || TcpStream::connect(listener.local_addr().unwrap());
        let accept = async { follower.accept(listener.accept().await.unwrap().0, alpn::QUORUMKV).await };
        tokio::join!(leader.connect("kv2", dial), accept)
    };
    let (opened, _accepted) = open().await;
    fs::copy(stolen.0, list).unwrap();
    leader.reload();
    assert!(opened.unwrap().read_u8().await.unwrap_err().to_string().contains("revoked"));
    assert!(open().await.0.unwrap_err().to_string().contains("revoked"));
}

#[tokio::test]
async fn the_end_of_an_authority_is_announced_unless_it_was_renewed() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] =
        ["nodes", "users"].map(|name| Pki::with(dir.path(), name, None, |it| it.not_after = days(1)));
    let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, &users, &[])).unwrap();
    assert!(server.statistics().certificate_expiry.unwrap() < days(2));
    assert!(warnings(&server).contains("\"nodes\" in --tls-ca expires at"));
    let accepted = connect(&client(&nodes, Some(users.issue("ann", YEAR))), "kv1", &server).await.1.unwrap();
    assert!(accepted.caller().certificate().unwrap().user_until.unwrap() < days(2));

    let renewed = authority("nodes").self_signed(nodes.issuer.key()).unwrap();
    fs::write(nodes.ca(), nodes.issuer.pem() + &renewed.pem()).unwrap();
    server.reload();
    assert!(server.statistics().certificate_expiry.unwrap() > days(300));
    assert!(warnings(&server).starts_with("the authority \"users\" in --tls-client-ca expires at"));
}

#[tokio::test]
async fn a_certificate_that_others_would_refuse_does_not_replace_a_good_one() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, users] = ["nodes", "users"].map(|name| Pki::new(dir.path(), name, None));
    let (cert, key) = nodes.issue("kv1", YEAR);
    let server = Security::open(settings((cert.clone(), key.clone()), &nodes, &users, &[])).unwrap();
    assert_eq!(warnings(&server), "");
    let cases: [(&Pki, Change, &str); 5] = [
        (&nodes, |it| it.not_after = days(-1), "expired"),
        (&nodes, |it| it.not_before = days(1), "valid from"),
        (&nodes, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], "clientAuth"),
        (&nodes, |it| it.subject_alt_names.clear(), "names no host"),
        (&users, |_| (), "not signed by --tls-ca"),
    ];
    for (pki, change, cause) in cases {
        let bad = pki.issue_with("bad", change);
        fs::copy(&bad.0, &cert).unwrap();
        fs::copy(&bad.1, &key).unwrap();
        server.reload();
        assert_eq!(caller(&server.node_tls().unwrap(), &server).await, "node kv1", "{cause}");
        assert!(
            warnings(&Security::open(settings(bad, &nodes, &users, &[])).unwrap()).contains(cause),
            "{cause}"
        );
    }
}

#[tokio::test]
async fn a_user_is_recognised_in_any_form_that_etcd_accepts() {
    let dir = tempfile::tempdir().unwrap();
    let root = Pki::new(dir.path(), "root", None);
    let server = Security::open(settings(root.issue("kv1", YEAR), &root, &root, &["kv*"])).unwrap();
    let cases: [(Change, &str); 6] = [
        (
            |it| it.distinguished_name.push(DnType::CommonName, DnValue::Ia5String("a@b".parse().unwrap())),
            "user a@b",
        ),
        (
            |it| it.distinguished_name.push(DnType::CommonName, DnValue::BmpString("zoë".parse().unwrap())),
            "user zoë",
        ),
        (|it| it.serial_number = Some(vec![0x7b; 32].into()), "user ann"),
        (|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "user ann"),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any], "user ann"),
        (|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], "refused"),
    ];
    for (change, expected) in cases {
        assert_eq!(caller(&client(&root, Some(root.issue_with("ann", change))), &server).await, expected);
    }
    let any = Pki::with(dir.path(), "any", Some(&root), |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    });
    assert_eq!(caller(&client(&root, Some(any.issue("ann", YEAR))), &server).await, "user ann");
    let weak = client(&root, Some((sample("rsa-sha1.pem"), sample("p256.key"))));
    assert!(failure(connect(&weak, "kv1", &server).await.0).1.contains("signature by SHA-1"));
}

#[tokio::test]
async fn where_no_node_connects_a_node_is_a_user_only_by_the_authority_of_users() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, other] = ["nodes", "other"].map(|name| Pki::new(dir.path(), name, None));
    for (users, expected) in [(&nodes, Some("kv2")), (&other, None)] {
        let server = Security::open(settings(nodes.issue("kv1", YEAR), &nodes, users, &["kv*"])).unwrap();
        let stream =
            connect(&client(&nodes, Some(nodes.issue("kv2", YEAR))), "kv1", &server).await.1.unwrap();
        assert!(stream.caller().why_no_user().unwrap().contains("node's certificate"));
        assert_eq!(stream.without_nodes().caller().user(), expected);
    }
}
