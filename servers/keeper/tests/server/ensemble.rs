//! Ensembles: all servers serve the same tree, and leader changes are invisible to clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorumkv_keeper::core::ensemble::{EnsembleConfig, Servers};
use quorumkv_keeper::server::{Config, Limits, Server};
use tempfile::TempDir;
use tokio::net::{TcpSocket, TcpStream};

use crate::config;
use crate::raw::Client;

/// Servers of one ensemble, in one process.
pub(crate) struct Ensemble {
    pub(crate) servers: BTreeMap<u8, Server>,
    pub(crate) list: Servers,
    dir: TempDir,
}

impl Ensemble {
    pub(crate) async fn start(count: u8) -> Self {
        let mut ensemble = Self::plan(list(1..=u64::from(count)));
        ensemble.start_all().await;
        ensemble
    }

    /// An ensemble of which no server runs yet.
    pub(crate) fn plan(list: Servers) -> Self {
        Self { servers: BTreeMap::new(), list, dir: tempfile::tempdir().expect("a directory") }
    }

    pub(crate) async fn start_all(&mut self) {
        self.start_with(self.list.0.keys().map(|&number| self.settings(number)).collect()).await;
    }

    /// Starts servers at the same time, as the first start needs.
    pub(crate) async fn start_with(&mut self, configs: Vec<Config>) {
        let starting = configs.into_iter().map(async |config| {
            let number = config.ensemble.as_ref().map_or(1, |ensemble| ensemble.server);
            (number, Server::start(config).await.expect("started"))
        });
        self.servers.extend(futures::future::join_all(starting).await);
    }

    pub(crate) async fn restart(&mut self, number: u8) {
        self.start_with(vec![self.settings(number)]).await;
    }

    pub(crate) fn settings(&self, number: u8) -> Config {
        let ensemble = Some(EnsembleConfig { server: number, servers: self.list.clone() });
        Config { ensemble, ..config(&self.dir.path().join(number.to_string())) }
    }

    pub(crate) async fn stop_all(&mut self) {
        while let Some((_, server)) = self.servers.pop_first() {
            server.stop().await.expect("stopped");
        }
    }

    /// Waits until a server's response to a word contains this text.
    pub(crate) async fn until(&self, number: u8, word: &[u8], text: &str) {
        let begun = Instant::now();
        loop {
            let answer = crate::words::ask(self.servers[&number].address(), word).await;
            if answer.contains(text) {
                return;
            }
            assert!(
                begun.elapsed() < Duration::from_secs(60),
                "server {number} does not report {text:?}: {answer}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn stop(&mut self, number: u8) {
        self.servers.remove(&number).expect("it runs").stop().await.expect("stopped");
    }

    pub(crate) async fn client(&self, number: u8) -> Client<TcpStream> {
        Client::connect(self.servers[&number].address()).await
    }

    /// The slot of the leader.
    pub(crate) async fn leader(&self) -> u8 {
        let begun = Instant::now();
        loop {
            for (&number, server) in &self.servers {
                if crate::words::ask(server.address(), b"srvr").await.contains("Mode: leader") {
                    return number;
                }
            }
            assert!(begun.elapsed() < Duration::from_secs(20), "there is no leader");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// A list of servers with these ids, at free ports.
pub(crate) fn list(ids: impl IntoIterator<Item = u64>) -> Servers {
    let mut text = String::new();
    for id in ids {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("an option");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        text += &format!("server.{id}=127.0.0.1:{}:1 ", socket.local_addr().expect("bound").port());
        // A bound socket that does not listen keeps other tests from getting the port between two starts.
        std::mem::forget(socket);
    }
    text.parse().expect("a list")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_server_accepts_writes_and_serves_the_same_tree() {
    let mut ensemble = Ensemble::start(3).await;
    for number in 1..=3 {
        let mut client = ensemble.client(number).await;
        for i in 0..20 {
            client.create(&format!("/{number}-{i}"), b"x").await.expect("created");
        }
    }
    for number in 1..=3 {
        let mut client = ensemble.client(number).await;
        client.sync("/").await;
        for (writer, i) in (1..=3).flat_map(|writer| (0..20).map(move |i| (writer, i))) {
            assert_eq!(client.get(&format!("/{writer}-{i}")).await, Ok(b"x".to_vec()), "at {number}");
        }
    }
    for number in 1..=3 {
        ensemble.stop(number).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_client_does_not_notice_a_leader_change() {
    let mut ensemble = Ensemble::start(3).await;
    let leader = ensemble.leader().await;
    let others: Vec<u8> = (1..=3).filter(|&number| number != leader).collect();
    let mut client = ensemble.client(others[0]).await;
    client.create("/before", b"1").await.expect("created");
    assert_eq!(client.create_with("/e", b"", 1).await, Ok("/e".to_owned()));
    let begun = Instant::now();
    ensemble.stop(leader).await;
    for i in 0..50 {
        client.create(&format!("/after-{i}"), b"2").await.expect("the connection survives");
    }
    println!("fifty writes after the leader was stopped took {:?}", begun.elapsed());
    assert_eq!(client.get("/before").await, Ok(b"1".to_vec()));
    // The former leader catches up after its restart.
    ensemble.restart(leader).await;
    let mut there = ensemble.client(leader).await;
    there.sync("/").await;
    for i in 0..50 {
        assert_eq!(there.get(&format!("/after-{i}")).await, Ok(b"2".to_vec()));
    }
    assert_eq!(there.get("/e").await, Ok(Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_fills_up_hands_over_and_writes_continue() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    let free: BTreeMap<u8, _> = (1..=3).map(|number| (number, Arc::new(AtomicU64::new(u64::MAX)))).collect();
    let configs = free.iter().map(|(&number, free)| {
        let mut config = ensemble.settings(number);
        config.storage.faults.free_bytes = Some(Arc::clone(free));
        config
    });
    ensemble.start_with(configs.collect()).await;
    let full = ensemble.leader().await;
    let mut client = ensemble.client(full % 3 + 1).await;
    free[&full].store(100 << 20, Ordering::Relaxed);
    ensemble.until(full, b"srvr", "Mode: follower").await;
    for i in 0..20 {
        client.create(&format!("/{i}"), b"x").await.expect("two disks have free space");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_znode_of_the_largest_permitted_size_is_replicated_and_recovered() {
    let mut ensemble = Ensemble::plan(list(1..=2));
    let configs = [1, 2].map(|number| {
        let mut config = ensemble.settings(number);
        (config.limits.max_packet, config.storage.snapshot_txns) = (Limits::LARGEST_PACKET, 1);
        config
    });
    ensemble.start_with(configs.into()).await;
    let data = vec![7; Limits::LARGEST_PACKET as usize - 100];
    let follower = 3 - ensemble.leader().await;
    ensemble.client(follower).await.create("/large", &data).await.expect("created");
    ensemble.stop_all().await;
    // The limit is for requests only, so the default one hides no data.
    ensemble.start_all().await;
    for number in [1, 2] {
        assert!(ensemble.client(number).await.get("/large").await.is_ok_and(|read| read == data));
    }
}

/// The rescue follows the first write within milliseconds, so the others must report their data at once.
#[tokio::test(flavor = "multi_thread")]
async fn a_rescue_is_refused_right_after_the_first_write_of_a_quorum() {
    let mut ensemble = Ensemble::start(3).await;
    for number in 1..=3 {
        ensemble.client(number).await.create(&format!("/{number}"), b"").await.expect("created");
    }
    let follower = ensemble.leader().await % 3 + 1;
    ensemble.stop(follower).await;
    let old = ensemble.settings(follower);
    let new = Config { data_dir: ensemble.dir.path().join("new"), rescue: Some(old.data_dir.clone()), ..old };
    let error = Server::start(new).await.expect_err("refused");
    assert!(error.to_string().contains("still runs with a quorum"), "{error}");
    ensemble.stop_all().await;
}
