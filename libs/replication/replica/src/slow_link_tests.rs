//! A leader restores a learner over a simulated link with a rate and a round trip.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_mutants::{Mutant, switch_for_this_thread};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::{Effect, Mutation};
use quorumkv_protocol::peer::{SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId, frame};

use crate::{Input, Log, Machine, Outgoing, Recovered, Replica, Settings, Task, Timestamp, Unreadable};

const NODES: [NodeId; 2] = [NodeId::new(1), NodeId::new(2)];
const PIECE_BYTES: usize = 1 << 20;
const TICK: u64 = 50_000;

/// The time that reading or storing a chunk takes.
const DISK_TIME: u64 = 5_000;

struct Members;

impl Machine for Members {
    type Payload = Mutation;
    type Request = Infallible;

    fn configuration(&self) -> Configuration {
        let [leader, learner] = NODES.map(|node| vec![Member { node, address: format!("h{node}:1") }]);
        Configuration { learners: learner, ..Configuration::first(leader) }
    }

    fn evaluate(
        &mut self,
        never: Infallible,
        _: &Log<Mutation>,
        _: Timestamp,
        _: &Settings,
    ) -> Result<Mutation, Unreadable> {
        match never {}
    }
}

/// What the learner lacks.
#[derive(Clone, Copy, Debug)]
enum Lack {
    Snapshot,
    Entries,
}

struct World {
    replicas: [Replica<Members>; 2],
    /// The inputs by their time in microseconds, each with the index of its replica.
    queue: BTreeMap<(u64, usize), (usize, Input<Mutation, Infallible>)>,
    scheduled: usize,
    megabits: u64,
    round_trip: u64,
    /// Until when the link is busy with what each replica has sent.
    busy_until: [u64; 2],
    sent_bytes: usize,
    piece: (Bytes, u32),
    pieces: u8,
}

fn id(index: u8) -> EntryId {
    EntryId::new(Epoch::new(1, NODES[0]), LogIndex::new(index.into()))
}

impl World {
    fn new(lack: Lack, megabits: u64, round_trip: u64, pieces: u8) -> Self {
        let (data, last) = (Bytes::from(vec![7; PIECE_BYTES]), id(pieces));
        let put = Mutation {
            effects: [Effect::put("k".into(), data.clone())].into_iter().collect(),
            ..Mutation::default()
        };
        let entry = |index| Arc::new(Entry { id: id(index), body: Body::Write(put.clone()).into() });
        let log = Recovered { promise: last.epoch, last, ..Recovered::fresh() };
        let log = match lack {
            Lack::Snapshot => Recovered { base: last, applied: last, ..log },
            Lack::Entries => Recovered {
                epochs: vec![(last.epoch, id(1).index)],
                unapplied: (1..=pieces).map(entry).collect(),
                ..log
            },
        };
        let replica = |index: usize, log| Replica::new(NODES[index], log, Members, Settings::default());
        let checksum = crc32c::crc32c(&data);
        Self {
            replicas: [replica(0, &log), replica(1, &Recovered::fresh())],
            queue: BTreeMap::new(),
            scheduled: 0,
            megabits,
            round_trip,
            busy_until: [0; 2],
            sent_bytes: 0,
            piece: (data, checksum),
            pieces,
        }
    }

    fn at(&mut self, time: u64, index: usize, input: Input<Mutation, Infallible>) {
        self.scheduled += 1;
        self.queue.insert((time, self.scheduled), (index, input));
    }

    /// Returns the shares of the link's rate that the copy has reached, and of its size that was sent, in percent.
    fn run(mut self) -> (u64, u64) {
        for index in 0..2 {
            self.at(0, index, Input::PeerUp(NODES[1 - index]));
            self.at(0, index, Input::Tick);
        }
        self.at(0, 0, Input::Elected { counter: 2 });
        let size = u64::from(self.pieces) * PIECE_BYTES as u64;
        let ideal = size * 8 / self.megabits;
        loop {
            let ((now, _), (index, input)) = self.queue.pop_first().expect("ticks never end");
            if matches!(input, Input::Tick) {
                self.at(now + TICK, index, Input::Tick);
            }
            self.replicas[index].handle(Timestamp::ZERO + Duration::from_micros(now), input);
            self.execute(now, index);
            if self.replicas[1].status().last.index >= id(self.pieces).index || now > 3 * ideal {
                return (100 * ideal / now, 100 * self.sent_bytes as u64 / size);
            }
        }
    }

    fn execute(&mut self, now: u64, index: usize) {
        let effects = self.replicas[index].flush(0);
        for Outgoing { envelope, .. } in effects.sends.into_iter().chain(effects.when_durable) {
            let bytes = frame::encoded_length(&envelope);
            let begins = now.max(self.busy_until[index]);
            self.busy_until[index] = begins + bytes as u64 * 8 / self.megabits;
            self.sent_bytes += bytes;
            self.at(
                self.busy_until[index] + self.round_trip / 2,
                1 - index,
                Input::Message { from: NODES[index], envelope },
            );
        }
        if let Some(batch) = effects.persist {
            self.at(now + 1, index, Input::Persisted(batch));
        }
        for task in effects.tasks {
            let done = match task {
                Task::ReadChunk { to, resume } => Input::ChunkRead { to, chunk: Some(self.chunk(resume)) },
                Task::WriteChunk(chunk) => {
                    Input::ChunkWritten { snapshot: chunk.position.snapshot, next: chunk.next }
                }
                Task::Install { snapshot } => Input::Installed { snapshot },
                Task::ReadLog(_) => unreachable!("nothing is applied, so the log stays in memory"),
            };
            self.at(now + DISK_TIME, index, done);
        }
    }

    fn chunk(&self, resume: Option<SnapshotPosition>) -> SnapshotChunk {
        let position =
            resume.unwrap_or_else(|| SnapshotPosition { snapshot: id(self.pieces), cursor: Bytes::new() });
        let next = position.cursor.first().map_or(1, |number| number + 1);
        let (data, checksum) = self.piece.clone();
        SnapshotChunk { position, next: (next < self.pieces).then(|| vec![next].into()), data, checksum }
    }
}

#[test]
fn a_copy_fills_any_link_and_sends_its_bytes_once() {
    for lack in [Lack::Snapshot, Lack::Entries] {
        for (megabits, pieces) in [(1, 4), (8, 16), (48, 60), (100, 120)] {
            for round_trip in [1_000, 300_000] {
                let (rate, sent) = World::new(lack, megabits, round_trip, pieces).run();
                assert!(
                    rate >= 70 && sent <= 105,
                    "{lack:?} at {megabits} Mbit/s and {round_trip} µs: {rate} %, {sent} %"
                );
            }
        }
    }
}

#[test]
fn repetitions_would_fill_a_slow_link() {
    for (mutant, lack) in
        [(Mutant::SlowChunksRepeated, Lack::Snapshot), (Mutant::SlowAppendsRepeated, Lack::Entries)]
    {
        switch_for_this_thread(Some(mutant));
        let (_, sent) = World::new(lack, 1, 1_000, 4).run();
        switch_for_this_thread(None);
        assert!(sent > 120, "{mutant:?}: {sent} %");
    }
}
