//! An ensemble that begins with one voter serves only when its writes reach a majority of the list.

use std::time::{Duration, Instant};

use quorumkv_keeper::server::Config;

use crate::ensemble::{Ensemble, list};
use crate::words::ask;

/// The data of a standalone server 1, and a list of five of which none runs.
async fn single_with_list_of_five() -> Ensemble {
    let mut ensemble = Ensemble::plan(list(1..=5));
    ensemble.start_with(vec![Config { ensemble: None, ..ensemble.settings(1) }]).await;
    ensemble.client(1).await.create("/kept", b"1").await.expect("created");
    ensemble.stop_all().await;
    ensemble
}

/// Starts servers with an admin port, because a leader that waits answers no four-letter word.
async fn start(ensemble: &mut Ensemble, numbers: &[u8]) {
    let config = |&number: &u8| Config { admin_port: Some(0), ..ensemble.settings(number) };
    ensemble.start_with(numbers.iter().map(config).collect()).await;
}

/// Waits for a leader whose numbers of voters and of live learners meet a condition. Returns its slot and
/// those.
async fn leader_with(ensemble: &Ensemble, condition: impl Fn(u8, u8) -> bool) -> (u8, [u8; 2]) {
    let begun = Instant::now();
    loop {
        for (&number, server) in &ensemble.servers {
            let request = b"GET /metrics HTTP/1.1\r\nHost: k\r\nConnection: close\r\n\r\n";
            let page = ask(server.admin_address().expect("an admin port"), request).await;
            let value =
                |name| page.lines().find_map(|it| it.strip_prefix(name)?.split('.').next()?.parse().ok());
            if let Some((voters, learners)) = value("quorum_size ").zip(value("synced_observers "))
                && condition(voters, learners)
            {
                return (number, [voters, learners]);
            }
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "no leader has the expected members");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_of_five_voters_promotes_nobody_while_only_two_are_ready() {
    let mut ensemble = single_with_list_of_five().await;
    start(&mut ensemble, &[1, 2]).await;
    leader_with(&ensemble, |voters, learners| voters + learners == 2).await;
    // The round that adds the third server would first promote the second.
    start(&mut ensemble, &[3]).await;
    let (_, members) = leader_with(&ensemble, |voters, learners| voters + learners == 3).await;
    assert_eq!(members, [1, 2]);
    ensemble.stop_all().await;
}

/// The first voter's promotions end after any number, but only a list of three makes it pause at two. So the
/// test lengthens the list afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn two_voters_of_five_that_have_never_served_do_not_begin_after_a_restart() {
    let mut ensemble = single_with_list_of_five().await;
    let five = ensemble.list.clone();
    ensemble.list.0.retain(|&number, _| number <= 3);
    start(&mut ensemble, &[1, 2]).await;
    leader_with(&ensemble, |voters, _| voters == 2).await;
    ensemble.stop_all().await;
    let awaits_formation = |ensemble: &Ensemble, number| {
        let text = std::fs::read_to_string(ensemble.settings(number).data_dir.join("provenance.json"));
        text.expect("a provenance").contains(r#""awaits_formation": true"#)
    };
    assert!(awaits_formation(&ensemble, 1) && awaits_formation(&ensemble, 2), "either may be elected");

    ensemble.list = five;
    start(&mut ensemble, &[1, 2]).await;
    let (leader, _) = leader_with(&ensemble, |_, _| true).await;
    let answer = ask(ensemble.servers[&leader].address(), b"srvr").await;
    assert!(answer.contains("not currently serving"), "{answer}");

    start(&mut ensemble, &[3, 4, 5]).await;
    for number in 1..=5 {
        ensemble.until(number, b"mntr", "zk_quorum_size\t5").await;
        assert_eq!(ensemble.client(number).await.get("/kept").await, Ok(b"1".to_vec()));
    }
    ensemble.stop_all().await;
    assert!((1..=5).all(|number| !awaits_formation(&ensemble, number)));
}
