//! Shrinks a failing run to fewer faults, clients and steps while it fails at the same assertion.

use std::collections::BTreeSet;

use crate::failure::Failure;
use crate::kvd::faults::Occurrence;
use crate::kvd::run;

/// The parts that are left out of a run.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Reduction {
    /// Faults that do not happen.
    pub(crate) without: BTreeSet<Occurrence>,
    /// Maximum number of clients.
    pub(crate) clients: Option<u64>,
    /// Maximum number of requests per client.
    pub(crate) requests: Option<u64>,
    /// The end of the fault phase, in microseconds.
    pub(crate) end: Option<u64>,
    /// Disables long delays and duplicates.
    pub(crate) calm_network: bool,
}

/// A shrunk failing run.
#[derive(Debug)]
pub struct Shrunk {
    /// The parts that are left out.
    pub reduction: Reduction,
    /// The failure that happens without them.
    pub failure: Failure,
    /// Number of runs that shrinking took.
    pub runs: u32,
    /// Number of faults before and after shrinking.
    pub faults: (usize, usize),
}

/// Maximum number of runs per failure.
const MAX_RUNS: u32 = 400;

struct Shrinker {
    seed: u64,
    best: Reduction,
    failure: Failure,
    happened: Vec<Occurrence>,
    runs: u32,
}

/// Shrinks a failing run.
///
/// # Panics
/// If the seed does not fail.
#[must_use]
pub fn shrink(seed: u64) -> Shrunk {
    let reduction = Reduction::default();
    let (failure, happened) = run::failing(seed, &reduction).expect("the seed fails");
    let before = happened.len();
    let mut shrinker = Shrinker { seed, best: reduction, failure, happened, runs: 1 };
    shrinker.shorten();
    shrinker.calm();
    shrinker.fewer_faults();
    shrinker.fewer_clients();
    shrinker.fewer_faults();
    shrinker.shorten();
    let Shrinker { best, failure, happened, runs, .. } = shrinker;
    Shrunk { reduction: best, failure, runs, faults: (before, happened.len()) }
}

impl Shrinker {
    /// Accepts the smaller run if it fails at the same assertion.
    fn attempt(&mut self, smaller: Reduction) -> bool {
        if self.runs >= MAX_RUNS || smaller == self.best {
            return false;
        }
        self.runs += 1;
        match run::failing(self.seed, &smaller) {
            Some((failure, happened)) if failure.place == self.failure.place => {
                (self.best, self.failure, self.happened) = (smaller, failure, happened);
                true
            }
            _ => false,
        }
    }

    /// Cuts the run at the failure. A failure during healing may need only part of the fault phase.
    fn shorten(&mut self) {
        let end = self.failure.at + 1;
        self.attempt(Reduction { end: Some(end), ..self.best.clone() });
        while let Some(end) = self.best.end
            && self.attempt(Reduction { end: Some(end / 4 * 3), ..self.best.clone() })
        {}
    }

    fn calm(&mut self) {
        self.attempt(Reduction { calm_network: true, ..self.best.clone() });
    }

    /// Leaves out faults, in ever smaller groups (Zeller's delta debugging).
    fn fewer_faults(&mut self) {
        let mut size = self.happened.len().div_ceil(2);
        while size > 0 {
            let mut at = 0;
            while at < self.happened.len() {
                let group = self.happened[at..].iter().take(size).copied();
                let mut smaller = self.best.clone();
                smaller.without.extend(group);
                if !self.attempt(smaller) {
                    at += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    fn fewer_clients(&mut self) {
        for clients in [0, 1, 2, 3] {
            if self.attempt(Reduction { clients: Some(clients), ..self.best.clone() }) {
                break;
            }
        }
        for requests in [1, 2, 4, 8, 16, 32] {
            if self.attempt(Reduction { requests: Some(requests), ..self.best.clone() }) {
                break;
            }
        }
    }
}
