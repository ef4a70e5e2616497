//! Looks up host names, and remembers the addresses that they last had.
//!
//! The system's resolver blocks, for half a minute if the name server is silent, and cannot be cancelled. So
//! lookups run on threads of their own, which no runtime waits for when it stops. These are the only detached
//! threads. All callers share one lookup for each name.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::file::{self, MAX_ADDRESSES, MAX_NAMES};

/// The maximum number of threads. Further lookups wait in a queue, which holds each cached name at most once.
const MAX_THREADS: usize = 32;

/// The addresses of a name, with port 0, or the reason why there are none.
type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// Asks for the addresses of a name, and blocks until the answer comes.
type Source = Box<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// A cache of addresses in front of a source.
pub(crate) struct Resolver {
    source: Source,
    state: Mutex<State>,
    /// The file in which the addresses are saved. It is locked while it is written.
    file: Mutex<Option<PathBuf>>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<String, Name>,
    queue: VecDeque<(String, watch::Sender<Option<Answer>>)>,
    threads: usize,
}

struct Name {
    /// The result of the last successful lookup. Empty if there was none.
    known: Vec<SocketAddr>,
    pending: Option<Lookup>,
    /// The last lookup that has ended.
    finished: Option<Lookup>,
    used: Instant,
    /// Whether the last lookup failed. Only the first failure in a row is logged.
    is_failing: bool,
}

/// A lookup that is in progress.
#[derive(Clone)]
pub(crate) struct Lookup {
    started: Instant,
    answer: watch::Receiver<Option<Answer>>,
}

impl Lookup {
    /// Waits for the addresses, which have port 0. There is at least one.
    pub(crate) async fn answer(&mut self) -> io::Result<Vec<SocketAddr>> {
        let answer = self.answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        let answer = answer.ok_or_else(|| io::Error::other("the lookup of the name was abandoned"))?;
        answer.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// The addresses, if the lookup succeeds within `delay` of its start. So only the first callers wait for
    /// a lookup that hangs.
    pub(crate) async fn answer_within(&mut self, delay: Duration) -> Option<Vec<SocketAddr>> {
        timeout_at(self.started + delay, self.answer()).await.ok()?.ok()
    }
}

impl Resolver {
    pub(crate) fn new(
        source: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { source: Box::new(source), state: Mutex::default(), file: Mutex::default() })
    }

    /// The last known addresses of a name, and a lookup of its current ones.
    pub(crate) fn look_up(self: &Arc<Self>, host: &str) -> (Vec<SocketAddr>, Lookup) {
        let mut state = lock(&self.state);
        let (sender, answer) = watch::channel(None);
        let lookup = Lookup { started: Instant::now(), answer };
        let Some(name) = state.name(host) else {
            let error = io::Error::other(format!("{MAX_NAMES} other names are being looked up"));
            sender.send_replace(Some(Err(Arc::new(error))));
            return (Vec::new(), lookup);
        };
        let known = name.known.clone();
        if let Some(pending) = &name.pending {
            return (known, pending.clone());
        }
        name.pending = Some(lookup.clone());
        state.queue.push_back((host.to_owned(), sender));
        if state.threads < MAX_THREADS {
            let resolver = Arc::clone(self);
            match std::thread::Builder::new().name("resolver".to_owned()).spawn(move || resolver.work()) {
                Ok(_) => state.threads += 1,
                Err(error) => {
                    let (_, sender) = state.queue.pop_back().expect("it was just queued");
                    sender.send_replace(Some(state.finish(host, Err(error))));
                }
            }
        }
        (known, lookup)
    }

    /// A lookup that has started within `max_age`, or else a current one. So polling costs the name server the
    /// same, however many callers there are.
    pub(crate) fn poll(self: &Arc<Self>, host: &str, max_age: Duration) -> Lookup {
        let finished = lock(&self.state).names.get(host).and_then(|name| name.finished.clone());
        finished.filter(|lookup| lookup.started.elapsed() < max_age).unwrap_or_else(|| self.look_up(host).1)
    }

    /// Whether the last lookup of a name failed.
    pub(crate) fn is_failing(&self, host: &str) -> bool {
        lock(&self.state).names.get(host).is_some_and(|name| name.is_failing)
    }

    /// Loads the addresses in a file, and saves them there from now on.
    pub(crate) fn persist_in(&self, path: PathBuf) {
        let saved = file::load(&path);
        *lock(&self.file) = Some(path);
        let mut state = lock(&self.state);
        for (host, addresses) in saved {
            if let Some(name) = state.name(&host).filter(|name| name.known.is_empty()) {
                name.known = addresses;
            }
        }
    }

    /// Performs queued lookups until there are none.
    fn work(&self) {
        loop {
            let mut state = lock(&self.state);
            let Some((host, sender)) = state.queue.pop_front() else {
                state.threads -= 1;
                return;
            };
            drop(state);
            let found = (self.source)(&host);
            let answer = lock(&self.state).finish(&host, found);
            let succeeded = answer.is_ok();
            sender.send_replace(Some(answer));
            if succeeded {
                self.save();
            }
        }
    }

    fn save(&self) {
        let file = lock(&self.file);
        let Some(path) = &*file else { return };
        let text = file::encode(lock(&self.state).names.iter().map(|(host, name)| (&**host, &*name.known)));
        if let Err(error) = file::save(path, &text) {
            // The next lookup tries again.
            tracing::debug!(path = %path.display(), %error, "cannot save the addresses of names");
        }
    }
}

impl State {
    /// The entry of a name, which is added if necessary. `None` if all entries have lookups in progress.
    fn name(&mut self, host: &str) -> Option<&mut Name> {
        if self.names.len() >= MAX_NAMES && !self.names.contains_key(host) {
            let idle = self.names.iter().filter(|(_, name)| name.pending.is_none());
            let oldest = idle.min_by_key(|(_, name)| name.used)?.0.clone();
            self.names.remove(&oldest);
        }
        let used = Instant::now();
        let new = || Name { known: Vec::new(), pending: None, finished: None, used, is_failing: false };
        let name = self.names.entry(host.to_owned()).or_insert_with(new);
        name.used = used;
        Some(name)
    }

    /// Records the result of a lookup. A failure of any kind keeps the known addresses, because a name
    /// server that is restarting may well deny that a name exists.
    fn finish(&mut self, host: &str, found: io::Result<Vec<SocketAddr>>) -> Answer {
        let name = self.names.get_mut(host).expect("a name is kept while it is looked up");
        name.finished = name.pending.take();
        let error = match found {
            Ok(mut addresses) if !addresses.is_empty() => {
                addresses.truncate(MAX_ADDRESSES);
                (name.known, name.is_failing) = (addresses.clone(), false);
                return Ok(addresses);
            }
            Ok(_) => io::Error::new(io::ErrorKind::NotFound, "the name has no address"),
            Err(error) => error,
        };
        if !name.is_failing && !name.known.is_empty() {
            let addresses: Vec<_> = name.known.iter().map(SocketAddr::ip).collect();
            tracing::warn!(host, ?addresses, %error, "name lookup failed; using the last known addresses");
        }
        name.is_failing = true;
        Err(Arc::new(error))
    }
}

/// Each change under these locks is complete by itself, so a poisoned lock is still sound.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
