//! Watchers, and the shell around each node's real watch hub. Watchers read at their own pace, lose their
//! connections in the middle of a batch, and resume at any node.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kvd_watch::{History, Output, Page, Ring, Router, Stream, StreamId};
use quorumkv_mutants::mutant;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{NodeId, Version};

use crate::kvd::invariants::watches::Cursor;
use crate::kvd::world::{Event, World};
use crate::model::store::Store;

const WATCHERS: u8 = 3;
const WATCHES_PER_STREAM: usize = 2;

/// The watch hub of one process.
pub(crate) struct Hub {
    ring: Ring,
    capacity: usize,
    router: Router,
    /// The stream of each watcher that is connected.
    streams: BTreeMap<u8, Stream>,
    /// A stream without work sleeps until the router wakes it.
    woken: BTreeSet<StreamId>,
}

/// A client with one stream.
#[derive(Default)]
pub(super) struct Watcher {
    node: Option<NodeId>,
    watches: BTreeMap<WatchId, Cursor>,
    created: u64,
}

impl Hub {
    pub(crate) fn new(store: &Store, capacity: usize) -> Self {
        let ring = Ring::new(store.version, store.settings);
        Self { ring, capacity, router: Router::default(), streams: BTreeMap::new(), woken: BTreeSet::new() }
    }

    /// The last version that it has.
    pub(crate) fn version(&self) -> Version {
        self.ring.applied()
    }

    /// The state has applied the entries, and has this version after them.
    pub(crate) fn applied(&mut self, entries: &[Arc<Entry>], version: Version) {
        mutant!(EventsBeforeState => if version <= self.version() { return });
        self.ring.append(Page::of(entries, version), self.capacity);
    }

    pub(crate) fn installed(&mut self, store: &Store) {
        self.ring.reset(store.version, store.settings);
    }

    fn route(&mut self) {
        while self.router.routed() < self.version() {
            self.router
                .route(&self.ring.read_after(self.router.routed()), |stream| _ = self.woken.insert(stream));
        }
    }

    fn close(&mut self, watcher: u8) {
        let mut stream = self.streams.remove(&watcher).expect("the watcher is connected");
        while !stream.close(&mut self.router) {}
    }
}

impl World {
    pub(crate) fn start_watchers(&mut self) {
        for id in 0..WATCHERS {
            self.schedule(1000, Event::Watch(id));
        }
    }

    /// A watcher connects if it has to, and reads what its node has for it.
    pub(crate) fn watcher_step(&mut self, id: u8) {
        let pause = self.rng.u64(1_000..40_000 << (2 * id));
        self.schedule(pause, Event::Watch(id));
        let mut watcher = self.applications.watchers.remove(&id).unwrap_or_default();
        let mut out = Output::default();
        if let Some(node) = self.connect_watcher(id, &mut watcher, &mut out) {
            self.add_watch(node, id, &mut watcher, &mut out);
            let is_drained = self.serve_stream(node, id, &mut out);
            let mut responses = out.into_responses();
            let breaks = self.chance(1, 20);
            if breaks {
                responses.truncate(self.rng.usize(..=responses.len()));
                self.hub(node).close(id);
                watcher.node = None;
            }
            self.receive(node, &mut watcher, responses, is_drained && !breaks);
        }
        self.applications.watchers.insert(id, watcher);
    }

    /// Returns the node of the watcher's stream. On a new stream, it resumes its watches.
    fn connect_watcher(&mut self, id: u8, watcher: &mut Watcher, out: &mut Output) -> Option<NodeId> {
        let has_stream = |node: &NodeId| {
            let hub = self.nodes[node].process.as_ref().and_then(|process| process.hub.as_ref());
            hub.is_some_and(|hub| hub.streams.contains_key(&id))
        };
        if let Some(node) = watcher.node.filter(has_stream) {
            return Some(node);
        }
        let (running, batch_bytes) = (self.running(), if self.rng.bool() { 20 } else { 1 << 20 });
        watcher.node = self.pick(&running);
        let Hub { ring, router, streams, .. } = self.hub(watcher.node?);
        let mut stream = Stream::open(router, ring.applied(), batch_bytes);
        for (&watch, cursor) in &mut watcher.watches {
            let after = cursor.resume();
            stream.create(watch, &cursor.filter, after, ring.bounds(), router, out).expect("ids are unique");
        }
        streams.insert(id, stream);
        self.summary.resumptions += watcher.watches.len() as u64;
        watcher.node
    }

    /// Starts a watch from the present, the past or the future, and sometimes cancels one.
    fn add_watch(&mut self, node: NodeId, id: u8, watcher: &mut Watcher, out: &mut Output) {
        let cancelled = self.chance(1, 50).then(|| watcher.watches.pop_first()).flatten();
        let spans = (0..self.rng.u8(1..3)).map(|_| self.some_span()).collect();
        let filter = WatchFilter { spans, previous: self.rng.bool() };
        let after = self.chance(3, 4).then(|| self.recent_version());
        let Hub { ring, router, streams, .. } = self.hub(node);
        let stream = streams.get_mut(&id).expect("the watcher is connected");
        if let Some((watch, _)) = cancelled {
            stream.cancel(watch, router);
        }
        if watcher.watches.len() < WATCHES_PER_STREAM {
            watcher.created += 1;
            let watch = WatchId(watcher.created);
            stream.create(watch, &filter, after, ring.bounds(), router, out).expect("ids are unique");
            watcher.watches.insert(watch, Cursor::new(filter, after));
        }
    }

    /// Lets a stream send a few batches, or all that it has. Returns whether it has sent all, and its progress.
    fn serve_stream(&mut self, node: NodeId, id: u8, out: &mut Output) -> bool {
        let drains = self.chance(1, 3);
        let (routes, reports) = (drains || self.rng.bool(), drains || self.rng.bool());
        let batches = if drains { u32::MAX } else { self.rng.u32(0..4) };
        let process = self.node(node).process.as_mut().expect("it has the stream");
        let (store, hub) = (process.store.borrow(), process.hub.as_mut().expect("it has the stream"));
        if routes {
            hub.route();
        }
        let stream = hub.streams.get_mut(&id).expect("the watcher is connected");
        for _ in 0..batches {
            if !hub.woken.remove(&stream.id()) && !stream.has_work() {
                break;
            }
            let Ok(_) = stream.step(&hub.ring, &mut hub.router, &*store, out);
        }
        if reports {
            stream.sync(&mut hub.router);
            stream.progress(out);
        }
        drains
    }

    fn receive(
        &mut self,
        node: NodeId,
        watcher: &mut Watcher,
        responses: Vec<WatchResponse>,
        is_drained: bool,
    ) {
        self.note(|_| {
            responses.iter().map(|sent| format!("{node} sends {sent:?}")).collect::<Vec<_>>().join("\n")
        });
        let store = self.nodes[&node].process.as_ref().expect("it has just answered").store.borrow();
        for response in responses {
            self.summary.watch_events += self.invariants.watched(&mut watcher.watches, &response, &store);
        }
        if is_drained {
            watcher.watches.values().for_each(|cursor| cursor.check_caught_up(&store));
        }
    }

    fn hub(&mut self, node: NodeId) -> &mut Hub {
        let process = self.node(node).process.as_mut();
        process.and_then(|process| process.hub.as_mut()).expect("a running node has a hub")
    }
}

impl History for Store {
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
        let items = self.history.iter().map(|event| &event.item);
        let mut items = items.filter(|item| after < item.version && item.version <= upto);
        let _ = items.try_for_each(|item| visit(item.version, &item.key));
        Ok(())
    }

    fn get_at(&self, key: &Bytes, version: Version) -> Result<Option<KeyValue>, Infallible> {
        Ok(match self.history.iter().find(|event| event.item.version > version && event.item.key == key) {
            Some(next) => next.previous.as_deref().cloned(),
            None => self.keys.get(key).map(|record| record.clone().into_item(key.clone())),
        })
    }
}
