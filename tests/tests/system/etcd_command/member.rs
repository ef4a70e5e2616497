//! A process of kvd under the name `etcd`.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::MemberListRequest;
use quorumkv_secure::ClientTls;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, kvd_binary};
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::probe::exchange;
use quorumkv_tests::zookeeper::ReservedPort;
use tempfile::TempDir;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

/// The indexes of its ports.
pub(super) const CLIENT: usize = 0;
pub(super) const PEER: usize = 1;
pub(super) const EXTRA: usize = 2;

pub(super) struct Member {
    /// Its environment.
    pub(super) variables: Vec<(&'static str, &'static str)>,
    process: Option<KillOnDrop>,
    ports: [ReservedPort; 3],
    systemd: UnixDatagram,
    dir: TempDir,
}

pub(super) fn etcd() -> Result<Command> {
    let mut command = Command::new(kvd_binary()?);
    command.arg0("/usr/local/bin/etcd").env_clear();
    Ok(command)
}

impl Member {
    pub(super) fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let ports = [ReservedPort::reserve()?, ReservedPort::reserve()?, ReservedPort::reserve()?];
        let systemd = UnixDatagram::bind(dir.path().join("notify"))?;
        Ok(Self { variables: Vec::new(), process: None, ports, systemd, dir })
    }

    pub(super) fn address(&self, port: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[port].port()).into()
    }

    pub(super) fn url(&self, scheme: &str, port: usize) -> String {
        format!("{scheme}://{}", self.address(port))
    }

    /// A path in its working directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) async fn id(&self) -> Result<u64> {
        let list = self.client(None).await?.call(MemberListRequest::default()).await?;
        Ok(list.header.context("a header")?.member_id)
    }

    /// The peer URLs that it lists for a member.
    pub(super) async fn peer_urls_of(&self, id: u64) -> Result<Vec<String>> {
        let list = self.client(None).await?.call(MemberListRequest { linearizable: true }).await?;
        Ok(list.members.into_iter().find(|member| member.id == id).context("the member")?.peer_urls)
    }

    /// Starts it with these schemes for clients and peers. `flags` win over the URLs that follow from them.
    pub(super) fn spawn(&mut self, [client, peer]: [&str; 2], flags: &str) -> Result<()> {
        let (client, peer) =
            (format!("{client}://{}", self.address(CLIENT)), format!("{peer}://{}", self.address(PEER)));
        let mut command = etcd()?;
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(flags.split_whitespace()).env("NOTIFY_SOCKET", self.dir.path().join("notify"));
        command.envs(self.variables.iter().copied());
        command.current_dir(&self.dir).stderr(File::create(self.dir.path().join("stderr"))?);
        self.process = Some(KillOnDrop(command.spawn()?));
        Ok(())
    }

    /// Kills it, and returns its working directory.
    pub(super) fn kill(&mut self) -> PathBuf {
        self.process = None;
        self.dir.path().to_owned()
    }

    /// Waits for the notification that systemd would get.
    pub(super) async fn ready(&self) -> Result<()> {
        let mut message = [0; 7];
        timeout(WAIT_TIMEOUT, self.systemd.recv(&mut message))
            .await
            .with_context(|| self.file("stderr"))??;
        assert_eq!(&message, b"READY=1");
        Ok(())
    }

    pub(super) fn write(&self, name: &str, content: &str) -> Result<PathBuf> {
        let path = self.dir.path().join(name);
        fs::write(&path, content)?;
        Ok(path)
    }

    pub(super) fn file(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    pub(super) async fn client(&self, tls: Option<&ClientTls>) -> Result<Client> {
        Ok(match tls {
            Some(tls) => Client::connect_tls(&format!("https://{}", self.address(CLIENT)), tls).await?,
            None => Client::connect(&self.address(CLIENT).to_string()).await?,
        })
    }

    /// The response to a request such as `GET /livez`. Each of the `headers` ends with CR LF.
    pub(super) fn http(&self, port: usize, request: &str, headers: &str) -> Result<String> {
        exchange(
            self.address(port),
            &format!("{request} HTTP/1.0\r\n{headers}Content-Length: 0\r\n\r\n"),
            WAIT_TIMEOUT,
        )
    }
}
