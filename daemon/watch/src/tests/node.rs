//! A node with a hub and a naive state.

use std::convert::Infallible;
use std::ops::ControlFlow;

use bytes::Bytes;
use fastrand::Rng;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, Mutation};
use quorumkv_protocol::range::{KeyValue, Span};
use quorumkv_protocol::watch::{Event, EventKind, WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{EntryId, Epoch, Version};

use crate::{History, NoHistory, Output, Page, Ring, Router, Stream, StreamId};

pub(super) struct Node {
    pub(super) state: State,
    pub(super) ring: Ring,
    pub(super) router: Router,
    pub(super) capacity: usize,
    /// Entries that the state has and the ring has not.
    unfed: Vec<Entry>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) applied: Version,
    pub(super) settings: ClusterSettings,
    /// All events ever, with their previous values.
    pub(super) events: Vec<Event>,
}

impl Node {
    pub(super) fn new(capacity: usize) -> Self {
        let ring = Ring::new(Version::ZERO, ClusterSettings::default());
        Self { state: State::default(), ring, router: Router::default(), capacity, unfed: Vec::new() }
    }

    pub(super) fn write(&mut self, effects: impl IntoIterator<Item = Effect>) {
        self.apply(Mutation { effects: effects.into_iter().collect(), ..Mutation::default() });
    }

    pub(super) fn switch_history(&mut self, is_on: bool) {
        let (history, compacted) = (is_on.then(Retention::default), self.state.applied.next());
        self.configure(ClusterSettings { protocol: 4, history, compacted });
    }

    pub(super) fn compact(&mut self, compacted: Version) {
        self.configure(ClusterSettings { compacted, ..self.state.settings });
    }

    /// Gives the ring the new entries, as one page.
    pub(super) fn feed(&mut self) {
        if !self.unfed.is_empty() {
            self.ring.append(Page::of(&std::mem::take(&mut self.unfed), self.state.applied), self.capacity);
        }
    }

    /// The new entries arrive as a snapshot.
    pub(super) fn install(&mut self) {
        self.unfed.clear();
        self.ring.reset(self.state.applied, self.state.settings);
    }

    /// Routes everything, and returns the streams that are woken.
    pub(super) fn route(&mut self) -> Vec<StreamId> {
        let mut woken = Vec::new();
        while self.router.routed() < self.ring.applied() {
            self.router.route(&self.ring.read_after(self.router.routed()), |stream| woken.push(stream));
        }
        woken
    }

    pub(super) fn open(&mut self, batch_bytes: usize) -> Stream {
        Stream::open(&mut self.router, self.ring.applied(), batch_bytes)
    }

    pub(super) fn create(
        &mut self,
        stream: &mut Stream,
        id: u64,
        filter: &WatchFilter,
        after: Option<u64>,
    ) -> WatchResponse {
        let (mut out, after) = (Output::default(), after.map(Version::new));
        stream
            .create(WatchId(id), filter, after, self.ring.bounds(), &mut self.router, &mut out)
            .expect("a new id");
        out.into_responses().remove(0)
    }

    /// Reads one batch, as the daemon does.
    pub(super) fn step(&mut self, stream: &mut Stream) -> Vec<WatchResponse> {
        let mut out = Output::default();
        stream.sync(&mut self.router);
        let Ok(()) = match stream.next_read(&self.ring) {
            Some(read) if read.needs_history() => stream.deliver(&read, &self.state, &mut out),
            Some(read) => stream.deliver(&read, &NoHistory, &mut out),
            None => Ok(()),
        };
        out.into_responses()
    }

    /// Feeds, routes, and reads until the stream has caught up.
    pub(super) fn drain(&mut self, stream: &mut Stream) -> Vec<WatchResponse> {
        self.feed();
        self.route();
        let mut responses = self.step(stream);
        while stream.has_work() {
            responses.extend(self.step(stream));
        }
        responses
    }

    fn configure(&mut self, settings: ClusterSettings) {
        self.state.settings = settings;
        self.apply(Mutation { controls: vec![Control::Settings(settings)], ..Mutation::default() });
    }

    fn apply(&mut self, mutation: Mutation) {
        let version = self.state.applied.next();
        for effect in &mutation.effects {
            let previous = self.state.item(effect.key(), self.state.applied).map(Box::new);
            self.state.events.push(Event { previous, ..effect.event(version) });
        }
        self.state.applied = version;
        self.unfed.push(Entry {
            id: EntryId::new(Epoch::ZERO, version.lowest_index()),
            body: Body::Write(mutation).into(),
        });
    }
}

impl State {
    /// The events that a watch has to get after one version and up to another.
    pub(super) fn expected(&self, filter: &WatchFilter, after: Version, upto: Version) -> Vec<Event> {
        let matching = self
            .between(after, upto)
            .iter()
            .filter(|event| filter.spans.iter().any(|span| span.contains(&event.item.key)));
        matching
            .map(|event| Event {
                previous: event.previous.clone().filter(|_| filter.previous),
                ..event.clone()
            })
            .collect()
    }

    fn between(&self, after: Version, upto: Version) -> &[Event] {
        let end = |version| self.events.partition_point(|event| event.item.version <= version);
        &self.events[end(after.min(upto))..end(upto)]
    }

    fn item(&self, key: &Bytes, version: Version) -> Option<KeyValue> {
        let last = self.between(Version::ZERO, version).iter().rfind(|event| event.item.key == key)?;
        (last.kind == EventKind::Put).then(|| last.item.clone())
    }

    fn assert_kept(&self, version: Version) {
        assert!(
            self.settings.history.is_some() && version.next() >= self.settings.compacted,
            "{version} is gone"
        );
    }
}

impl History for State {
    type Error = Infallible;

    fn settings(&self) -> ClusterSettings {
        self.settings
    }

    fn changes(
        &self,
        after: Version,
        upto: Version,
        visit: &mut dyn FnMut(Version, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Infallible> {
        self.assert_kept(after);
        let _ =
            self.between(after, upto).iter().try_for_each(|event| visit(event.item.version, &event.item.key));
        Ok(())
    }

    fn get_at(&self, key: &Bytes, version: Version) -> Result<Option<KeyValue>, Infallible> {
        self.assert_kept(version);
        Ok(self.item(key, version))
    }
}

pub(super) fn progress(stream: &Stream) -> Option<WatchResponse> {
    let mut out = Output::default();
    stream.progress(&mut out);
    out.into_responses().pop()
}

/// One of few keys, which are prefixes and neighbours of each other.
pub(crate) fn random_key(random: &mut Rng) -> Bytes {
    (0..random.usize(1..=3)).map(|_| [0, b'a', u8::MAX][random.usize(..3)]).collect()
}

pub(crate) fn random_span(random: &mut Rng) -> Span {
    match random.u8(..10) {
        0 => Span::ALL,
        1..4 => Span::key(random_key(random)),
        4..7 => Span::prefix(random_key(random)),
        _ => Span::range(random_key(random), random_key(random)),
    }
}
