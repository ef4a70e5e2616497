//! Measures encoding and decoding of the most frequent messages: `cargo bench -p quorumkv-protocol`.

#![allow(missing_docs, reason = "criterion's macros make public functions")]

use std::hint::black_box;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use quorumkv_protocol::client::{Write, WriteOutcome, WriteRequest};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::frame::{self, HEADER_LENGTH};
use quorumkv_protocol::mutation::{Effect, Mutation};
use quorumkv_protocol::peer::{
    Append, KeyAnswer, LastWrite, PeerEnvelope, PeerMessage, ReadSampleReply, Standing, Vote,
};
use quorumkv_protocol::{
    ClientId, EntryId, Epoch, LogIndex, NodeId, Request, RequestEnvelope, RequestId, Version, WriteId,
};

/// Entries in an append, and keys in a sample.
const BATCH_SIZE: u64 = 100;

fn key(number: u64) -> Bytes {
    format!("bench/{number:08}").into()
}

fn value() -> Bytes {
    vec![b'v'; 256].into()
}

fn id(version: u64) -> EntryId {
    EntryId::new(Epoch::new(7, NodeId::new(1 << 60)), LogIndex::new(version))
}

fn put(sequence: u64) -> RequestEnvelope {
    let request = RequestId { client: ClientId::new(1 << 60), sequence };
    let write = Write::Put { key: key(sequence), value: value() };
    let body = Request::Write(WriteRequest { request, floor: 1, since: Version::new(sequence), write });
    RequestEnvelope { correlation: sequence, timeout_ms: 10_000, body }
}

fn entry(version: u64) -> Arc<Entry<Mutation>> {
    let write = Mutation::of_request(
        RequestId { client: ClientId::new(1 << 60), sequence: version },
        version.saturating_sub(256),
        vec![Effect::put(key(version), value())].into(),
        WriteOutcome::Applied.into(),
    );
    Arc::new(Entry { id: id(version), body: Body::Write(write).into() })
}

fn append() -> PeerEnvelope<Mutation> {
    let entries = (1_000_001..=1_000_000 + BATCH_SIZE).map(entry).collect();
    let (previous, committed) = (id(1_000_000), LogIndex::new(999_900));
    let append = Append { epoch: previous.epoch, previous, entries, committed };
    PeerEnvelope { correlation: 12, body: PeerMessage::Vote(Vote::Write(append)) }
}

/// A response to a requester that has all values.
fn sampled() -> PeerEnvelope<Mutation> {
    let write = |version| LastWrite::applied(WriteId::new(id(1).epoch, Version::new(version)));
    let answer = |version| KeyAnswer::Present { write: write(version), checksum: 0xdead_beef, value: None };
    let standing =
        Standing { last: id(1_000_100), promise: id(1).epoch, committed: LogIndex::new(1_000_000) };
    let reply =
        ReadSampleReply { configuration: id(1), standing, keys: (1..=BATCH_SIZE).map(answer).collect() };
    PeerEnvelope { correlation: 12, body: PeerMessage::ReadSampleReply(reply) }
}

fn body<T: serde::Serialize>(message: &T) -> Bytes {
    let mut out = BytesMut::new();
    frame::encode(message, &mut out);
    out.freeze().slice(HEADER_LENGTH..)
}

fn codec(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("codec");
    let mut out = BytesMut::with_capacity(1 << 20);
    let mut encode = |message: &dyn Fn(&mut BytesMut)| {
        out.clear();
        message(&mut out);
        black_box(out.len())
    };
    let (request, request_body) = (put(1_000_000), body(&put(1_000_000)));
    group.throughput(Throughput::Elements(1));
    group.bench_function("encode a put", |b| b.iter(|| encode(&|out| frame::encode(&request, out))));
    group.bench_function("decode a put", |b| {
        b.iter(|| frame::decode::<RequestEnvelope>(black_box(&request_body)).expect("it is well formed"));
    });
    let (append, append_body) = (append(), body(&append()));
    group.throughput(Throughput::Elements(BATCH_SIZE));
    group.bench_function("encode an append", |b| b.iter(|| encode(&|out| frame::encode(&append, out))));
    group.bench_function("decode an append", |b| {
        let decode = |body| frame::decode_shared::<PeerEnvelope<Mutation>>(&body).expect("it is well formed");
        b.iter_batched(|| append_body.clone(), decode, BatchSize::SmallInput);
    });
    let (sampled, sampled_body) = (sampled(), body(&sampled()));
    group.bench_function("encode an answer to a sample", |b| {
        b.iter(|| encode(&|out| frame::encode(&sampled, out)));
    });
    group.bench_function("decode an answer to a sample", |b| {
        b.iter(|| {
            frame::decode::<PeerEnvelope<Mutation>>(black_box(&sampled_body)).expect("it is well formed")
        });
    });
    group.finish();
}

criterion_group!(benches, codec);
criterion_main!(benches);
