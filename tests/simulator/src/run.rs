//! Runs one seed and captures its failure.

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Once};
use std::time::Duration;

use crate::faults::Occurrence;
use crate::plan::Plan;
use crate::shrink::Reduction;
use crate::summary::Summary;
use crate::world::{Trace, World};

/// A violated invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The simulated time at which it was seen, in microseconds.
    pub at: u64,
    /// The source location of the assertion. One bug usually trips the same assertion.
    pub place: String,
    /// A description of the failure.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, at, place, message } = self;
        let at = Duration::from_micros(*at).as_secs_f64();
        write!(f, "seed {seed} failed after {at:.6} simulated seconds, at {place}: {message}")
    }
}

thread_local! {
    /// The location of this thread's last panic during a run.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
    static CATCHING: RefCell<bool> = const { RefCell::new(false) };
}

/// Reports panics within runs as failures instead of printing them. Other panics are unaffected.
fn catch_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if CATCHING.with_borrow(|catching| *catching) {
                let place = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
                PANIC.set(place);
            } else {
                usual(info);
            }
        }));
    });
}

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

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

/// Calls `run` and converts a panic into a failure of this seed.
pub(crate) fn caught<T>(seed: u64, run: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_panics();
    CATCHING.set(true);
    let ended = panic::catch_unwind(AssertUnwindSafe(run));
    CATCHING.set(false);
    ended.map_err(|panic| Failure {
        seed,
        at: 0,
        place: PANIC.take().unwrap_or_default(),
        message: message(&*panic),
    })
}

/// Runs these seeds on `jobs` threads, stopping at the first failure, and sums their summaries.
pub(crate) fn run_all<S: Default + Send>(
    seeds: Range<u64>,
    jobs: usize,
    run: impl Fn(u64) -> Result<S, Failure> + Sync,
    add: fn(&mut S, &S),
) -> Result<S, Failure> {
    let next = AtomicU64::new(seeds.start);
    let ended = Mutex::new((S::default(), None::<Failure>));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let run = run(seed);
            let mut ended = ended.lock().expect("no run panics");
            match run {
                Ok(summary) => add(&mut ended.0, &summary),
                Err(failure) => {
                    next.store(seeds.end, Ordering::Relaxed);
                    if ended.1.as_ref().is_none_or(|first| failure.seed < first.seed) {
                        ended.1 = Some(failure);
                    }
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(work);
        }
    });
    let (total, failure) = ended.into_inner().expect("no run panics");
    failure.map_or(Ok(total), Err)
}
