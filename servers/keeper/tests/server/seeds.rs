//! Servers that begin with imported or restored trees, or with an older copy of their directory.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorumkv_keeper::core::tree::Tree;
use quorumkv_keeper::core::txn::{Change, Txn};
use quorumkv_keeper::server::Server;
use quorumkv_keeper::storage::{Directory, Seed};

use crate::ensemble::{Ensemble, list};

/// Replaces a server's directory with a tree whose root holds its rank.
fn seed(ensemble: &Ensemble, number: u8, rank: u8, source: Seed) {
    let (config, mut tree) = (ensemble.settings(number), Tree::new());
    if config.data_dir.exists() {
        std::fs::remove_dir_all(&config.data_dir).expect("removed");
    }
    let change = Change::SetData { path: "/".into(), data: Some(vec![rank].into()), version: 1 };
    tree.apply(&Txn { zxid: rank.into(), session: 0, time_ms: 0, change });
    Directory::seed(&config.data_dir, &config.storage, tree, (0, rank.into()), source).expect("seeded");
}

async fn expect_root(ensemble: &Ensemble, data: &[u8]) {
    for number in 1..=3 {
        ensemble.until(number, b"mntr", "zk_quorum_size\t3").await;
        let mut client = ensemble.client(number).await;
        client.sync("/").await;
        assert_eq!(client.get("/").await, Ok(data.to_vec()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_best_tree_begins_the_ensemble_and_a_better_import_yields_only_to_a_restore() {
    for source in [Seed::Import, Seed::Restore] {
        let mut ensemble = Ensemble::plan(list(1..=3));
        seed(&ensemble, 3, 6, source);
        seed(&ensemble, 2, 5, source);
        ensemble.start_all().await;
        expect_root(&ensemble, &[6]).await;
        ensemble.client(1).await.set("/", b"later").await.expect("set");
        ensemble.stop(2).await;
        seed(&ensemble, 2, 7, Seed::Import);
        if source == Seed::Restore {
            ensemble.restart(2).await;
            expect_root(&ensemble, b"later").await;
        } else {
            let error = Server::start(ensemble.settings(2)).await.expect_err("refused");
            assert!(error.to_string().contains("unrelated data"), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_joins_the_ensemble_with_its_later_writes() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    (1..=3).for_each(|number| seed(&ensemble, number, 5, Seed::Import));
    ensemble.start_all().await;
    expect_root(&ensemble, &[5]).await;
    ensemble.client(1).await.set("/", b"later").await.expect("set");
    ensemble.stop(1).await;
    seed(&ensemble, 1, 5, Seed::Import);
    ensemble.restart(1).await;
    expect_root(&ensemble, b"later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_a_directory_does_not_outvote_a_write() {
    let mut ensemble = Ensemble::start(3).await;
    let (data, top) = (ensemble.settings(2).data_dir, tempfile::tempdir().expect("a directory"));
    let copy = |from: &Path, to: &Path| {
        assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
    };
    ensemble.client(2).await.set("/", b"early").await.expect("set");
    ensemble.stop(2).await;
    copy(&data, &top.path().join("copy"));
    ensemble.restart(2).await;
    ensemble.stop(3).await;
    ensemble.client(1).await.set("/", b"late").await.expect("set");
    ensemble.stop_all().await;
    std::fs::remove_dir_all(&data).expect("removed");
    copy(&top.path().join("copy"), &data);
    ensemble.restart(3).await;
    let (stale, provenance) =
        (tokio::spawn(Server::start(ensemble.settings(2))), data.join("provenance.json"));
    let is_marked =
        || std::fs::read_to_string(&provenance).is_ok_and(|it| it.contains(r#""is_older_copy": true"#));
    let begun = Instant::now();
    while !is_marked() {
        assert!(begun.elapsed() < Duration::from_secs(60), "the copy is not recognised");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    ensemble.restart(1).await;
    let rejoined = stale.await.expect("no panic").expect("started");
    let mut client = ensemble.client(3).await;
    client.sync("/").await;
    assert_eq!(client.get("/").await, Ok(b"late".to_vec()));
    rejoined.stop().await.expect("stopped");
}
