//! Start and stop, and the limits on connections.

use std::io::Read;
use std::net::TcpStream;
use std::process::Stdio;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, sequeld_binary, wait_until};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::server::{PROGRAMS, Server};
use quorumkv_tests::zookeeper::ReservedPort;

#[tokio::test]
async fn every_server_stops_gracefully_with_its_parent() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        let (stdin, parent) = std::io::pipe()?;
        server.start(|command| _ = command.arg("--stop-with-stdin").stdin(stdin)).await?;
        drop(parent);
        ensure!(server.wait_exit().await?.success(), "{}", server.log());
    }
    Ok(())
}

#[tokio::test]
async fn sequeld_fits_its_connections_to_the_open_files_limit() -> Result<()> {
    let (keeper, place) = (Keeperd::start(&[])?, tempfile::tempdir()?);
    let log = place.path().join("log");
    let mut sequeld = tokio::process::Command::new("sh");
    sequeld.args(["-c", r#"ulimit -n 128; exec "$0" "$@""#]).arg(sequeld_binary()?).current_dir(place.path());
    sequeld.args(["--port=0", "--database=test.db", "--zookeeper", &keeper.address()]);
    let _running =
        sequeld.stdout(Stdio::piped()).stderr(std::fs::File::create(&log)?).kill_on_drop(true).spawn()?;
    let is_lowered = async || {
        let log = std::fs::read_to_string(&log)?;
        ensure!(log.contains("lowered --max-connections from 90 to 13"), "{log}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "the limit is lowered", is_lowered).await?)
}

#[tokio::test]
async fn a_broker_limits_the_connections_on_its_peer_port() -> Result<()> {
    let (keeper, peers) = (Keeperd::start(&[])?, ReservedPort::reserve()?);
    let mut broker = Server::prepare("brokerd")?;
    let flags = [format!("--zookeeper={}", keeper.address()), format!("--peer-port={}", peers.port())];
    broker.start(|command| _ = command.args(flags).args(["--cluster-size=1", "--log=debug"])).await?;
    let silent = (0..300).map(|_| TcpStream::connect(("127.0.0.1", peers.port())));
    let mut silent = silent.collect::<Result<Vec<_>, _>>()?;
    ensure!(silent[0].read(&mut [0])? == 0);
    let is_evicted = async || {
        ensure!(broker.log().contains("evicted before its Hello"), "{}", broker.log());
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "a silent connection is evicted", is_evicted).await?)
}

#[tokio::test]
async fn a_broker_is_live_on_its_admin_port_while_it_waits_for_the_others() -> Result<()> {
    let keeper = Keeperd::start(&[])?;
    let mut broker = Server::prepare("brokerd")?;
    let flags =
        [format!("--zookeeper={}", keeper.address()), format!("--admin-port={}", broker.admin_port())];
    broker.spawn(0o022, |command| _ = command.args(flags).args(["--peer-port=0", "--page-port=0"]))?;
    let is_live = async || broker.http("/health/live", "*/*").await;
    ensure!(wait_until(WAIT_TIMEOUT, "the port answers", is_live).await?.status == 200);
    ensure!(broker.http("/health/ready", "*/*").await?.status == 503);
    ensure!(broker.stop().await?.success(), "{}", broker.log());
    Ok(())
}
