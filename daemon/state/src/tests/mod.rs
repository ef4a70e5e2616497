//! A log that follows from a version number alone, and the state that it must lead to.

mod access;
mod apply;
mod concurrency;
mod conversion;
mod crash;
mod damage;
pub(crate) mod encoded;
mod faults;
mod fuzz;
mod golden;
mod history;
mod idle;
mod intercepted;
mod keys;
mod lookup;
mod on_fuse;
mod on_tmpfs;
mod reclaim;
mod repair;
mod restore;
mod scan;
mod sharing;
mod tombstones;
mod values;
mod versions;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorumkv_protocol::entry::{Asked, Reconfiguration};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::mutation::{Body, Effect, Entry, Mutation, Outcome};
use quorumkv_protocol::{ClientId, EntryId, Epoch, LogIndex, NodeId, RequestId, Version, WriteId};
use quorumkv_replica::requests::Requests;

use crate::reclaim::Pace;
use crate::{FILE_BYTES, Options, Record, State};

const CLIENTS: u64 = 7;
const MAX_RESULTS: usize = 20;

/// The identity of the rows that an entry writes if it states no version.
fn written_by(entry: EntryId) -> WriteId {
    WriteId::new(entry.epoch, entry.index.as_version())
}

fn options() -> Options {
    // So small that entries are moved into the database every fifty entries or so.
    Options {
        cache_bytes: 1 << 20,
        max_results: MAX_RESULTS,
        recent_bytes: 20 << 10,
        file_bytes: FILE_BYTES,
        large_value_bytes: 300,
        reserve_bytes: 0,
    }
}

fn open(dir: &Path) -> State {
    open_with(dir, options())
}

fn open_with(dir: &Path, options: Options) -> State {
    let state = State::open(dir, options).expect("open the state");
    state.begin_with(&configuration_at(0)).expect("begin");
    state
}

/// Does all maintenance that is due at a pace, and a checkpoint.
fn settle(state: &State, pace: Pace) {
    let step = || state.shared.maintain(&state.store(), pace).expect("maintain");
    assert!((0..10_000).any(|_| step() == kvd_storage_engine::Step::Done), "maintenance never ends");
    state.persist_stored().expect("a checkpoint");
}

/// The files of the tables, largest first.
fn table_files(state: &State) -> Vec<PathBuf> {
    let files = fs::read_dir(state.store().directory().path()).expect("read a directory");
    let mut paths = Vec::from_iter(files.map(|file| file.expect("a file").path()));
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "table"));
    paths.sort_by_cached_key(|path| std::cmp::Reverse(fs::metadata(path).expect("a file").len()));
    paths
}

/// A value that cannot be compressed.
fn noise(length: usize) -> Bytes {
    let mut value = vec![0; length];
    fastrand::fill(&mut value);
    value.into()
}

/// Epochs change every hundred entries.
fn id_at(version: u64) -> EntryId {
    if version == 0 {
        return EntryId::ZERO;
    }
    EntryId::new(Epoch::new(1 + version / 100, NodeId::new(9)), LogIndex::new(version))
}

fn request_at(version: u64) -> RequestId {
    RequestId { client: ClientId::new(version % CLIENTS), sequence: version / CLIENTS + 1 }
}

fn write_entry(version: u64, effects: Vec<Effect>, outcome: Outcome) -> Entry {
    let (request, effects) = (request_at(version), effects.into());
    let floor = request.sequence.saturating_sub(version % 3);
    Entry {
        id: id_at(version),
        body: Body::Write(Mutation::of_request(request, floor, effects, outcome)).into(),
    }
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Effect {
    Effect::put(key.into(), value.into())
}

fn delete(key: impl Into<Bytes>) -> Effect {
    Effect::Delete { key: key.into() }
}

fn configuration_at(version: u64) -> Configuration {
    let member = |node| Member { node: NodeId::new(node), address: format!("n{node}:1") };
    let voters = (version..=version + version % 3).map(member).collect();
    Configuration { id: id_at(version), ..Configuration::first(voters) }
}

/// The entry that the test log holds at a version: opening entries, puts, deletes, failed conditions, several
/// effects in one, and membership changes.
fn entry_at(version: u64) -> Entry {
    let mut random = fastrand::Rng::with_seed(version);
    let key = |random: &mut fastrand::Rng| format!("key-{:03}", random.u32(..200));
    let value = |random: &mut fastrand::Rng| vec![random.u8(..); random.usize(..600)];
    match random.u32(..11) {
        0 => Entry { id: id_at(version), body: Body::Open.into() },
        1 => write_entry(version, Vec::new(), Outcome::Mismatch { actual: Version::new(version / 2) }),
        2 => write_entry(version, Vec::new(), Outcome::NotFound),
        3 => write_entry(version, vec![delete(key(&mut random))], Outcome::Applied),
        4 => {
            let key = key(&mut random);
            let effects = vec![put("several", "x"), put(key.clone(), "y"), delete(key), put("several", "z")];
            write_entry(version, effects, Outcome::Applied)
        }
        5 => {
            let request = request_at(version);
            let asked = version.is_multiple_of(2).then_some(Asked { request, floor: request.sequence });
            let change = Reconfiguration { asked, configuration: configuration_at(version) };
            Entry { id: id_at(version), body: Body::Configure(Box::new(change)).into() }
        }
        _ => {
            let effect = put(key(&mut random), value(&mut random));
            write_entry(version, vec![effect], Outcome::Applied)
        }
    }
}

fn entries(versions: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    versions.map(entry_at).collect()
}

/// The expected state after the log up to a version, computed in the simplest way.
struct Model {
    applied: EntryId,
    records: BTreeMap<Bytes, Record>,
    configuration: Configuration,
    requests: Requests,
}

impl Model {
    fn at(version: u64) -> Self {
        let mut model = Self {
            applied: id_at(version),
            records: BTreeMap::new(),
            configuration: configuration_at(0),
            requests: Requests::with_capacity(MAX_RESULTS),
        };
        for entry in entries(1..=version) {
            model.requests.apply(&entry, entry.id.index.as_version());
            model.configuration = entry.configuration().cloned().unwrap_or(model.configuration);
            let Body::Write(write) = &*entry.body else { continue };
            for effect in write.effects.clone() {
                match effect {
                    Effect::Put { key, value, .. } => {
                        model.records.insert(key, Record::new(entry.write_id(), value));
                    }
                    Effect::Delete { key } => {
                        model.records.remove(&key);
                    }
                }
            }
        }
        model
    }

    fn check(&self, state: &State) {
        // A view has everything moved into the database, so this comes first.
        for key in (0..200).map(|number| format!("key-{number:03}")).chain(["several".to_owned()]) {
            let record = state.get(key.as_bytes()).expect("get");
            assert_eq!(record.as_ref(), self.records.get(key.as_bytes()), "{key}");
        }
        let view = state.view().expect("view");
        assert_eq!(state.applied(), self.applied);
        assert_eq!(view.applied(), self.applied);
        assert_eq!(state.configuration(), self.configuration);
        let page = view.scan(b"", None, usize::MAX, usize::MAX).expect("scan");
        assert!(!page.more);
        assert_eq!(page.items, Vec::from_iter(self.records.clone()));
        for version in 1..=self.applied.index.get() {
            for since in [0, version - 1, self.requests.horizon().get()].map(Version::new) {
                let request = request_at(version);
                assert_eq!(state.lookup(request, since), self.requests.lookup(request, since), "{request}");
            }
        }
    }
}

/// Copies a directory as a crash would leave it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("create a directory");
    for file in fs::read_dir(from).expect("read a directory") {
        let file = file.expect("read a directory");
        let target = to.join(file.file_name());
        if file.file_type().expect("a file's type").is_dir() {
            copy(&file.path(), &target);
        } else {
            fs::copy(file.path(), target).expect("copy a file");
        }
    }
}
