//! Sends the same random sequence of requests to etcd and to three nodes of kvd, over gRPC and JSON, and
//! compares the answers, the events and the errors. Both are new, so all revisions must be equal too.
//!
//! `SEEDS=n` sets the number of sequences. `SEED=n` runs only this one.

mod coverage;
mod exceptions;
mod generate;
mod port;
mod revisions;
mod run;
mod step;
mod watches;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorumkv_tests::cluster::Cluster;
use quorumkv_tests::zookeeper::ZooKeeper;
use tokio::runtime::Runtime;

use coverage::Coverage;
use step::Step;

use super::peer::Etcd;
use crate::sequences::{seeds, shrink};

/// Steps of a sequence.
const STEPS: usize = 80;
/// Sequences in one run of the test.
const SEEDS: u64 = 60;
/// Shortening ends after this time, since each candidate may wait for an answer that never comes.
const SHRINK_TIME: Duration = Duration::from_secs(90);

#[test]
fn kvd_answers_as_etcd_does() -> Result<()> {
    let runtime = Runtime::new()?;
    let zookeeper = ZooKeeper::start(1)?;
    let etcd = runtime.block_on(Etcd::start())?;
    let cluster = runtime.block_on(Cluster::builder().etcd().start(&zookeeper))?;
    let (etcd_urls, kvd_urls) = ([format!("http://{}", etcd.address())], cluster.etcd_urls());
    let compare = |steps: &[Step], coverage: &mut Coverage| {
        runtime.block_on(run::compare(&etcd_urls, &kvd_urls, steps, coverage))
    };
    let (seeds, mut coverage) = (seeds(SEEDS)?, Coverage::default());
    for seed in seeds.clone() {
        let steps = generate::sequence(seed, STEPS);
        let Err(mut difference) = compare(&steps, &mut coverage) else { continue };
        eprintln!("seed {seed} differs: {difference:#}\nlooking for a shorter sequence");
        let deadline = Instant::now() + SHRINK_TIME;
        let shorter = shrink(steps, Step::smaller, |steps| {
            Instant::now() < deadline
                && runtime.block_on(run::align(&etcd_urls, &kvd_urls)).is_ok()
                && compare(steps, &mut coverage).map_err(|found| difference = found).is_err()
        });
        let shorter: Vec<String> = shorter.iter().map(Step::to_string).collect();
        bail!("SEED={seed}: {difference:#}\n\nthe shorter sequence:\n{}", shorter.join("\n"));
    }
    if seeds.start == 0 && seeds.end >= SEEDS {
        coverage.check()?;
    }
    Ok(runtime.block_on(cluster.end())?)
}
