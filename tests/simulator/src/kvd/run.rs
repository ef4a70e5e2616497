//! Runs one seed and captures its failure.

use crate::failure::{Failure, caught};
use crate::kvd::faults::Occurrence;
use crate::kvd::plan::Plan;
use crate::kvd::shrink::Reduction;
use crate::kvd::summary::Summary;
use crate::kvd::world::{Trace, World};

/// Runs a seed to its end.
///
/// # Errors
/// The run has broken an invariant.
pub fn run(seed: u64, reduction: &Reduction, trace: Trace) -> Result<Summary, Failure> {
    world(seed, reduction, trace).map(|(summary, _)| summary)
}

/// How many nodes a seed's cluster begins with.
#[must_use]
pub fn nodes(seed: u64) -> u64 {
    Plan::of_seed(seed).0.nodes
}

/// A hash of everything that happens in a run: the same for the same seed, byte for byte.
///
/// # Errors
/// See [`run`].
pub fn trace_hash(seed: u64) -> Result<u64, Failure> {
    world(seed, &Reduction::default(), Trace::Hash).map(|(_, hash)| hash)
}

fn world(seed: u64, reduction: &Reduction, trace: Trace) -> Result<(Summary, u64), Failure> {
    let mut world = World::new(seed, trace, reduction);
    end(&mut world, seed)
}

/// How a run fails, and the faults that happened in it; `None` if it does not fail.
pub(crate) fn failing(seed: u64, reduction: &Reduction) -> Option<(Failure, Vec<Occurrence>)> {
    let mut world = World::new(seed, Trace::Off, reduction);
    let failure = end(&mut world, seed).err()?;
    Some((failure, world.happened))
}

fn end(world: &mut World, seed: u64) -> Result<(Summary, u64), Failure> {
    caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
}
