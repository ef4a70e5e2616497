//! The steps of programs that manage etcd (docs/testing/etcd.md#installers).

use std::fs;

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest,
    PutRequest, RangeRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};
use tokio::task::JoinSet;

use super::member::{CLIENT, EXTRA, Member, PEER};

/// Starts `a` alone, and adds `b` as a learner, as Talos and Gardener's sidecar do. Returns the id of `b`.
async fn grow(a: &mut Member, b: &mut Member, scheme: &str, flags: &str) -> Result<u64> {
    // A restored member has this URL until its installer updates it.
    a.spawn(
        ["http", scheme],
        &format!("{flags} --name=a --initial-advertise-peer-urls={scheme}://localhost:1"),
    )?;
    a.ready().await?;
    let (client, [a_url, b_url]) = (a.client(None).await?, [&*a, &*b].map(|it| it.url(scheme, PEER)));
    client.call(MemberUpdateRequest { id: a.id().await?, peer_urls: vec![a_url.clone()] }).await?;
    let addition = MemberAddRequest { peer_urls: vec![b_url.clone()], is_learner: true };
    let id = client.call(addition.clone()).await?.member.context("a member")?.id;
    assert_eq!(client.call(addition).await.err(), Some(Status::PEER_URLS_EXIST));
    let joining = format!("--name=b --initial-cluster-state=existing --initial-cluster=a={a_url},b={b_url}");
    b.spawn(["http", scheme], &format!("{flags} {joining}"))?;
    b.ready().await?;
    wait_until(WAIT_TIMEOUT, "it is promoted", async || client.call(MemberPromoteRequest { id }).await)
        .await?;
    Ok(id)
}

#[tokio::test(flavor = "multi_thread")]
async fn talos_adds_a_member_follows_its_new_address_and_lets_the_first_leave() -> Result<()> {
    let (mut a, mut b, certs) = (Member::new()?, Member::new()?, Certs::new()?);
    let flags =
        "--auto-tls=false --peer-auto-tls=false --peer-client-cert-auth=true --peer-cert-file=@/cert.pem \
        --peer-key-file=@/key.pem --peer-trusted-ca-file=@/ca.pem --experimental-initial-corrupt-check=true"
            .replace('@', &certs.node().to_string_lossy());
    let id = grow(&mut a, &mut b, "https", &flags).await?;

    // With data, Talos gives no --initial-… flag. It updates a member through that member, once it is
    // healthy.
    let (old, new) = (b.url("https", PEER), b.url("https", EXTRA));
    let moved = format!(
        "{flags} --name=b --initial-advertise-peer-urls= --listen-peer-urls=https://0.0.0.0:{}",
        b.address(EXTRA).port()
    );
    b.kill();
    b.spawn(["http", "https"], &moved)?;
    b.ready().await?;
    assert_eq!(b.peer_urls_of(id).await?, [old]);
    b.client(None).await?.call(MemberUpdateRequest { id, peer_urls: vec![new.clone()] }).await?;
    b.kill();
    b.spawn(["http", "https"], &moved)?;
    b.ready().await?;
    assert_eq!(a.peer_urls_of(id).await?, [new]);

    let (leaving, client) = (a.id().await?, a.client(None).await?);
    match client.call(MoveLeaderRequest { target_id: id }).await {
        Err(status) if status != Status::NOT_LEADER => return Err(status.into()),
        _ => {}
    }
    // Talos repeats a removal that is refused because the members have only just connected.
    let removal = wait_until(WAIT_TIMEOUT, "a healthy cluster", async || {
        match client.call(MemberRemoveRequest { id: leaving }).await {
            Err(status) if status == Status::UNHEALTHY => Err(status.to_string()),
            answer => Ok(answer),
        }
    });
    removal.await??;
    b.client(None).await?.call(PutRequest::new("k", "v")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bitnami_reads_from_the_log_whether_a_directory_is_still_a_members() -> Result<()> {
    const CONNECTED: &str = "established TCP streaming connection with remote peer";
    let (mut a, mut b, mut c) = (Member::new()?, Member::new()?, Member::new()?);
    let [a_url, b_url, c_url] = [&a, &b, &c].map(|member| member.url("http", PEER));
    let flags = |name: &str| format!("--name={name} --initial-cluster=a={a_url},b={b_url},c={c_url}");
    let verdict = async |c: &mut Member, line: &str| {
        c.kill();
        c.spawn(["http"; 2], &flags("c"))?;
        let log = wait_until(WAIT_TIMEOUT, line, async || {
            let log = c.file("stderr");
            if log.contains(line) { Ok(log) } else { Err(log) }
        });
        anyhow::Ok(log.await?)
    };
    for (member, name) in [(&mut a, "a"), (&mut b, "b"), (&mut c, "c")] {
        member.spawn(["http"; 2], &flags(name))?;
    }
    for member in [&a, &b, &c] {
        member.ready().await?;
    }
    let id = c.id().await?;
    let log = verdict(&mut c, CONNECTED).await?;
    ensure!(!log.contains("mismatch") && !log.contains("\"level\":\"fatal\""), "{log}");

    let dir = c.kill();
    a.client(None).await?.call(MemberRemoveRequest { id }).await?;
    let copy = std::process::Command::new("cp").args(["-a", "c.etcd", "copy"]).current_dir(&dir).status()?;
    ensure!(copy.success());
    ensure!(
        !verdict(&mut c, "the member has been permanently removed from the cluster")
            .await?
            .contains(CONNECTED)
    );

    // The other two begin a new cluster, as after a disaster.
    c.kill();
    fs::remove_dir_all(dir.join("c.etcd"))?;
    fs::rename(dir.join("copy"), dir.join("c.etcd"))?;
    fs::remove_dir_all(a.kill().join("a.etcd"))?;
    fs::remove_dir_all(b.kill().join("b.etcd"))?;
    a.spawn(["http"; 2], &flags("a"))?;
    b.spawn(["http"; 2], &flags("b"))?;
    a.ready().await?;
    ensure!(!verdict(&mut c, "\"error\":\"cluster ID mismatch\"").await?.contains(CONNECTED));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_manager_reads_data_through_unix_sockets_with_tls() -> Result<()> {
    let (mut member, certs) = (Member::new()?, Certs::new()?);
    member.spawn(["http"; 2], "--data-dir=data")?;
    member.ready().await?;
    member.client(None).await?.call(PutRequest::new("k", "v")).await?;

    let flags = "--data-dir=data --name=restore --force-new-cluster --logger=zap --strict-reconfig-check=true \
        --listen-client-urls=unixs://127.0.0.1:8002 --advertise-client-urls=unixs://127.0.0.1:8002 \
        --listen-peer-urls=unixs://127.0.0.1:8003 --initial-advertise-peer-urls=unixs://127.0.0.1:8003 \
        --initial-cluster=restore=unixs://127.0.0.1:8003 --client-cert-auth --cert-file=@/cert.pem --key-file=@/key.pem \
        --trusted-ca-file=@/client-ca.pem --peer-client-cert-auth --peer-cert-file=@/cert.pem --peer-key-file=@/key.pem \
        --peer-trusted-ca-file=@/ca.pem"
        .replace('@', &certs.node().to_string_lossy());
    // etcd-manager stops a member with SIGKILL, so the second start finds the files of the sockets.
    for _ in 0..2 {
        member.kill();
        member.spawn(["http"; 2], &flags)?;
        member.ready().await?;
    }
    // The client of these tests has only TCP.
    let (listener, socket) =
        (TcpListener::bind(member.address(CLIENT)).await?, member.path("127.0.0.1:8002"));
    let mut relay = JoinSet::new();
    relay.spawn(async move {
        copy_bidirectional(&mut listener.accept().await?.0, &mut UnixStream::connect(socket).await?).await
    });
    let client = Client::connect_tls(&member.url("https", CLIENT), &certs.tls_of("admin")?).await?;
    assert_eq!(client.call(RangeRequest::key("k")).await?.kvs[0].value, "v");
    Ok(())
}
