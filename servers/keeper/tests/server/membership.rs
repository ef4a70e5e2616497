//! Server lists that change between starts, and lists from ZooKeeper deployments.

use quorumkv_keeper::core::ensemble::Servers;
use quorumkv_keeper::server::Config;

use crate::ensemble::{Ensemble, list};

#[tokio::test(flavor = "multi_thread")]
async fn servers_find_each_other_after_all_addresses_have_changed() {
    let mut ensemble = Ensemble::start(3).await;
    ensemble.client(1).await.create("/kept", b"1").await.expect("created");
    let moved = list(1..=3);
    ensemble.stop_all().await;
    ensemble.list = moved;
    ensemble.start_all().await;
    for number in 1..=3 {
        ensemble.until(number, b"srvr", "Mode: ").await;
        let mut client = ensemble.client(number).await;
        assert_eq!(client.get("/kept").await, Ok(b"1".to_vec()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_server_joins_despite_learning_outdated_members() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    let mut single = Config { ensemble: None, ..ensemble.settings(1) };
    (single.storage.snapshot_txns, single.storage.segment_bytes) = (5, 1 << 20);
    ensemble.start_with(vec![single]).await;
    // The log must not reach back to its start, so that the others need a snapshot.
    let mut client = ensemble.client(1).await;
    client.create("/n", b"").await.expect("created");
    for _ in 0..60 {
        client.set("/n", &vec![0; 100_000]).await.expect("set");
    }
    ensemble.stop_all().await;
    ensemble.start_all().await;
    for number in [2, 3] {
        ensemble.until(number, b"mntr", "zk_quorum_size\t3").await;
    }
    ensemble.stop_all().await;
    std::fs::remove_dir_all(ensemble.settings(3).data_dir).expect("removed");
    // Without a leader, the second server knows only the members of its snapshot.
    for number in [2, 3, 1] {
        ensemble.restart(number).await;
    }
    ensemble.until(3, b"srvr", "Mode: follower").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_of_five_servers_that_agree_on_a_shorter_list_survive_the_loss_of_one() {
    let mut ensemble = Ensemble::start(5).await;
    ensemble.client(1).await.create("/kept", b"1").await.expect("created");
    ensemble.stop_all().await;
    ensemble.list.0.retain(|&number, _| number <= 3);
    ensemble.start_all().await;
    for number in 1..=3 {
        ensemble.until(number, b"mntr", "zk_quorum_size\t3").await;
        ensemble.until(number, b"conf", &format!("membership: \n{}version=0", ensemble.list)).await;
    }
    ensemble.stop(3).await;
    ensemble.client(1).await.set("/kept", b"2").await.expect("two of three are a quorum");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_ids_are_arbitrary_and_an_observer_serves_without_a_vote() {
    let mut ensemble = Ensemble::plan(list([0, 1001, 7]));
    ensemble.list.0.get_mut(&7).expect("listed").is_observer = true;
    let voters = [0, 1001].map(Servers::slot_of);
    // The first start does not wait for observers.
    ensemble.start_with(voters.map(|slot| ensemble.settings(slot)).into()).await;
    ensemble.until(voters[1], b"conf", "serverId=1001\n").await;
    for round in 0..2 {
        ensemble.restart(7).await;
        ensemble.until(7, b"srvr", "Mode: observer").await;
        let mut client = ensemble.client(7).await;
        client.create(&format!("/{round}"), b"x").await.expect("created");
        client.sync("/").await;
        let shown = client.get("/zookeeper/config").await.expect("read");
        assert_eq!(String::from_utf8_lossy(&shown), format!("{}version=0", ensemble.list));
        ensemble.until(ensemble.leader().await, b"mntr", "zk_synced_observers\t1").await;
        ensemble.until(7, b"mntr", "zk_quorum_size\t2").await;
        // It comes back without its disk.
        ensemble.stop(7).await;
        std::fs::remove_dir_all(ensemble.settings(7).data_dir).expect("removed");
    }
}
