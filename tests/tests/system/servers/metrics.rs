//! Health and metrics. `tests/external` has Prometheus' own tool check the pages.

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::server::{PROGRAMS, Server};

/// The names of the samples of a page.
fn samples(page: &str) -> Vec<&str> {
    page.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect()
}

#[tokio::test]
async fn every_server_has_the_same_samples_in_the_text_format_and_in_openmetrics() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        server.start(|_| ()).await?;
        ensure!(server.http("/health/live", "*/*").await?.status == 200);
        let text = server.http("/metrics", "*/*").await?.body;
        let open = server.http("/metrics", "application/openmetrics-text").await?.body;
        ensure!(
            text.contains(&format!("# TYPE {program}_build_info gauge\n")) && !text.contains("# EOF"),
            "{text}"
        );
        ensure!(
            open.contains(&format!("# TYPE {program}_build info\n")) && open.ends_with("# EOF\n"),
            "{open}"
        );
        // Samples can appear between the two requests, but none disappears.
        let (text, open) = (samples(&text), samples(&open));
        ensure!(text.iter().all(|name| open.contains(name)), "{text:?} and {open:?}");
        for name in ["process_cpu_seconds_total", &format!("{program}_dropped_log_lines_total")] {
            ensure!(text.contains(&name), "{program} lacks {name}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_broker_is_not_ready_without_a_quorum() -> Result<()> {
    let keeper = Keeperd::start(&[])?;
    let mut brokers = Vec::new();
    for id in 1..=3 {
        let mut broker = Server::prepare("brokerd")?;
        let flags = [format!("--id={id}"), format!("--zookeeper={}", keeper.address())];
        broker.spawn(0o022, |command| _ = command.args(flags).arg("--peer-port=0"))?;
        brokers.push(broker);
    }
    for broker in &brokers {
        broker.wait_ready().await?;
    }
    // A follower still remembers its leader when all others are gone.
    let follower = usize::from(brokers[0].metric("brokerd_leader").await? > 0.0);
    let follower = brokers.swap_remove(follower);
    drop(brokers);
    let is_not_ready = async || {
        let answer = follower.http("/health/ready", "*/*").await?;
        ensure!(answer.status == 503, "{answer:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the follower is not ready", is_not_ready).await?;
    ensure!(follower.http("/health/live", "*/*").await?.status == 200);
    Ok(())
}
