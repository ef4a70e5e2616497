//! Measures what it costs to apply entries and to read keys: `cargo bench -p kvd-state --bench state`.

#![allow(missing_docs, reason = "criterion's macros make public functions")]

use std::ops::ControlFlow;

use bytes::Bytes;
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use kvd_machine::KeyView;
use kvd_state::{Options, State, View};
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, Mutation, Outcome};
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::{ClientId, EntryId, Epoch, LogIndex, NodeId, RequestId, Version};

/// The entries that are applied together.
const ENTRIES: u64 = 128;
const KEYS: u64 = 10_000;

/// The keys of a range.
const PAGE: u64 = 100;

fn key(number: u64) -> Bytes {
    format!("bench/{:08}", number % KEYS).into()
}

fn entry(version: u64) -> Entry {
    let request = RequestId { client: ClientId::new(1), sequence: version };
    // The step has no divisor in common with the number of keys, so that all keys are written, in no order.
    let effects = vec![Effect::put(key(version * 7919), vec![b'v'; 256].into())].into();
    let write = Mutation::of_request(request, version.saturating_sub(256), effects, Outcome::Applied);
    let id = EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(version));
    Entry { id, body: Body::Write(write).into() }
}

/// Reads a page from a key on.
fn range(view: &View, first: u64) -> u64 {
    let (span, mut keys) = (Span::Range { from: key(first % (KEYS - PAGE)), to: None }, 0);
    let mut count = |_| {
        keys += 1;
        if keys == PAGE { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    KeyView::scan(view, &span, Order::Ascending, Projection::Values, &mut count).expect("the state is whole");
    keys
}

fn without_history(criterion: &mut Criterion) {
    measure(criterion, "state", ClusterSettings::default());
}

fn with_history(criterion: &mut Criterion) {
    let settings =
        ClusterSettings { protocol: 4, history: Some(Retention::default()), compacted: Version::new(1) };
    measure(criterion, "state with history", settings);
}

fn measure(criterion: &mut Criterion, name: &str, settings: ClusterSettings) {
    let directory = tempfile::tempdir().expect("a directory");
    let state = State::open(directory.path(), Options::default()).expect("a new state");
    let first = Mutation { controls: vec![Control::Settings(settings)], ..Mutation::default() };
    state.apply(&[Entry { body: Body::Write(first).into(), ..entry(1) }]).expect("the disk works");
    let mut version = 1;
    let mut entries = || -> Vec<Entry> {
        let first = version + 1;
        version += ENTRIES;
        (first..=version).map(entry).collect()
    };
    while state.applied().index < LogIndex::new(2 * KEYS) {
        state.apply(&entries()).expect("the disk works");
    }
    let mut group = criterion.benchmark_group(name);
    group.throughput(Throughput::Elements(ENTRIES));
    group.bench_function("apply", |b| {
        let apply = |entries: Vec<Entry>| state.apply(&entries).expect("the disk works");
        b.iter_batched(&mut entries, apply, BatchSize::PerIteration);
    });
    group.throughput(Throughput::Elements(1));
    let next = || fastrand::u64(..KEYS);
    let read = || state.get(&key(next())).expect("the state is whole").expect("every key was written");
    group.bench_function("get what was applied just now", |b| b.iter(read));
    group.bench_function("range over the write buffer", |b| b.iter(|| range(&state.reader(), next())));
    state.move_to_database().expect("the disk works");
    group.bench_function("get what was read before", |b| b.iter(read));
    let lookup = || state.item(&key(next()), Projection::Keys).expect("the state is whole");
    group.bench_function("look up a key without its value", |b| b.iter(lookup));
    group.bench_function("range", |b| b.iter(|| range(&state.reader(), next())));
    if settings.history.is_some() {
        let old = || state.reader().at(Version::new(2 * KEYS)).expect("nothing is compacted");
        group.bench_function("get at an old version", |b| b.iter(|| old().get(&key(next()))));
        group.bench_function("range at an old version", |b| b.iter(|| range(&old(), next())));
    }
    group.finish();
}

criterion_group!(benches, without_history, with_history);
criterion_main!(benches);
