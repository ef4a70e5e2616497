//! Runs one seed and captures its failure.

use crate::failure::{Failure, caught};
use crate::kvd::applications::WITH_GAPS;
use crate::kvd::faults::Occurrence;
use crate::kvd::plan::Plan;
use crate::kvd::shrink::Reduction;
use crate::kvd::summary::Summary;
use crate::kvd::world::World;
use crate::simulation::Trace;

/// Runs a seed to its end.
///
/// # Errors
/// The run has broken an invariant.
pub fn run(seed: u64, reduction: &Reduction, trace: Trace) -> Result<Summary, Failure> {
    end(&mut World::new(seed, trace, reduction), seed)
}

/// How many nodes a seed's cluster begins with.
#[must_use]
pub fn nodes(seed: u64) -> u64 {
    Plan::of_seed(seed & !WITH_GAPS).0.nodes
}

/// How a run fails, and the faults that happened in it; `None` if it does not fail.
pub(crate) fn failing(seed: u64, reduction: &Reduction) -> Option<(Failure, Vec<Occurrence>)> {
    let mut world = World::new(seed, Trace::Off, reduction);
    let failure = end(&mut world, seed).err()?;
    Some((failure, world.happened))
}

fn end(world: &mut World, seed: u64) -> Result<Summary, Failure> {
    caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
}
