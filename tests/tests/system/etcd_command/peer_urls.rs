//! Members with several peer URLs, and with changing ones.

use anyhow::{Result, ensure};
use quorumkv_etcd::messages::{MemberAddRequest, MemberUpdateRequest, PutRequest, SnapshotRequest};
use quorumkv_etcd::status::Status;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, kvd_binary, wait_until};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::member::{EXTRA, Member, PEER};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[tokio::test(flavor = "multi_thread")]
async fn members_move_to_https_and_back_one_at_a_time() -> Result<()> {
    let (mut members, certs) = ([Member::new()?, Member::new()?, Member::new()?], Certs::new()?);
    let [a, b, c] = members.each_ref().map(|member| member.url("http", PEER));
    let first = format!("--initial-cluster=a={a},b={b},c={c}");
    for (member, name) in members.iter_mut().zip(NAMES) {
        member.spawn(["http"; 2], &format!("{first} --name={name}"))?;
    }
    for member in &members {
        member.ready().await?;
    }
    let tls = "--peer-client-cert-auth --peer-cert-file=@/cert.pem --peer-key-file=@/key.pem --peer-trusted-ca-file=@/ca.pem"
        .replace('@', &certs.node().to_string_lossy());
    // Each step has a member, and the schemes of its two ports. The first three hand out the certificates.
    let (plain, both, secure) = (&["http"][..], &["http", "https"][..], &["https"][..]);
    let steps =
        [(0, plain), (1, plain), (2, plain), (0, secure), (1, both), (2, secure), (1, secure), (0, plain)];
    for (at, schemes) in steps {
        let urls: Vec<_> =
            schemes.iter().zip([PEER, EXTRA]).map(|(scheme, port)| members[at].url(scheme, port)).collect();
        let id = members[at].id().await?;
        members[(at + 1) % 3]
            .client(None)
            .await?
            .call(MemberUpdateRequest { id, peer_urls: urls.clone() })
            .await?;
        assert_eq!(members[(at + 2) % 3].peer_urls_of(id).await?, urls);
        members[at].kill();
        let flags = format!("{first} {tls} --name={} --listen-peer-urls={}", NAMES[at], urls.join(","));
        members[at].spawn(["http"; 2], &flags)?;
        members[at].ready().await?;
        for member in &members {
            member.client(None).await?.call(PutRequest::new("k", "v")).await?;
            assert_eq!(member.peer_urls_of(id).await?, urls);
        }
    }

    // Whoever takes the place of an https member is spoken to only in TLS, also by a member that listens on
    // http.
    members[2].kill();
    members[0].kill();
    let impostor = TcpListener::bind(members[2].address(PEER)).await?;
    members[0].spawn(["http"; 2], &format!("{first} {tls} --name=a"))?;
    let handshakes = async {
        loop {
            if let Ok(byte) = impostor.accept().await?.0.read_u8().await {
                ensure!(byte == 0x16, "a plain connection");
            }
        }
    };
    tokio::select! {
        failed = handshakes => failed,
        ready = members[0].ready() => ready,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_fail_over_to_their_second_urls() -> Result<()> {
    let mut members = [Member::new()?, Member::new()?];
    // The first network is a relay to the peer port, and the second has Unix sockets, which sort after it.
    let mut network = JoinSet::new();
    for member in &members {
        network.spawn(relay(TcpListener::bind(member.address(EXTRA)).await?, member.address(PEER)));
    }
    let urls = members
        .each_ref()
        .map(|it| [it.url("http", EXTRA), format!("unix://{}", it.path("peers").display())]);
    let [[a1, a2], [b1, b2]] = &urls;
    for ((member, name), [first, second]) in members.iter_mut().zip(NAMES).zip(&urls) {
        let flags = format!(
            "--name={name} --initial-cluster=a={a1},a={a2},b={b1},b={b2} --initial-advertise-peer-urls={first},{second} \
             --listen-peer-urls={},{second}",
            member.url("http", PEER)
        );
        member.spawn(["http"; 2], &flags)?;
    }
    for member in &members {
        member.ready().await?;
    }
    assert_eq!(members[0].peer_urls_of(members[1].id().await?).await?, urls[1]);
    let taken = MemberAddRequest { peer_urls: vec![b2.clone()], is_learner: true };
    assert_eq!(members[0].client(None).await?.call(taken).await.err(), Some(Status::PEER_URLS_EXIST));

    network.shutdown().await;
    for member in &members {
        let client = member.client(None).await?;
        wait_until(WAIT_TIMEOUT, "it writes", async || client.call(PutRequest::new("k", "v")).await).await?;
    }
    Ok(())
}

async fn relay(listener: TcpListener, to: std::net::SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((mut from, _)) = listener.accept().await {
        connections
            .spawn(async move { copy_bidirectional(&mut from, &mut TcpStream::connect(to).await?).await });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_restored_without_an_address_takes_that_of_its_flags() -> Result<()> {
    let mut member = Member::new()?;
    let url = member.url("http", PEER);
    let flags = format!("--name=a --initial-cluster=a={url}");
    member.spawn(["http"; 2], &flags)?;
    member.ready().await?;
    let (mut sender, mut parts) = member.client(None).await?.stream::<SnapshotRequest>().await?;
    sender.send(SnapshotRequest {}).await?;
    drop(sender);
    let mut snapshot = Vec::new();
    while let Some(part) = parts.next().await? {
        snapshot.extend(part.blob);
    }
    std::fs::write(member.path("snapshot.db"), snapshot)?;
    std::fs::create_dir_all(member.path("restored/member"))?;
    let mut restore = std::process::Command::new(kvd_binary()?);
    restore.args(["restore", "snapshot.db", "--to", "restored/member/kvd"]).current_dir(member.kill());
    let restored = restore.output()?;
    ensure!(restored.status.success(), "{restored:?}");

    member.spawn(["http"; 2], &format!("{flags} --data-dir=restored"))?;
    member.ready().await?;
    let id = member.id().await?;
    let is_listed = async || {
        let listed = member.peer_urls_of(id).await?;
        ensure!(listed == [url.clone()], "{listed:?}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "it is listed at its URL", is_listed).await?)
}
