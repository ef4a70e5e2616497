use std::collections::BTreeMap;

use proptest::prelude::*;
use quorumkv_protocol::mutation::{Body, Effects, Mutation};
use quorumkv_protocol::{EntryId, Epoch, NodeId};

use super::*;

fn request(client: u64, sequence: u64) -> RequestId {
    RequestId { client: ClientId::new(client), sequence }
}

fn entry(version: u64, request: RequestId, floor: u64) -> Entry {
    let id = EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(version));
    let write = Mutation::of_request(request, floor, Effects::new(), Outcome::Applied);
    Entry { id, body: Body::Write(write).into() }
}

/// Applies an entry that states no version.
fn apply(requests: &mut Requests, entry: &Entry) -> Changes {
    requests.apply(entry, entry.id.index.as_version())
}

fn done(version: u64) -> RequestStatus {
    RequestStatus::Done(Done { version: Version::new(version), outcome: Outcome::Applied })
}

fn row(version: u64, request: RequestId, floor: u64) -> Row {
    Row {
        request,
        floor,
        index: LogIndex::new(version),
        version: Version::new(version),
        outcome: Outcome::Applied,
    }
}

#[test]
fn a_retry_is_answered_with_the_first_result() {
    let mut requests = Requests::new();
    assert_eq!(requests.lookup(request(7, 1), Version::ZERO), RequestStatus::Fresh);
    let changes = apply(&mut requests, &entry(5, request(7, 1), 1));
    let inserted = Some(row(5, request(7, 1), 1));
    assert_eq!(changes, Changes { inserted, ..Changes::default() });
    assert_eq!(requests.lookup(request(7, 1), Version::ZERO), done(5));
    assert_eq!(
        requests.lookup(request(8, 1), Version::ZERO),
        RequestStatus::Fresh,
        "another client's request"
    );
    assert_eq!(apply(&mut requests, &entry(6, request(7, 1), 1)), Changes::default());
    assert_eq!(requests.lookup(request(7, 1), Version::ZERO), done(5));
}

#[test]
fn an_opening_entry_changes_nothing() {
    let mut requests = Requests::new();
    let opening = Entry { id: EntryId::ZERO, body: Body::Open.into() };
    assert_eq!(apply(&mut requests, &opening), Changes::default());
    assert_eq!(requests, Requests::new());
}

#[test]
fn finished_requests_are_forgotten_and_expire() {
    let mut requests = Requests::new();
    for sequence in 1..=3 {
        apply(&mut requests, &entry(sequence, request(7, sequence), 1));
    }
    let changes = apply(&mut requests, &entry(4, request(7, 4), 3));
    assert_eq!(changes.removed[..], [(request(7, 1), LogIndex::new(1)), (request(7, 2), LogIndex::new(2))]);
    assert_eq!(requests.lookup(request(7, 2), Version::new(9)), RequestStatus::Expired);
    assert_eq!(requests.lookup(request(7, 3), Version::new(9)), done(3));
    assert_eq!(requests.lookup(request(7, 5), Version::new(9)), RequestStatus::Fresh);
    assert_eq!(requests.len(), 2);
}

#[test]
fn a_floor_never_decreases_and_never_passes_its_own_request() {
    let mut requests = Requests::new();
    apply(&mut requests, &entry(1, request(7, 5), 99));
    assert_eq!(requests.lookup(request(7, 5), Version::ZERO), done(1), "its own result stays");
    assert_eq!(requests.lookup(request(7, 4), Version::ZERO), RequestStatus::Expired);
    apply(&mut requests, &entry(2, request(7, 6), 0));
    assert_eq!(requests.lookup(request(7, 4), Version::ZERO), RequestStatus::Expired);
    assert_eq!(apply(&mut requests, &entry(3, request(7, 4), 0)), Changes::default(), "below the floor");
}

#[test]
fn the_oldest_result_is_evicted() {
    let mut requests = Requests::with_capacity(2);
    apply(&mut requests, &entry(1, request(7, 1), 1));
    apply(&mut requests, &entry(2, request(8, 1), 1));
    let changes = apply(&mut requests, &entry(3, request(8, 2), 1));
    assert_eq!(changes.removed[..], [(request(7, 1), LogIndex::new(1))]);
    assert_eq!(changes.horizon, Some(Version::new(1)));
    assert_eq!(requests.horizon(), Version::new(1));
    assert!(!requests.clients.contains_key(&ClientId::new(7)), "a client without results is forgotten");
    assert_eq!(requests.lookup(request(7, 1), Version::ZERO), RequestStatus::Expired);
    assert_eq!(
        requests.lookup(request(9, 1), Version::ZERO),
        RequestStatus::Expired,
        "may have been evicted"
    );
    assert_eq!(
        requests.lookup(request(9, 1), Version::new(1)),
        RequestStatus::Fresh,
        "begun after the horizon"
    );
    assert_eq!(requests.lookup(request(8, 1), Version::ZERO), done(2));
}

#[test]
fn the_horizon_passes_the_version_of_a_result_that_may_have_changed_no_key() {
    let (mut requests, kept) = (Requests::with_capacity(1), Version::new(3));
    requests.apply(&entry(8, request(7, 1), 1), kept);
    assert_eq!(requests.lookup(request(7, 1), kept), done(3));
    requests.apply(&entry(9, request(8, 1), 1), kept);
    assert_eq!(requests.lookup(request(7, 1), kept), RequestStatus::Expired);
    assert_eq!(requests.lookup(request(9, 1), kept.next()), RequestStatus::Fresh);
}

#[test]
fn inconsistent_rows_are_rejected() {
    let mut requests = Requests::with_capacity(2);
    assert_eq!(requests.restore_row(row(1, request(7, 1), 1)), Ok(()));
    for bad in [row(2, request(7, 1), 1), row(1, request(7, 2), 1)] {
        assert_eq!(requests.restore_row(bad), Err(bad));
    }
    assert_eq!(requests.restore_row(row(2, request(7, 2), 1)), Ok(()));
    let excess = row(3, request(7, 3), 1);
    assert_eq!(requests.restore_row(excess), Err(excess));
}

const CAPACITY: usize = 6;

/// A request that a client sent: the network may deliver it any number of times, at any later moment.
#[derive(Clone, Copy)]
struct Sent {
    request: RequestId,
    floor: u64,
    since: Version,
}

/// Clients, a leader that asks the table before it logs a request, and a store that keeps up by changes
/// alone.
struct World {
    requests: Requests,
    stored: BTreeMap<RequestId, Row>,
    stored_horizon: Version,
    version: u64,
    sent: Vec<Sent>,
    runs: BTreeMap<RequestId, Version>,
}

impl World {
    fn new() -> Self {
        Self {
            requests: Requests::with_capacity(CAPACITY),
            stored: BTreeMap::new(),
            stored_horizon: Version::ZERO,
            version: 0,
            sent: Vec::new(),
            runs: BTreeMap::new(),
        }
    }

    /// A client's next request: it has finished all but its last `pending` and knows of commits up to `lag`
    /// ago.
    fn send(&mut self, client: u64, pending: u64, lag: u64) {
        let of_client = self.sent.iter().filter(|sent| sent.request.client == ClientId::new(client));
        let floors = of_client.clone().map(|sent| sent.floor).max().unwrap_or(1);
        let sequence = of_client.count() as u64 + 1;
        let floor = sequence.saturating_sub(pending).max(floors);
        let since = Version::new(self.version.saturating_sub(lag));
        self.sent.push(Sent { request: request(client, sequence), floor, since });
        self.deliver(self.sent.len() - 1);
    }

    fn deliver(&mut self, index: usize) {
        let Some(sent) = self.sent.get(index).copied() else { return };
        match self.requests.lookup(sent.request, sent.since) {
            RequestStatus::Done(done) => assert_eq!(self.runs.get(&sent.request), Some(&done.version)),
            RequestStatus::Expired => {}
            RequestStatus::Fresh => {
                self.version += 1;
                let before = self.runs.insert(sent.request, Version::new(self.version));
                assert_eq!(before, None, "{} ran twice", sent.request);
                self.apply(&entry(self.version, sent.request, sent.floor));
            }
        }
    }

    fn apply(&mut self, entry: &Entry) {
        let changes = apply(&mut self.requests, entry);
        self.stored.extend(changes.inserted.map(|row| (row.request, row)));
        for (request, index) in changes.removed {
            let row = self.stored.remove(&request).expect("it was not forgotten before");
            assert_eq!(row.index, index);
        }
        self.stored_horizon = changes.horizon.unwrap_or(self.stored_horizon);
    }

    fn rebuilt(&self, rows: impl Iterator<Item = Row>) -> Requests {
        let mut requests = Requests::with_capacity(CAPACITY);
        for row in rows {
            assert_eq!(requests.restore_row(row), Ok(()));
        }
        requests.restore_horizon(self.stored_horizon);
        requests
    }
}

proptest! {
    /// However requests are delayed and repeated, none runs twice; and what is stored is always the whole
    /// table.
    #[test]
    fn no_request_runs_twice(
        steps in prop::collection::vec((any::<bool>(), 0..4u64, 0..4u64, any::<prop::sample::Index>()), 1..120)
    ) {
        let mut world = World::new();
        for (is_new, client, spread, index) in steps {
            if is_new || world.sent.is_empty() {
                world.send(client, spread, spread);
            } else {
                world.deliver(index.index(world.sent.len()));
            }
            prop_assert!(world.requests.len() <= CAPACITY);
            prop_assert_eq!(&world.rebuilt(world.stored.values().copied()), &world.requests);
            prop_assert_eq!(&world.rebuilt(world.requests.rows()), &world.requests);
            prop_assert_eq!(&world.rebuilt(world.requests.rows_after(LogIndex::ZERO)), &world.requests);
        }
    }

    /// A replica that joined by a snapshot has the same table ever after, whatever the log holds.
    #[test]
    fn a_replica_that_joined_by_snapshot_agrees(
        log in prop::collection::vec((0..3u64, 0..8u64, 0..10u64), 1..80),
        joined in any::<prop::sample::Index>(),
    ) {
        let joined = joined.index(log.len());
        let mut world = World::new();
        let mut newcomer = None;
        for (index, (client, sequence, floor)) in log.into_iter().enumerate() {
            let entry = entry(index as u64 + 1, request(client, sequence), floor);
            world.apply(&entry);
            if let Some(newcomer) = &mut newcomer {
                apply(newcomer, &entry);
            }
            if index == joined {
                newcomer = Some(world.rebuilt(world.requests.rows()));
            }
        }
        prop_assert_eq!(newcomer, Some(world.requests));
    }
}
