//! Ensembles of keeperd: servers are killed and come back, and clients of the others do not notice.

use std::collections::BTreeSet;
use std::io::Write;
use std::str::Split;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::keeperd::Keeperd;
use zookeeper_client::{Acls, Client, CreateMode, EnsembleUpdate, Error};

/// The deadline for a server to log a problem.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The writes of each client in a row.
const WRITES: usize = 10;

pub(super) async fn connect(server: &Keeperd) -> Result<Client> {
    let connector = Client::connector().with_session_timeout(Duration::from_secs(10));
    Ok(connector.connect(&server.address()).await?)
}

fn leader(servers: &[Keeperd]) -> Result<usize> {
    servers.iter().position(Keeperd::is_leader).context("no server is the leader")
}

/// The epoch: the upper half of the last zxid.
fn elections(server: &Keeperd) -> Result<u64> {
    let answer = server.ask("srvr")?;
    let zxid = answer.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).context("a zxid")?;
    Ok(u64::from_str_radix(zxid, 16)? >> 32)
}

/// Writes sequentially, and returns what was written.
async fn write(client: &Client, name: &str) -> Result<Vec<String>> {
    let mode = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let mut written = Vec::new();
    for number in 0..WRITES {
        let znode = format!("{name}-{number}");
        client.create(&format!("/{znode}"), b"", &mode).await?;
        written.push(znode);
    }
    Ok(written)
}

async fn survive(count: usize) -> Result<()> {
    let mut servers = Keeperd::start_ensemble(count, &["--tick-time=500ms"])?;
    let mut clients = Vec::new();
    for server in &servers {
        clients.push(connect(server).await?);
    }
    let mut written = BTreeSet::from(["zookeeper".to_owned()]);
    for (i, client) in clients.iter().enumerate() {
        written.extend(write(client, &format!("peace-{i}")).await?);
    }

    let first = leader(&servers)?;
    let before = elections(&servers[first])?;
    let follower = (first + 1) % count;
    servers[follower].kill()?;
    written.extend(write(&clients[first], "without-a-follower").await?);
    servers[follower].restart()?;
    ensure!(elections(&servers[first])? == before, "the death of a follower caused an election");

    servers[first].kill()?;
    for (i, client) in clients.iter().enumerate().filter(|(i, _)| ![first, follower].contains(i)) {
        let session = client.session_id();
        written.extend(write(client, &format!("new-leader-{i}")).await?);
        ensure!(client.session_id() == session, "the client of server {i} has lost its session");
    }
    let second = leader(&servers)?;
    ensure!(elections(&servers[second])? > before);
    servers[first].restart()?;

    for (i, server) in servers.iter_mut().enumerate() {
        let client = connect(server).await?;
        client.sync("/").await?;
        let found = BTreeSet::from_iter(client.list_children("/").await?);
        ensure!(found == written, "server {i} of {count} has {found:?}, and {written:?} were acknowledged");
        server.check_running()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ensembles_of_every_size_survive_the_death_of_a_follower_and_of_the_leader() -> Result<()> {
    for count in [3, 5, 7, 9] {
        survive(count).await.with_context(|| format!("{count} servers"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_lose_their_disks_in_turn_rejoin_as_voters() -> Result<()> {
    let mut servers = Keeperd::start_ensemble(3, &["--tick-time=500ms"])?;
    let written = write(&connect(&servers[0]).await?, "before").await?;
    for server in &mut servers {
        server.kill()?;
        server.lose_disk()?;
        server.restart()?;
        // Until it votes again, no other server may be lost.
        server.wait_until("srvr", "Mode: follower")?;
        let client = connect(server).await?;
        client.sync("/").await?;
        let found = client.list_children("/").await?;
        ensure!(written.iter().all(|znode| found.contains(znode)), "a server has only {found:?}");
    }
    Ok(())
}

pub(super) async fn names(server: &Keeperd) -> Result<Vec<String>> {
    let client = connect(server).await?;
    client.sync("/").await?;
    Ok(client.list_children("/").await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_grows_to_three_without_losing_anything() -> Result<()> {
    let mut servers = Keeperd::plan_ensemble(3, &["--tick-time=500ms", "--snapshot-txns=40"])?;
    let list = servers[0].list();
    servers[0].set_list(1, &[]);
    servers[0].restart()?;
    let client = connect(&servers[0]).await?;
    let written = write(&client, "alone").await?;
    // Its log is trimmed, so the others need a snapshot.
    let large = vec![b'x'; 900 << 10];
    for _ in 0..120 {
        client.set_data("/alone-0", &large, None).await?;
    }

    servers[0].kill()?;
    servers[0].set_list(1, &list);
    servers.iter_mut().try_for_each(Keeperd::spawn)?;
    // Its client keeps its session meanwhile.
    let more = write(&client, "growing").await?;
    for server in &mut servers[1..] {
        server.wait_until("srvr", "Mode: follower")?;
    }
    servers[0].kill()?;
    for server in &servers[1..] {
        let found = names(server).await?;
        ensure!(written.iter().chain(&more).all(|znode| found.contains(znode)), "only {found:?}");
    }
    servers[0].restart()?;
    servers[0].wait_until("srvr", "Mode: follower")?;
    Ok(())
}

pub(super) fn change<'a>(joining: &'a str, leaving: &'a str) -> EnsembleUpdate<'a, Split<'a, char>> {
    EnsembleUpdate::Incremental { joinings: joining.split(' '), leavings: leaving.split(' ') }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_with_data_of_their_own_do_not_become_one_ensemble() -> Result<()> {
    let mut servers = Keeperd::plan_ensemble(2, &["--tick-time=500ms"])?;
    let list = servers[0].list();
    for server in &mut servers {
        server.set_list(1, &[]);
        server.restart()?;
        write(&connect(server).await?, "own").await?;
        server.kill()?;
    }
    for (i, server) in servers.iter_mut().enumerate() {
        server.set_list(i + 1, &list);
        server.spawn()?;
    }
    // At least one of them exits, so that no client can write to both.
    let refusal = "have unrelated data";
    let started = Instant::now();
    while !servers.iter().any(|server| server.log().contains(refusal)) {
        ensure!(started.elapsed() < WAIT_TIMEOUT, "both keep running: {}", servers[0].log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Waits until a server's log contains this text.
pub(super) async fn wait_for_log(server: &Keeperd, what: &str) -> Result<()> {
    let started = Instant::now();
    while !server.log().contains(what) {
        ensure!(started.elapsed() < WAIT_TIMEOUT, "the log lacks {what:?}: {}", server.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_start_names_servers_that_are_missing_or_have_another_list() -> Result<()> {
    let mut servers = Keeperd::plan_ensemble(3, &["--tick-time=500ms"])?;
    let list = servers[0].list();
    servers[0].spawn()?;
    wait_for_log(&servers[0], "missing=\"2 at 127.0.0.1:").await?;
    wait_for_log(&servers[0], "; 3 at 127.0.0.1:").await?;
    // The operator has omitted a server.
    servers[1].set_list(2, &list[..2]);
    servers[1].spawn()?;
    wait_for_log(&servers[1], "server list mismatch").await?;
    servers[1].kill()?;
    // The operator has swapped two ids.
    let swapped = [list[1].replace("server.2", "server.1"), list[0].replace("server.1", "server.2")];
    servers[1].set_list(1, &swapped);
    servers[1].spawn()?;
    wait_for_log(&servers[1], "this data directory belongs to server 2, but --id is 1").await?;
    servers[1].stop()?;
    servers[1].lose_disk()?;
    servers[1].spawn()?;
    // A client that asks the other first sees it.
    wait_for_log(&servers[1], "identifies as server 1").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_and_a_full_disk_do_not_disrupt_the_ensemble() -> Result<()> {
    let mut servers = Keeperd::start_ensemble(3, &["--tick-time=500ms"])?;
    let written = write(&connect(&servers[0]).await?, "before").await?;
    for entry in servers[0].list() {
        let peers = entry.split_once('=').and_then(|(_, at)| at.split(':').nth(1)).context("a port")?;
        let mut stream = std::net::TcpStream::connect(format!("127.0.0.1:{peers}"))?;
        // The server may have closed it by then.
        let _ = stream.write_all(&[0xff; 4096]);
    }
    let client = connect(&servers[1]).await?;
    client.set_data("/before-0", b"x", None).await?;

    // The leader's disk is below its free-space limit.
    let full = leader(&servers)?;
    servers[full].kill()?;
    servers[full].add_argument("--min-free-mib=1000000000");
    servers[full].restart()?;
    servers[full].wait_for_leader()?;
    let client = connect(&servers[(full + 1) % 3]).await?;
    let mode = CreateMode::Persistent.with_acls(Acls::anyone_all());
    wait_for_log(&servers[full], "is nearly full").await?;
    write(&client, "one-full").await?;

    // With a second one, no quorum has free space.
    let second = (full + 2) % 3;
    servers[second].kill()?;
    servers[second].add_argument("--min-free-mib=1000000000");
    servers[second].restart()?;
    servers[second].wait_for_leader()?;
    let started = Instant::now();
    while client.create("/more", b"", &mode).await.is_ok() {
        client.delete("/more", None).await?;
        ensure!(started.elapsed() < WAIT_TIMEOUT, "writes succeed although two disks are full");
    }
    ensure!(client.get_data("/before-0").await?.0 == b"x");
    client.delete(&format!("/{}", written[1]), None).await?;
    for server in &mut servers {
        server.check_running()?;
    }
    Ok(())
}

/// The digest of super:secret.
pub(super) const SUPER: &str = "--super-digest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

#[tokio::test(flavor = "multi_thread")]
async fn the_super_user_adds_and_removes_servers() -> Result<()> {
    let mut servers = Keeperd::plan_ensemble(4, &["--tick-time=500ms", "--reconfig-enabled", SUPER])?;
    let list = servers[0].list();
    for (i, server) in servers.iter_mut().take(3).enumerate() {
        server.set_list(i + 1, &list[..3]);
        server.spawn()?;
    }
    servers.iter_mut().take(3).try_for_each(Keeperd::wait_for_leader)?;
    let client = connect(&servers[(leader(&servers)? + 1) % 3]).await?;
    let written = write(&client, "three").await?;
    let fourth = &list[3];
    ensure!(client.update_ensemble(change(fourth, ""), None).await == Err(Error::NoAuth));
    client.auth("digest", b"super:secret").await?;
    ensure!(client.update_ensemble(change("server.4=nowhere", ""), None).await.is_err());

    servers[3].spawn()?;
    let (text, stat) = client.update_ensemble(change(fourth, ""), None).await?;
    let text = String::from_utf8(text)?;
    ensure!(text.contains("server.4=") && stat.version == -1, "{text} {stat:?}");
    servers[3].wait_until("srvr", "Mode: follower")?;
    let found = names(&servers[3]).await?;
    ensure!(written.iter().all(|znode| found.contains(znode)), "only {found:?}");
    let version = i64::from_str_radix(text.rsplit_once("version=").context("a version")?.1, 16)?;
    ensure!(client.update_ensemble(change(fourth, ""), Some(version + 1)).await == Err(Error::BadVersion));

    // The leader itself is removed. Its clients lose the connection, but the change is applied.
    let old = leader(&servers)?;
    let number = (old + 1).to_string();
    let through_it = connect(&servers[old]).await?;
    through_it.auth("digest", b"super:secret").await?;
    ensure!(through_it.update_ensemble(change("", &number), Some(version)).await.is_err());
    client.update_ensemble(change("", &number), Some(version)).await?;
    let more = write(&client, "without").await?;
    for (i, server) in servers.iter_mut().enumerate().filter(|(i, _)| *i != old) {
        server.wait_until("mntr", "zk_quorum_size\t3")?;
        let found = names(server).await?;
        ensure!(more.iter().chain(&written).all(|znode| found.contains(znode)), "server {i}: only {found:?}");
        let (shown, _) = connect(server).await?.get_data("/zookeeper/config").await?;
        ensure!(!String::from_utf8(shown)?.contains(&format!("server.{number}=")));
    }
    ensure!(servers[old].log().contains("was removed from its ensemble"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_can_force_a_new_ensemble_after_quorum_loss() -> Result<()> {
    let mut servers = Keeperd::start_ensemble(3, &["--tick-time=500ms"])?;
    let written = write(&connect(&servers[0]).await?, "before").await?;
    let before = elections(&servers[0])?;
    servers.iter_mut().try_for_each(Keeperd::kill)?;
    let old = servers[0].set_data_aside()?;
    servers[0].add_argument(&format!("--rescue={}", old.display()));
    servers[0].spawn()?;
    for server in &mut servers[1..] {
        server.lose_disk()?;
        server.spawn()?;
    }
    for server in &mut servers {
        server.wait_until("mntr", "zk_quorum_size\t3")?;
        let found = names(server).await?;
        ensure!(written.iter().all(|znode| found.contains(znode)), "only {found:?}");
    }
    ensure!(elections(&servers[0])? > before + 1000, "the lost servers may have issued these zxids");
    // The flag has no further effect.
    let more = write(&connect(&servers[1]).await?, "after").await?;
    servers[0].kill()?;
    servers[0].restart()?;
    servers[0].wait_until("mntr", "zk_quorum_size\t3")?;
    let found = names(&servers[0]).await?;
    ensure!(more.iter().all(|znode| found.contains(znode)), "only {found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_client_may_read_while_there_is_no_leader() -> Result<()> {
    let mut servers = Keeperd::start_ensemble(3, &["--tick-time=500ms", "--read-only-mode"])?;
    let written = write(&connect(&servers[0]).await?, "before").await?;
    for server in &mut servers[1..] {
        server.kill()?;
    }
    servers[0].wait_until("isro", "ro")?;
    ensure!(servers[0].ask("srvr")?.contains("Mode: read-only"));
    let reader = Client::connector().with_readonly(true).connect(&servers[0].address()).await?;
    let found = reader.list_children("/").await?;
    ensure!(written.iter().all(|znode| found.contains(znode)), "only {found:?}");
    ensure!(reader.set_data("/before-0", b"x", None).await == Err(Error::NotReadOnly));
    servers[1].restart()?;
    servers[0].wait_until("isro", "rw")?;
    connect(&servers[0]).await?.set_data("/before-0", b"x", None).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_servers_are_shown_as_zookeeper_shows_them() -> Result<()> {
    let servers = Keeperd::start_ensemble(3, &[])?;
    let client = connect(&servers[0]).await?;
    let (data, stat) = client.get_data("/zookeeper/config").await?;
    let text = String::from_utf8(data)?;
    ensure!(text.lines().count() == 4 && text.ends_with("\nversion=0"), "{text}");
    ensure!(text.starts_with("server.1=127.0.0.1:") && text.contains(":participant;0.0.0.0:"), "{text}");
    ensure!(usize::try_from(stat.data_length)? == text.len());
    ensure!(servers[2].ask("conf")?.contains("serverId=3\n") && servers[2].ask("conf")?.ends_with(&text));
    let monitored = servers[leader(&servers)?].ask("mntr")?;
    ensure!(
        monitored.contains("zk_synced_followers\t2\n") && monitored.contains("zk_quorum_size\t3\n"),
        "{monitored}"
    );
    Ok(())
}
