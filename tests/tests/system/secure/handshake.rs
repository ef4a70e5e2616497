//! Who gets past the handshake of a closed cluster. The cases share one cluster.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use quorumkv_protocol::hello::{Hello, HelloReply, Role};
use quorumkv_protocol::login::{Credentials, LoginProof, ScramMessage};
use quorumkv_protocol::{ClusterId, ErrorCode};
use quorumkv_secure::scram::{Binding, Client, Hash, ServerProof};
use quorumkv_secure::{ClientTls, PLAIN_REFUSED, Secret, Trust, certs};
use quorumkv_tests::cluster::compare_states::check_serving;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use tokio::net::TcpStream;

use crate::secure::raw::{Raw, client_hello};

const PASSWORD: &str = "a-password-that-no-file-may-show";

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_and_users_get_past_the_handshake() -> Result<()> {
    let users = tempfile::NamedTempFile::new()?;
    fs::write(&users, format!("\"root\" \"{PASSWORD}\"\n"))?;
    let builder = Cluster::builder().secure().arg(format!("--users={}", users.path().display()));
    let cluster = builder.arg("--admins=admin,root").arg("--log=debug").start_with_zookeeper().await?;
    let anonymous = ClientTls::new(Trust::Authority(cluster.certs().ca()), None)?;
    check_serving(&cluster, &[0, 1, 2]).await?;
    silent_connections_keep_nobody_out(&cluster).await?;
    strangers_learn_nothing(&cluster, &anonymous).await?;
    no_other_certificate_makes_a_member(&cluster).await?;
    a_login_is_mutual(&cluster, &anonymous).await?;
    a_login_cannot_be_relayed(&cluster, &anonymous).await?;

    // TLS buffers much less than this, so an unflushed end would stall it.
    let large = vec![7; 3 << 20];
    cluster.client().put("large", large.clone()).await?;

    // A node without its data asks the others as a client, and receives its state over a link.
    cluster.kill(2)?;
    fs::remove_dir_all(cluster.data_dir(2))?;
    cluster.restart(&[2]).await?;
    check_serving(&cluster, &[2]).await?;
    ensure!(cluster.client_of(&[2]).get("large").await?.value.is_some_and(|found| found.value == large));
    cluster.end_without(&[PASSWORD]).await
}

/// The limit of pending handshakes is tested in `libs/replication/links`; here they are fewer than a test may open files.
async fn silent_connections_keep_nobody_out(cluster: &Cluster) -> Result<()> {
    let before = cluster.log(0)?.len();
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(cluster.endpoint(0)).await?);
    }
    check_serving(cluster, &[0]).await?;
    drop(silent);
    check_serving(cluster, &[0]).await?;
    let log = cluster.log(0)?;
    let is_about_them =
        |line: &&str| !line.contains("DEBUG") && (line.contains("TLS") || line.contains("refused"));
    let line = log[before..].lines().find(is_about_them);
    ensure!(line.is_none(), "{line:?}");
    Ok(())
}

/// They expect another cluster, because the refusal for that names this one. Loopback grants nothing.
async fn strangers_learn_nothing(cluster: &Cluster, anonymous: &ClientTls) -> Result<()> {
    let node = cluster.status(1).await?.node;
    for role in [client_hello().role, Role::Peer { node }, Role::Forwarder { node }] {
        let expected =
            if matches!(role, Role::Client { .. }) { "requires a login" } else { "no certificate" };
        let hello = Hello::new(Some(ClusterId::new(1)), role);
        for (tls, expected) in [(None, PLAIN_REFUSED), (Some(anonymous), expected)] {
            let (code, message) = Raw::connect(cluster.endpoint(0), tls).await?.refusal(&hello).await?;
            ensure!(code == ErrorCode::NotPermitted && message.contains(expected), "{hello:?}: {message}");
        }
    }
    let junk = Hello { credentials: vec![0xff; 9].into(), ..client_hello() };
    let (code, _) = Raw::connect(cluster.endpoint(0), Some(anonymous)).await?.refusal(&junk).await?;
    ensure!(code == ErrorCode::Malformed);
    Ok(())
}

async fn no_other_certificate_makes_a_member(cluster: &Cluster) -> Result<()> {
    certs::node(cluster.certs().root(), "elsewhere")?;
    let node = cluster.status(1).await?.node;
    for (folder, expected) in [("admin", "is not a node's"), ("elsewhere", "names only elsewhere")] {
        let tls = ClientTls::from_folder(cluster.certs().root().join(folder))?;
        for role in [Role::Peer { node }, Role::Forwarder { node }] {
            let mut raw = Raw::connect(cluster.endpoint(0), Some(&tls)).await?;
            let (code, message) = raw.refusal(&Hello::new(None, role)).await?;
            ensure!(code == ErrorCode::NotPermitted && message.contains(expected), "{folder}: {message}");
        }
    }
    let is_audited = async || {
        let log = cluster.audit_log(0)?;
        let line = log.lines().find(|line| line.contains("connect as a node") && line.contains("\"admin\""));
        line.map(drop).with_context(|| log.clone())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the refusal is audited", is_audited).await?)
}

fn begin(user: &str, password: &str, binding: Option<Binding>) -> (Client, Hello) {
    let (client, first) = Client::begin(Hash::Sha256, user, &Secret::new(password), binding);
    let credentials = Credentials::Scram { first: ScramMessage(first) };
    (client, client_hello().with_credentials(&credentials))
}

/// Takes a login up to its proof.
async fn prove(raw: &mut Raw, client: Client, hello: Hello) -> Result<(ServerProof, LoginProof)> {
    let HelloReply::Challenge(challenge) = raw.exchange(&hello).await? else {
        bail!("no challenge");
    };
    let (expected, proof) = client.respond(challenge.as_bytes())?;
    Ok((expected, LoginProof(ScramMessage(proof))))
}

async fn a_login_is_mutual(cluster: &Cluster, anonymous: &ClientTls) -> Result<()> {
    let mut refusals = Vec::new();
    for (user, password) in [("root", "not the password"), ("nobody", PASSWORD)] {
        let mut raw = Raw::connect(cluster.endpoint(0), Some(anonymous)).await?;
        let (client, hello) = begin(user, password, Binding::exporter(&raw.stream));
        let (_, proof) = prove(&mut raw, client, hello).await?;
        let (code, message) = raw.refusal(&proof).await?;
        ensure!(code == ErrorCode::NotPermitted, "{message}");
        refusals.push(message.replace(user, "NAME"));
    }
    ensure!(refusals[0] == refusals[1], "a refusal tells whether the user exists: {refusals:?}");

    let mut raw = Raw::connect(cluster.endpoint(0), Some(anonymous)).await?;
    let (client, hello) = begin("root", PASSWORD, Binding::exporter(&raw.stream));
    let (expected, proof) = prove(&mut raw, client, hello).await?;
    let HelloReply::Signature(signature) = raw.exchange(&proof).await? else {
        bail!("no signature");
    };
    expected.check(signature.as_bytes())?;
    ensure!(matches!(raw.receive().await?, HelloReply::Welcome(_)));
    raw.check_status().await
}

/// The right password fails if the login was made for another connection, or for none.
async fn a_login_cannot_be_relayed(cluster: &Cluster, anonymous: &ClientTls) -> Result<()> {
    let connect = async || Raw::connect(cluster.endpoint(1), Some(anonymous)).await;
    let (other, mut raw) = (connect().await?, connect().await?);
    let (client, hello) = begin("root", PASSWORD, Binding::exporter(&other.stream));
    let (_, proof) = prove(&mut raw, client, hello).await?;
    ensure!(raw.refusal(&proof).await?.0 == ErrorCode::NotPermitted);
    let (code, message) = connect().await?.refusal(&begin("root", PASSWORD, None).1).await?;
    ensure!(code == ErrorCode::NotPermitted && message.contains("tls-exporter"), "{message}");
    Ok(())
}
