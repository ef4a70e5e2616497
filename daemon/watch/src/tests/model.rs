//! Random writes, watches and schedules. Each response is compared with the list of all events.

use std::collections::BTreeMap;

use fastrand::Rng;
use quorumkv_protocol::mutation::{Effect, KeyMeta};
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{LeaseId, Rejection, Version};

use super::node::{Node, progress, random_key, random_span};
use crate::Stream;
use crate::rope::MIN_SHARED_VALUE;

/// A stream, and what its client knows.
pub(super) struct Client {
    pub(super) stream: Stream,
    pub(super) watches: BTreeMap<WatchId, Watcher>,
    events: usize,
    fragments: usize,
}

pub(super) struct Watcher {
    filter: WatchFilter,
    cursor: Version,
    fragment: Vec<Event>,
}

impl Client {
    pub(super) const fn new(stream: Stream) -> Self {
        Self { stream, watches: BTreeMap::new(), events: 0, fragments: 0 }
    }

    pub(super) fn create(&mut self, node: &mut Node, id: u64, filter: WatchFilter, after: Option<u64>) {
        match node.create(&mut self.stream, id, &filter, after) {
            WatchResponse::Created { watch, after: cursor } => {
                assert_eq!(cursor, after.map_or(node.ring.applied(), Version::new));
                self.watches.insert(watch, Watcher { filter, cursor, fragment: Vec::new() });
            }
            response => assert!(matches!(response, WatchResponse::Ended { .. })),
        }
    }

    pub(super) fn cancel(&mut self, node: &mut Node, id: WatchId) {
        self.watches.remove(&id);
        self.stream.cancel(id, &mut node.router);
    }

    pub(super) fn receive(&mut self, node: &Node, responses: impl IntoIterator<Item = WatchResponse>) {
        for response in responses {
            match response {
                WatchResponse::Events { watches, events, upto } => {
                    for id in watches {
                        let watcher = self.watches.get_mut(&id).expect("events are for a watch that exists");
                        watcher.advance(node, &events, upto);
                        self.events += events.len();
                        self.fragments += usize::from(!watcher.fragment.is_empty());
                    }
                }
                WatchResponse::Progress { upto, except } => {
                    for (_, watcher) in self.watches.iter_mut().filter(|(id, _)| !except.contains(id)) {
                        assert!(watcher.fragment.is_empty());
                        watcher.advance(node, &[], upto);
                    }
                }
                WatchResponse::Ended { watch, reason } => {
                    let watcher = self.watches.remove(&watch).expect("a watch ends once");
                    match reason {
                        Rejection::Compacted { oldest } => assert!(watcher.cursor.next() < oldest),
                        _ => assert!(reason == Rejection::HistoryOff && watcher.filter.previous),
                    }
                }
                _ => panic!("unexpected: {response:?}"),
            }
        }
    }

    /// Every watch reaches the last version, and the stream leaves nothing behind.
    pub(super) fn finish(&mut self, node: &mut Node) {
        let responses = node.drain(&mut self.stream);
        self.receive(node, responses.into_iter().chain(progress(&self.stream)));
        assert!(self.watches.values().all(|watcher| watcher.cursor >= node.state.applied));
        while !self.stream.close(&mut node.router) {}
    }
}

impl Watcher {
    fn advance(&mut self, node: &Node, events: &[Event], upto: Version) {
        self.fragment.extend_from_slice(events);
        let whole = self.fragment.partition_point(|event| event.item.version <= upto);
        let whole: Vec<_> = self.fragment.drain(..whole).collect();
        assert_eq!(whole, node.state.expected(&self.filter, self.cursor, upto));
        self.cursor = self.cursor.max(upto);
    }
}

pub(super) fn write(node: &mut Node, random: &mut Rng) {
    let mut effects = Vec::<Effect>::new();
    for _ in 0..[0, 1, 1, 1, 3, 20][random.usize(..6)] {
        let key = random_key(random);
        let length = if random.u8(..100) == 0 { MIN_SHARED_VALUE } else { random.usize(..200) };
        let lease = random.bool().then(|| LeaseId::new(random.u64(1..)));
        let meta = KeyMeta { created: Version::new(random.u64(..2)), updates: random.u64(..300), lease };
        if effects.iter().all(|effect| *effect.key() != key) {
            let value = vec![random.u8(..); length].into();
            effects.push(if random.u8(..4) == 0 {
                Effect::Delete { key }
            } else {
                Effect::Put { key, value, meta }
            });
        }
    }
    node.write(effects);
}

pub(super) fn random_filter(random: &mut Rng) -> WatchFilter {
    let spans = (0..[1, 1, 3][random.usize(..3)]).map(|_| random_span(random)).collect();
    WatchFilter { spans, previous: random.u8(..5) == 0 }
}

/// Returns the number of events and of fragments that were checked.
fn run(seed: u64) -> (usize, usize) {
    let random = &mut Rng::with_seed(seed);
    let node = &mut Node::new([0, 4 << 10, 1 << 20][random.usize(..3)]);
    // With a history that is never compacted, no watch may end.
    let keeps_everything = seed.is_multiple_of(3);
    node.switch_history(keeps_everything || random.bool());
    let mut clients = [1, 200, 8 << 10].map(|batch_bytes| Client::new(node.open(batch_bytes)));
    for id in 0..600 {
        let (client, applied) = (&mut clients[random.usize(..3)], node.state.applied.get());
        let watches = client.watches.len();
        match random.u8(..100) {
            0..20 => write(node, random),
            20..32 => node.feed(),
            32..42 => _ = node.route(),
            42..48 => {
                let after = random.bool().then(|| random.u64(applied.saturating_sub(40)..applied + 5));
                client.create(node, id, random_filter(random), after);
            }
            48..50 if watches > 0 => {
                let id = *client.watches.keys().nth(random.usize(..watches)).expect("it is in range");
                client.cancel(node, id);
                continue;
            }
            50..56 => client.receive(node, progress(&client.stream)),
            56 if random.bool() => node.install(),
            57 if !keeps_everything && random.bool() => {
                node.switch_history(node.state.settings.history.is_none());
            }
            58 if !keeps_everything => {
                node.compact(Version::new(random.u64(node.state.settings.compacted.get()..=applied)));
            }
            _ => {
                let responses = node.step(&mut client.stream);
                client.receive(node, responses);
            }
        }
        assert!(!keeps_everything || client.watches.len() >= watches, "a watch has ended");
    }
    clients.iter_mut().for_each(|client| client.finish(node));
    assert_eq!(node.router.watches(), 0);
    clients.iter().fold((0, 0), |sum, client| (sum.0 + client.events, sum.1 + client.fragments))
}

#[test]
fn every_watch_gets_exactly_its_events() {
    let (mut events, mut fragments) = (0, 0);
    for seed in 0..1000 {
        let checked = std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed} failed"));
        (events, fragments) = (events + checked.0, fragments + checked.1);
    }
    assert!(events > 100_000 && fragments > 1000, "only {events} events and {fragments} fragments");
}
