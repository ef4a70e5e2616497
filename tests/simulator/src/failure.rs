//! Turns the panic of a violated invariant into the failure of its seed.

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Once};
use std::time::Duration;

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

impl Failure {
    /// Asks the reader to keep the seed. `kind` is `kvd`, `keepers`, `brokers` or `databases`.
    #[must_use]
    pub fn reminder(&self, kind: &str) -> String {
        format!("With the fix, add `{kind} {} WHAT IT FOUND` to tests/simulator/failed-seeds.", self.seed)
    }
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

fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

/// Defines `run`, `run_many` and `Summary::add` in the module of a simulation, which has a `World` and a `Summary`.
/// The summary has a `fingerprint`, the listed counters, and perhaps an array of counters.
macro_rules! simulation {
    ($($counter:ident),+ $(; $($array:ident),+)?) => {
        impl Summary {
            fn add(&mut self, other: &Self) {
                $(self.$counter += other.$counter;)+
                $($(self.$array.iter_mut().zip(other.$array).for_each(|(sum, count)| *sum += count);)+)?
                self.fingerprint ^= other.fingerprint;
            }
        }

        /// Runs one seed. With `trace`, every step is printed.
        ///
        /// # Errors
        /// The run violated an invariant.
        pub fn run(seed: u64, trace: bool) -> Result<Summary, Failure> {
            let mut world = World::new(seed, trace);
            $crate::failure::caught(seed, || world.run()).map_err(|failure| Failure { at: world.now, ..failure })
        }

        /// Runs these seeds on `jobs` threads, up to the first failure.
        ///
        /// # Errors
        /// See [`run`].
        pub fn run_many(seeds: std::ops::Range<u64>, jobs: usize) -> Result<Summary, Failure> {
            $crate::failure::run_all(seeds, jobs, |seed| run(seed, false), Summary::add)
        }
    };
}

pub(crate) use simulation;
