//! One run: its cluster starts, goes through episodes, and is audited.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;

use crate::cluster::{Cluster, Shape};
use crate::episodes::Episode;
use crate::options::Options;

/// How a run has ended.
pub(crate) struct Run {
    pub(crate) description: String,
    pub(crate) simulated: Duration,
    pub(crate) fingerprint: (u64, u64),
    /// For each episode, the longest time in which a healthy member served no write.
    pub(crate) pauses: Vec<(Episode, Duration)>,
    pub(crate) outcome: Result<()>,
}

pub(crate) fn run(seed: u64, only: Option<Episode>, options: &Options) -> Run {
    // Neighbouring seeds would otherwise begin with similar numbers.
    let mut random = Rng::with_seed(seed).fork();
    let episodes = only.map_or_else(|| Episode::choose(&mut random), |only| vec![only]);
    let least = episodes.iter().map(|episode| episode.least_nodes()).max().unwrap_or(1);
    let shape = Shape::choose(&mut random, least);
    let mut run = Run {
        description: shape.to_string(),
        simulated: Duration::ZERO,
        fingerprint: (0, 0),
        pauses: Vec::new(),
        outcome: Ok(()),
    };
    run.outcome = Cluster::new(shape, random, options).and_then(|mut cluster| {
        let outcome = play(&mut cluster, &episodes, &mut run.pauses);
        run.description = format!("{shape}; {}", cluster.story.join("; "));
        (run.simulated, run.fingerprint) = (cluster.kernel.now(), cluster.kernel.fingerprint());
        outcome
    });
    run
}

fn play(
    cluster: &mut Cluster<'_>,
    episodes: &[Episode],
    pauses: &mut Vec<(Episode, Duration)>,
) -> Result<()> {
    cluster.await_all_ready()?;
    cluster.start_workload()?;
    for &episode in episodes {
        cluster.run_for_up_to(Duration::from_secs(2))?;
        pauses.extend(episode.play(cluster)?.map(|pause| (episode, pause)));
    }
    cluster.finish_workload()?;
    cluster.audit()
}
