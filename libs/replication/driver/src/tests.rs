use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::entry::{Body, Entry, Reconfiguration};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::Mutation as Write;
use quorumkv_protocol::peer::{
    AppendReply, HeartbeatReply, PeerEnvelope, PeerMessage, PropagateReply, SnapshotChunk, SnapshotPosition,
    VoteReply,
};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};
use quorumkv_replica::{Degraded, Input, LogRecord, Notice, Outgoing, PersistId, Recovered, Task, Timestamp};

use crate::driver::on_notice;
use crate::{Driver, Event, Host, StateMachine, run};

/// The epoch of `Server::campaign`, and the last entry before it.
const EPOCH: Epoch = Epoch::new(2, NodeId::new(1));
const EARLIER: EntryId = EntryId::new(Epoch::new(1, NodeId::new(2)), LogIndex::new(10));

struct Recorder {
    applied: EntryId,
    members: Configuration,
    barrier: Option<u64>,
    leads: bool,
    ended: Vec<(u64, bool)>,
}

impl StateMachine for Recorder {
    type Payload = Write;
    type Now = ();
    type Barriers = Option<u64>;
    type Effects = ();
    const RETRIES_BARRIERS: bool = true;

    fn take_effects(&mut self) -> (Vec<Write>, Option<u64>, ()) {
        (Vec::new(), self.barrier.take(), ())
    }
    fn on_event(&mut self, (): (), event: Event<Write>) {
        match event {
            Event::Committed(entries) => self.applied = entries[entries.len() - 1].id,
            Event::Barrier(number, is_ready) => self.ended.push((number, is_ready)),
            Event::Elected(_) => self.leads = true,
            _ => {}
        }
    }
    fn applied(&self) -> (EntryId, &Configuration) {
        (self.applied, &self.members)
    }
}

/// A server that reaches no peer.
struct Server {
    driver: Driver<Recorder>,
    machine: Recorder,
    at: Timestamp,
    unsynced: Option<PersistId>,
    store: Result<(), ()>,
    is_full: bool,
    tasks: Vec<Task>,
}

impl Server {
    fn new(voters: u64) -> Self {
        let member = |n| Member { node: NodeId::new(n), address: format!("h{n}:1") };
        let members = Configuration::first((1..=voters).map(member).collect());
        let driver = Driver::new(NodeId::new(1), &Recovered::fresh(), members.clone());
        let machine =
            Recorder { applied: EntryId::ZERO, members, barrier: None, leads: false, ended: Vec::new() };
        Self {
            driver,
            machine,
            at: Timestamp::ZERO,
            unsynced: None,
            store: Ok(()),
            is_full: false,
            tasks: Vec::new(),
        }
    }

    /// A leader whose disk has been full for this long.
    fn full_leader(voters: u64, others_have_space: bool, full_for: Duration) -> Self {
        let mut server = Self::new(voters);
        let (epoch, last, none) = (Epoch::new(1, NodeId::new(1)), EntryId::ZERO, LogIndex::ZERO);
        server.driver.handle(server.at, Input::DiskFull(true));
        server.at = server.at + full_for;
        server.driver.handle(server.at, Input::Elected { counter: 1 });
        let reply = HeartbeatReply {
            epoch,
            promise: epoch,
            durable: last,
            applied: none,
            restoring: false,
            disk_full: !others_have_space,
            damaged: false,
            compared: None,
        };
        for body in
            [VoteReply::Granted { epoch, last, committed: none }.into(), PeerMessage::HeartbeatReply(reply)]
        {
            run(&mut server).unwrap();
            server.driver.handle(server.at, Input::Persisted(server.unsynced.unwrap()));
            run(&mut server).unwrap();
            for from in (2..=voters).map(NodeId::new) {
                let envelope = PeerEnvelope { correlation: 0, body: body.clone() };
                server.driver.handle(server.at, Input::Message { from, envelope });
            }
        }
        server
    }

    /// Campaigns, and gets the promise of node 3, whose log ends at `last`.
    fn campaign(&mut self, last: EntryId) {
        self.driver.handle(self.at, Input::Elected { counter: EPOCH.counter() });
        self.tick(2, true).unwrap();
        self.receive(3, VoteReply::Granted { epoch: EPOCH, last, committed: last.index }.into());
    }

    fn receive(&mut self, from: u64, body: PeerMessage<Write>) {
        let envelope = PeerEnvelope { correlation: 0, body };
        self.driver.handle(self.at, Input::Message { from: NodeId::new(from), envelope });
        run(self).unwrap();
    }

    fn receive_chunk(&mut self, cursor: Vec<u8>) {
        let position = SnapshotPosition { snapshot: EARLIER, cursor: cursor.into() };
        let chunk = SnapshotChunk { position, next: None, data: Vec::<u8>::new().into(), checksum: 0 };
        self.receive(3, PeerMessage::PropagateReply(PropagateReply::Chunk { epoch: EPOCH, chunk }));
    }

    fn follows(&self) -> bool {
        self.driver.replica.status().role == NodeRole::Follower
    }

    /// Whether it lets the others campaign first, although their logs are no better, but not for ever.
    fn abstains(&mut self) -> bool {
        let campaign = (0..70).position(|_| {
            for from in [2, 3] {
                self.receive(from, PeerMessage::Leaderless { promise: EPOCH, last: EntryId::ZERO });
            }
            self.tick(1, true).unwrap();
            !self.follows()
        });
        campaign.is_some_and(|ticks| ticks >= 35)
    }

    /// Runs for five seconds.
    fn advance(&mut self, syncs: bool) -> Result<(), ()> {
        self.tick(100, syncs)
    }

    /// Runs for this many ticks of 50 ms.
    fn tick(&mut self, ticks: u32, syncs: bool) -> Result<(), ()> {
        (0..ticks).try_for_each(|_| {
            self.at = self.at + Duration::from_millis(50);
            if let Some(batch) = self.unsynced.take_if(|_| syncs) {
                self.driver.handle(self.at, Input::Persisted(batch));
            }
            self.driver.handle(self.at, Input::Tick);
            run(self)
        })
    }
}

impl Host<Recorder> for Server {
    type Error = ();

    fn parts(&mut self) -> (&mut Driver<Recorder>, &mut Recorder) {
        (&mut self.driver, &mut self.machine)
    }
    fn timestamp(&self) -> Timestamp {
        self.at
    }
    fn now(&mut self) {}
    fn entropy(&mut self) -> u64 {
        0
    }
    fn execute(&mut self, (): (), _: &[Write]) {}
    fn send(&mut self, _: Vec<Outgoing<Write>>) {}
    fn persist(&mut self, batch: Option<PersistId>, _: Vec<LogRecord<Write>>, _: Vec<Outgoing<Write>>) {
        self.unsynced = batch.or(self.unsynced);
    }
    fn before_apply(&mut self, _: &[Arc<Entry<Write>>]) -> Result<(), ()> {
        self.store
    }
    fn start(&mut self, task: Task) {
        self.tasks.push(task);
    }
    fn on_notice(&mut self, _: &Notice) {}
    fn lacks_space(&self, (): &()) -> bool {
        self.is_full
    }
}

#[test]
fn a_leader_steps_down_only_if_another_could_do_better() {
    let steps_down = |voters, others_have_space, seconds| {
        let stalled = Degraded::LogStalled(Duration::from_secs(9));
        [Degraded::NoQuorum { heard: 1, needed: 2 }, stalled, Degraded::DiskFull].map(|cause| {
            let mut server = Server::full_leader(voters, others_have_space, Duration::from_secs(seconds));
            on_notice(&mut server, &Notice::Degraded(cause))
        })
    };
    assert_eq!(steps_down(1, true, 2), [false; 3]);
    assert_eq!(steps_down(3, false, 2), [true, true, false]);
    assert_eq!(steps_down(3, true, 1), [true, true, false]);
    assert_eq!(steps_down(3, true, 2), [true; 3]);
}

#[test]
fn entries_wait_for_space_and_leadership_waits_for_them() {
    let mut server = Server { store: Err(()), is_full: true, ..Server::new(1) };
    server.advance(true).unwrap();
    assert!(server.driver.awaits_space() && !server.machine.leads);
    assert_eq!(server.machine.applied, EntryId::ZERO);
    server.store = Ok(());
    server.advance(true).unwrap();
    assert!(!server.driver.awaits_space() && server.machine.leads);
    assert_eq!(server.machine.applied, server.driver.replica.status().last);
}

#[test]
fn an_entry_is_applied_only_when_it_is_durable_and_stored() {
    let mut server = Server::new(1);
    assert_eq!((server.advance(false), server.machine.applied), (Ok(()), EntryId::ZERO));
    server.store = Err(());
    assert_eq!((server.advance(true), server.machine.applied), (Err(()), EntryId::ZERO));
}

#[test]
fn a_barrier_completes_at_once_but_fails_only_at_a_tick() {
    for (voters, before_tick, is_ready) in [(1, 1, true), (3, 0, false)] {
        let mut server = Server::new(voters);
        server.advance(true).unwrap();
        server.machine.barrier = Some(7);
        server.advance(true).unwrap();
        assert_eq!(server.machine.ended.len(), before_tick);
        server.driver.fail_barriers((), &mut server.machine);
        assert_eq!(server.machine.ended, [(7, is_ready)]);
    }
}

#[test]
fn a_candidate_steps_down_if_a_chunk_hangs_but_not_if_all_are_slow() {
    let mut server = Server::new(3);
    server.campaign(EARLIER);
    server.receive_chunk(Vec::new());
    for cursor in 1..=10_u8 {
        server.tick(80, true).unwrap();
        let next = Some(vec![cursor].into());
        server.driver.handle(server.at, Input::ChunkWritten { snapshot: EARLIER, next });
        server.receive_chunk(vec![cursor]);
    }
    assert!(!server.follows() && server.driver.replica.status().restoring);
    server.tick(120, true).unwrap();
    assert!(server.follows() && server.abstains());
}

#[test]
fn a_candidate_steps_down_if_its_snapshot_keeps_failing_after_the_first_chunk() {
    let mut server = Server::new(3);
    server.campaign(EARLIER);
    for _ in 0..12 {
        server.receive_chunk(Vec::new());
        let next = Some(vec![1_u8].into());
        server.driver.handle(server.at, Input::ChunkWritten { snapshot: EARLIER, next });
        server.receive_chunk(vec![1]);
        server.driver.handle(server.at, Input::ChunkRejected { snapshot: EARLIER });
        server.tick(10, true).unwrap();
    }
    assert!(server.follows() && server.abstains());
}

#[test]
fn a_candidate_steps_down_during_a_long_installation_and_completes_it() {
    let mut server = Server::new(3);
    server.campaign(EARLIER);
    server.receive_chunk(Vec::new());
    server.driver.handle(server.at, Input::ChunkWritten { snapshot: EARLIER, next: None });
    server.tick(120, true).unwrap();
    assert!(server.follows() && server.driver.replica.status().restoring);
    server.driver.report_installed(server.at, EARLIER, &server.machine);
    assert_eq!(server.driver.replica.status().last, EARLIER);
}

#[test]
fn a_leader_that_cannot_read_its_log_yields_to_a_voter_that_is_up_to_date() {
    let after_failed_reads = |ticks: u32, has_successor: bool| {
        let mut server = Server::new(3);
        let epochs = vec![(EARLIER.epoch, LogIndex::new(1))];
        let recovered: Recovered<Write> =
            Recovered { epochs, last: EARLIER, applied: EARLIER, ..Recovered::fresh() };
        server.driver = Driver::new(NodeId::new(1), &recovered, server.machine.members.clone());
        server.driver.handle(server.at, Input::PeerUp(NodeId::new(3)));
        server.campaign(EntryId::ZERO);
        for _ in 0..ticks {
            server.driver.handle(server.at, Input::PeerHeard(NodeId::new(3)));
            if has_successor {
                let accepted = AppendReply::Accepted { epoch: EPOCH, durable: EARLIER.index.next() };
                server.receive(2, VoteReply::Write(accepted).into());
            }
            if let Some(Task::ReadLog(read)) = server.tasks.pop() {
                server.driver.handle(server.at, Input::LogRead { read, entries: Vec::new() });
            }
            server.tick(1, true).unwrap();
        }
        server
    };
    assert!(!after_failed_reads(80, true).follows());
    assert!(!after_failed_reads(400, false).follows());
    let mut server = after_failed_reads(140, true);
    assert!(server.follows() && server.abstains());
}

#[test]
fn a_full_voter_abstains_as_soon_as_its_log_names_other_voters() {
    let alone = Server::new(1).machine.members;
    for applied in [alone, Configuration::UNKNOWN] {
        let mut server = Server::new(3);
        let grown = EntryId::new(EARLIER.epoch, LogIndex::new(1));
        let configuration = Configuration { id: grown, ..server.machine.members.clone() };
        let body = Body::Configure(Box::new(Reconfiguration { asked: None, configuration })).into();
        let recovered: Recovered<Write> = Recovered {
            promise: grown.epoch,
            epochs: vec![(grown.epoch, grown.index)],
            last: grown,
            unapplied: vec![Arc::new(Entry { id: grown, body })],
            ..Recovered::fresh()
        };
        server.driver = Driver::new(NodeId::new(1), &recovered, applied.clone());
        server.machine.members = applied;
        server.driver.handle(server.at, Input::DiskFull(true));
        assert!(server.abstains(), "after {:?}", server.machine.members);
    }
}

#[test]
fn a_candidate_that_adopts_a_log_without_its_promotion_steps_down() {
    let leads_after_adopting = |keeps_promotion: bool| {
        let mut server = Server::new(3);
        let promoted = EntryId::new(EARLIER.epoch, LogIndex::new(1));
        let configuration = Configuration { id: promoted, ..server.machine.members.clone() };
        let members = &mut server.machine.members;
        members.learners.push(members.voters.remove(0));
        let body = Body::Configure(Box::new(Reconfiguration { asked: None, configuration })).into();
        let recovered: Recovered<Write> = Recovered {
            promise: promoted.epoch,
            epochs: vec![(promoted.epoch, promoted.index)],
            last: promoted,
            unapplied: vec![Arc::new(Entry { id: promoted, body })],
            ..Recovered::fresh()
        };
        server.driver = Driver::new(NodeId::new(1), &recovered, members.clone());
        let previous = if keeps_promotion { promoted } else { EntryId::ZERO };
        let rival = EntryId::new(Epoch::new(1, NodeId::new(3)), previous.index.next());
        server.driver.handle(server.at, Input::Elected { counter: EPOCH.counter() });
        server.tick(2, true).unwrap();
        for from in [3, 2] {
            server.receive(
                from,
                VoteReply::Granted { epoch: EPOCH, last: rival, committed: LogIndex::ZERO }.into(),
            );
        }
        let entries = vec![Arc::new(Entry { id: rival, body: Body::Open.into() })];
        server.receive(
            3,
            PeerMessage::PropagateReply(PropagateReply::Fetched { epoch: EPOCH, previous, entries }),
        );
        server.tick(2, true).unwrap();
        assert_eq!(server.driver.replica.status().last.epoch, EPOCH, "it opens its epoch");
        for from in [2, 3] {
            let accepted = AppendReply::Accepted { epoch: EPOCH, durable: rival.index.next() };
            server.receive(from, VoteReply::Write(accepted).into());
        }
        (server.machine.leads, !server.follows())
    };
    assert_eq!(leads_after_adopting(true), (true, true));
    assert_eq!(leads_after_adopting(false), (false, false));
}
