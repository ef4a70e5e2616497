//! Three Apache ZooKeepers in containers, each in a network namespace that can be partitioned from others and
//! outlives its server.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::probe::zookeeper_mode;
use quorumkv_tests::zookeeper::docker::{self, docker};
use quorumkv_tests::zookeeper::image;

use super::command::ip;
use super::network::{Network, Place};
use super::owner::Owner;

/// The number of servers.
pub const SERVERS: usize = 3;

/// Their first network location, after the nodes.
const FIRST_NUMBER: u8 = 101;

/// The port for clients.
const PORT: u16 = 2181;

const SERVING_TIMEOUT: Duration = Duration::from_secs(90);
const SERVING_POLL: Duration = Duration::from_millis(50);

/// Enough of a log for a whole attempt to join the ensemble.
const LOG_LINES: usize = 200;

/// The same as for the other ZooKeepers in tests: see `quorumkv_tests::zookeeper`. The servers' network may
/// come up after them.
const SETTINGS: [&str; 8] = [
    "ZOO_TICK_TIME=200",
    "ZOO_INIT_LIMIT=20",
    "ZOO_SYNC_LIMIT=20",
    "ZOO_CFG_EXTRA=minSessionTimeout=200 maxSessionTimeout=60000 quorumListenOnAllIPs=true",
    "ZOO_ADMINSERVER_ENABLED=false",
    "ZOO_MAX_CLIENT_CNXNS=0",
    "ZOO_4LW_COMMANDS_WHITELIST=srvr",
    "JVMFLAGS=-Xmx96m -Dzookeeper.forceSync=no",
];

/// An intervention after which the ensemble served again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repair {
    /// All servers were restarted with their data.
    Restart,
    /// One server was replaced by an empty one.
    Replacement,
}

impl Repair {
    /// Its name in a report.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Restart => "all servers restarted",
            Self::Replacement => "one server replaced",
        }
    }
}

/// The ensemble.
#[derive(Debug, Default)]
pub struct Ensemble {
    containers: Vec<String>,
    /// The arguments of `docker` that create each of them.
    creations: Vec<Vec<String>>,
    addresses: Vec<SocketAddr>,
    places: Vec<Place>,
}

impl Ensemble {
    /// Starts the servers and waits until all of them serve.
    pub(super) fn start(owner: &Owner, network: &Network) -> Result<Self> {
        let image = image()?;
        let mut ensemble = Self::default();
        for i in 0..SERVERS {
            // A container that only holds the namespace: a server's own would change with each restart.
            let holder = owner.named(&format!("z{i}-net"));
            let sleep = ["run", "--detach", "--network=none", &owner.label(), "--entrypoint=sleep"];
            let name = format!("--name={holder}");
            docker(&[&sleep[..], &[&name, &image, "1000000000"]].concat())?;
            let pid = docker(&["inspect", "--format={{.State.Pid}}", &holder])?;
            let namespace = owner.named(&format!("z{i}"));
            ip(&format!("netns attach {namespace} {pid}"))?;
            let number = FIRST_NUMBER + u8::try_from(i).context("few servers")?;
            let place = network.join(&namespace, number)?;
            ensemble.places.push(place);
            ensemble.addresses.push(SocketAddr::from((network.address(place), PORT)));
            ensemble.containers.push(owner.named(&format!("zk{i}")));
        }
        ensemble.creations = (0..SERVERS).map(|i| ensemble.creation(owner, i, &image)).collect();
        for creation in &ensemble.creations {
            docker(creation)?;
        }
        ensemble.require_serving(SERVERS)?;
        Ok(ensemble)
    }

    fn creation(&self, owner: &Owner, i: usize, image: &str) -> Vec<String> {
        let servers = self.addresses.iter().enumerate();
        let servers: Vec<_> = servers
            .map(|(i, address)| format!("server.{}={}:2888:3888;{PORT}", i + 1, address.ip()))
            .collect();
        let mut arguments = vec![
            "run".to_owned(),
            "--detach".to_owned(),
            format!("--name={}", self.containers[i]),
            format!("--network=container:{}", owner.named(&format!("z{i}-net"))),
            owner.label(),
            format!("--env=ZOO_MY_ID={}", i + 1),
            format!("--env=ZOO_SERVERS={}", servers.join(" ")),
        ];
        arguments.extend(SETTINGS.iter().map(|setting| format!("--env={setting}")));
        arguments.push(image.to_owned());
        arguments
    }

    /// Where clients connect: `host:port,…`.
    #[must_use]
    pub fn connect_string(&self) -> String {
        self.addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
    }

    /// The network locations of the servers.
    #[must_use]
    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// The leader, if there is one.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        (0..SERVERS).find(|&i| zookeeper_mode(self.addresses[i]).as_deref() == Some("leader"))
    }

    /// Runs a `docker` command, such as `kill` or `start`, on servers. A signal to one that has exited is no error.
    ///
    /// # Errors
    /// It fails.
    pub fn command(&self, command: &[&str], servers: &[usize]) -> Result<()> {
        let names = servers.iter().map(|&i| self.containers[i].as_str());
        match docker(&command.iter().copied().chain(names).collect::<Vec<_>>()) {
            Err(error) if format!("{error:#}").contains("is not running") => Ok(()),
            done => done.map(drop),
        }
    }

    /// The name of a server's container.
    #[must_use]
    pub fn container(&self, server: usize) -> &str {
        &self.containers[server]
    }

    /// Makes all servers serve again, if those that are `down` have not rejoined by themselves.
    ///
    /// An Apache ZooKeeper may fail to rejoin after a kill or a partition, which says nothing about kvd. All
    /// servers are restarted. One that does not serve within `patience` after the others is replaced.
    ///
    /// # Errors
    /// That does not help; the logs are in the error.
    pub fn repair(&self, down: &[usize], patience: Duration) -> Result<Repair> {
        eprintln!("restarting the ensemble: {}", self.describe(down));
        self.command(&["restart", "-t", "0"], &Vec::from_iter(0..SERVERS))?;
        self.require_serving(SERVERS - 1)?;
        let mut repair = Repair::Restart;
        // The other two are a quorum, so they have all committed writes.
        if let [server] = self.wait_serving(SERVERS, patience)[..] {
            eprintln!("replacing a server: {}", self.describe(&[server]));
            self.command(&["rm", "--force", "--volumes"], &[server])?;
            docker(&self.creations[server])?;
            repair = Repair::Replacement;
        }
        self.require_serving(SERVERS)?;
        Ok(repair)
    }

    fn require_serving(&self, count: usize) -> Result<()> {
        let down = self.wait_serving(count, SERVING_TIMEOUT);
        ensure!(SERVERS - down.len() >= count, "after {SERVING_TIMEOUT:?}, {}", self.describe(&down));
        Ok(())
    }

    /// Waits until `count` servers serve or the time is over, and returns those that do not serve.
    #[must_use]
    pub fn wait_serving(&self, count: usize, timeout: Duration) -> Vec<usize> {
        let started = Instant::now();
        loop {
            let down = Vec::from_iter((0..SERVERS).filter(|&i| zookeeper_mode(self.addresses[i]).is_none()));
            if SERVERS - down.len() >= count || started.elapsed() > timeout {
                return down;
            }
            thread::sleep(SERVING_POLL);
        }
    }

    /// The states and logs of servers that do not serve.
    fn describe(&self, down: &[usize]) -> String {
        let describe = |&server: &usize| {
            let name = self.container(server);
            let state = docker(&["inspect", "--format={{.State.Status}}, status {{.State.ExitCode}}", name]);
            let state = state.unwrap_or_else(|error| error.to_string());
            format!(
                "{}\nthat was the log of ZooKeeper {server} ({state})",
                docker::last_log_lines(name, LOG_LINES)
            )
        };
        format!("ZooKeepers {down:?} do not serve:\n{}", Vec::from_iter(down.iter().map(describe)).join("\n"))
    }
}
