//! The loads of `kvctl bench api`. Any failed request fails the measurement.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use super::watchers::{Digest, Watchers, micros_since};
use super::{ApiArguments, Store};
use crate::commands::bench::closed_loop::{WARM_UP, histogram};
use crate::commands::bench::figures::{Figures, percentiles, rate};
use crate::commands::bench::values;
use crate::exit::{Code, Failure};

/// The number of keys that are written, as in the default of `kvctl bench`.
const KEYS: usize = 10_000;

/// The puts of one round of the fan-out. The next round begins when every watcher has all of them, so that no
/// system can fall behind.
const PUTS_PER_ROUND: usize = 1000;

/// The requests in flight during a round of the fan-out, and while leases are granted.
const CONCURRENCY: usize = 256;

/// The maximum number of puts in flight at a fixed rate. A system that reaches it cannot sustain the rate.
const MAX_BACKLOG: usize = 100_000;

const LEASE_TTL: Duration = Duration::from_secs(3600);

/// How often the counters of the watchers are read.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A system under load.
pub(super) struct Bench<'a, S> {
    pub(super) arguments: &'a ApiArguments,
    /// The maximum time without progress.
    timeout: Duration,
    writers: Vec<S>,
    watching: Vec<S>,
    /// The prefix of all keys. No other run has the same.
    prefix: String,
    value: Bytes,
    streams: JoinSet<Result<Infallible, Failure>>,
}

impl<'a, S: Store> Bench<'a, S> {
    pub(super) fn new(
        arguments: &'a ApiArguments,
        timeout: Duration,
        writers: Vec<S>,
        watching: Vec<S>,
    ) -> Self {
        let prefix = format!("bench/{:08x}/", fastrand::u32(..));
        let value = values::fresh(arguments.value_size as usize);
        Self { arguments, timeout, writers, watching, prefix, value, streams: JoinSet::new() }
    }

    /// Each client cycles through keys of its own, so every test must hold.
    pub(super) async fn transactions(&self) -> Result<Figures, Failure> {
        let clients = self.arguments.count();
        let begin = Instant::now() + WARM_UP;
        let (end, mut tasks) = (begin + self.time(), JoinSet::new());
        for client in 0..clients {
            let mut keys: Vec<_> =
                (client..KEYS.max(clients)).step_by(clients).map(|key| (self.key(key), 0)).collect();
            let (store, value) = (self.writer(client).clone(), self.value.clone());
            tasks.spawn(async move {
                let mut latencies = Vec::new();
                for index in (0..keys.len()).cycle() {
                    let ((key, version), sent) = (&mut keys[index], Instant::now());
                    let written = store.compare_and_put(key.clone(), *version, value.clone()).await?;
                    *version = written
                        .ok_or_else(|| Failure::new(Code::Other, "another client has changed a key"))?;
                    match Instant::now() {
                        now if now >= end => break,
                        now if now >= begin => latencies.push(micros_since(sent)),
                        _ => {}
                    }
                }
                Ok::<_, Failure>(latencies)
            });
        }
        let mut latencies = histogram();
        for of_client in within(WARM_UP + self.time() + self.timeout, tasks.join_all()).await? {
            of_client?.into_iter().for_each(|us| latencies.saturating_record(us.max(1)));
        }
        let mut figures = vec![("ops_per_s", rate(latencies.len(), self.time()))];
        figures.extend(percentiles(&latencies));
        Ok(figures)
    }

    pub(super) async fn fan_out(&mut self) -> Result<Figures, Failure> {
        let count = self.arguments.count();
        let watchers = self.watch(vec![self.prefix.clone().into(); count], None).await?;
        let (begun, mut written) = (Instant::now(), Digest::default());
        while begun.elapsed() < self.time() {
            let puts = (0..PUTS_PER_ROUND)
                .map(|put| within(self.timeout, self.writer(put).put(self.key(put), self.value.clone())));
            let versions =
                stream::iter(puts).buffer_unordered(CONCURRENCY).map(Result::flatten).try_collect().await?;
            self.await_events(&watchers, count, &mut written, versions).await?;
        }
        let events = watchers.events();
        let time = begun.elapsed();
        Ok(vec![("events_per_s", rate(events, time)), ("puts_per_s", rate(written.count, time))])
    }

    /// Puts are sent on schedule, whether or not earlier ones are answered. Each connection has one watcher.
    pub(super) async fn latency(&mut self) -> Result<Figures, Failure> {
        let (count, origin) = (self.watching.len(), Instant::now());
        let watchers = self.watch(vec![self.prefix.clone().into(); count], Some(origin)).await?;
        let per_second = u32::try_from(self.arguments.count()).expect("the count is bounded");
        let total = self.arguments.count() * self.arguments.seconds as usize;
        let (mut ticks, mut puts) = (interval(Duration::from_secs(1) / per_second), JoinSet::new());
        let (begun, mut versions) = (Instant::now(), Vec::new());
        for put in 0..total {
            ticks.tick().await;
            let (store, key, mut value) =
                (self.writer(put).clone(), self.key(put % KEYS), self.value.to_vec());
            value[..8].copy_from_slice(&micros_since(origin).to_le_bytes());
            puts.spawn(async move { store.put(key, value.into()).await });
            while let Some(version) = puts.try_join_next() {
                versions.push(version.expect("a put does not panic")?);
            }
            if puts.len() > MAX_BACKLOG {
                return Err(
                    Failure::new(Code::Other, "the system cannot sustain this rate").advise("lower --count")
                );
            }
        }
        let mut figures = vec![("puts_per_s", rate(total as u64, begun.elapsed()))];
        for version in within(self.timeout, puts.join_all()).await? {
            versions.push(version?);
        }
        self.await_events(&watchers, count, &mut Digest::default(), versions).await?;
        figures.extend(percentiles(&watchers.latencies()));
        Ok(figures)
    }

    /// Each watch has a prefix of its own.
    pub(super) async fn idle_watches(&mut self) -> Result<Figures, Failure> {
        let prefixes = (0..self.arguments.count()).map(|watch| format!("{}{watch:08}/", self.prefix).into());
        let begun = Instant::now();
        let watchers = self.watch(prefixes.collect(), None).await?;
        Ok(vec![("watches_per_s", rate(watchers.created(), begun.elapsed()))])
    }

    pub(super) async fn leases(&self) -> Result<Figures, Failure> {
        let (begun, count) = (Instant::now(), self.arguments.count());
        let grants = (0..count).map(|lease| within(self.timeout, self.writer(lease).grant(LEASE_TTL)));
        stream::iter(grants).buffer_unordered(CONCURRENCY).map(Result::flatten).try_collect::<()>().await?;
        Ok(vec![("grants_per_s", rate(count as u64, begun.elapsed()))])
    }

    /// Keeps the watches for the requested time.
    pub(super) async fn hold(&mut self) -> Result<(), Failure> {
        sleep(self.time()).await;
        self.check_streams()
    }

    /// Spreads watches over the connections, and waits until all are confirmed.
    async fn watch(
        &mut self,
        prefixes: Vec<Bytes>,
        origin: Option<Instant>,
    ) -> Result<Arc<Watchers>, Failure> {
        let watchers = Arc::new(Watchers::new(prefixes.len(), origin));
        let start = |connection| prefixes.len() * connection / self.watching.len();
        for (connection, store) in self.watching.iter().enumerate() {
            let first = start(connection);
            let (store, share) = (store.clone(), prefixes[first..start(connection + 1)].to_vec());
            let watchers = Arc::clone(&watchers);
            if !share.is_empty() {
                self.streams.spawn(async move { store.watch(share, first, watchers).await });
            }
        }
        self.await_count("watches were confirmed", prefixes.len() as u64, || watchers.created()).await?;
        Ok(watchers)
    }

    /// Waits until each watcher has the events of these puts, and checks that it has exactly those.
    async fn await_events(
        &mut self,
        watchers: &Watchers,
        count: usize,
        written: &mut Digest,
        mut versions: Vec<u64>,
    ) -> Result<(), Failure> {
        versions.sort_unstable();
        versions.into_iter().for_each(|version| written.add(version));
        self.await_count("events arrived", written.count * count as u64, || watchers.events()).await?;
        match watchers.incomplete(*written) {
            0 => Ok(()),
            wrong => Err(Failure::new(
                Code::Unhealthy,
                format!("{wrong} watchers missed, repeated or reordered events"),
            )),
        }
    }

    async fn await_count(
        &mut self,
        what: &str,
        expected: u64,
        count: impl Fn() -> u64,
    ) -> Result<(), Failure> {
        let (mut last, mut progressed) = (0, Instant::now());
        loop {
            self.check_streams()?;
            match count() {
                now if now >= expected => return Ok(()),
                now if now > last => (last, progressed) = (now, Instant::now()),
                _ if progressed.elapsed() > self.timeout => {
                    return Err(Failure::new(Code::Other, format!("only {last} of {expected} {what}")));
                }
                _ => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn check_streams(&mut self) -> Result<(), Failure> {
        let Some(ended) = self.streams.try_join_next() else { return Ok(()) };
        let Err(failure) = ended.expect("a watcher does not panic");
        Err(failure.context("a watch has ended"))
    }

    fn time(&self) -> Duration {
        Duration::from_secs(self.arguments.seconds.into())
    }

    fn writer(&self, number: usize) -> &S {
        &self.writers[number % self.writers.len()]
    }

    fn key(&self, number: usize) -> Bytes {
        format!("{}{number:08}", self.prefix).into()
    }
}

async fn within<T>(time: Duration, work: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(time, work).await.map_err(|_| Failure::new(Code::Other, "a request did not complete"))
}
