use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::entry::{Entry, EvaluatedWrite as Write};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica::{Degraded, Input, LogRecord, Notice, Outgoing, PersistId, Recovered, Task, Timestamp};

use crate::driver::on_notice;
use crate::{Driver, Event, Host, StateMachine, run};

struct Recorder {
    applied: EntryId,
    members: Configuration,
    barrier: Option<u64>,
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
    others_have_space: bool,
}

impl Server {
    fn new(voters: u64) -> Self {
        let member = |n| Member { node: NodeId::new(n), address: format!("h{n}:1") };
        let members = Configuration::first((1..=voters).map(member).collect());
        let driver = Driver::new(NodeId::new(1), &Recovered::fresh(), members.clone());
        let machine = Recorder { applied: EntryId::ZERO, members, barrier: None, ended: Vec::new() };
        Self { driver, machine, at: Timestamp::ZERO, unsynced: None, store: Ok(()), others_have_space: false }
    }

    /// Runs for five seconds.
    fn advance(&mut self, syncs: bool) -> Result<(), ()> {
        (0..100).try_for_each(|_| {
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
    fn start(&mut self, _: Task) {}
    fn on_notice(&mut self, _: &Notice) {}
    fn has_successor_with_space(&self) -> bool {
        self.others_have_space
    }
}

#[test]
fn a_leader_steps_down_only_if_another_could_do_better() {
    let steps_down = |voters, others_have_space| {
        let stalled = Degraded::LogStalled(Duration::from_secs(9));
        [Degraded::NoQuorum { heard: 1, needed: 2 }, stalled, Degraded::DiskFull].map(|cause| {
            on_notice(&mut Server { others_have_space, ..Server::new(voters) }, &Notice::Degraded(cause))
        })
    };
    assert_eq!(steps_down(1, true), [false; 3]);
    assert_eq!(steps_down(3, false), [true, true, false]);
    assert_eq!(steps_down(3, true), [true; 3]);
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
