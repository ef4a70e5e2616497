//! Chooses the random sequences that two servers get, and shortens one that they answer differently.

use std::env;

use anyhow::{Context, Result};

/// Maximum number of candidate sequences.
const TRIES: usize = 400;

/// The seeds to run: `SEED`, or the first `SEEDS`, or the first `default`.
pub(crate) fn seeds(default: u64) -> Result<std::ops::Range<u64>> {
    let number =
        |name: &str| env::var(name).ok().map(|value| value.parse::<u64>().context(value)).transpose();
    Ok(match (number("SEED")?, number("SEEDS")?) {
        (Some(seed), _) => seed..seed + 1,
        (None, count) => 0..count.unwrap_or(default),
    })
}

/// Removes steps, and replaces steps by `smaller` ones, for as long as `fails` says that it still fails.
pub(crate) fn shrink<Step: Clone>(
    mut steps: Vec<Step>,
    smaller: impl Fn(&Step) -> Vec<Step>,
    mut fails: impl FnMut(&[Step]) -> bool,
) -> Vec<Step> {
    let mut tries = 0;
    let mut attempt = |candidate: &[Step]| {
        tries += 1;
        tries <= TRIES && fails(candidate)
    };
    let mut size = steps.len().div_ceil(2);
    while size > 0 {
        let mut at = 0;
        let mut removed = false;
        while at < steps.len() {
            let candidate = [&steps[..at], &steps[(at + size).min(steps.len())..]].concat();
            if attempt(&candidate) {
                steps = candidate;
                removed = true;
            } else {
                at += size;
            }
        }
        size = if size == 1 && removed { 1 } else { size / 2 };
    }
    for at in 0..steps.len() {
        while let Some(candidate) =
            smaller(&steps[at]).into_iter().map(|step| with(&steps, at, step)).find(|steps| attempt(steps))
        {
            steps = candidate;
        }
    }
    steps
}

fn with<Step: Clone>(steps: &[Step], at: usize, step: Step) -> Vec<Step> {
    let mut steps = steps.to_vec();
    steps[at] = step;
    steps
}
