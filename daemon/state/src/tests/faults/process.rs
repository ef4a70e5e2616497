//! Performs actions on a state on a simulated disk. It avoids `State::clean`, which depends on the clock.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvd_storage_engine::{Access, Allowance, Direction, Step};
use quorumkv_protocol::Version;
use quorumkv_protocol::peer::SnapshotChunk;
use quorumkv_protocol::range::Projection;

use super::disk::Disk;
use super::workload::{Action, Workload};
use crate::format::{DATA, DataRow, PAST};
use crate::reclaim::Pace;
use crate::{ApplyError, ChunkError, OpenStateError, Options, SnapshotSource, Staging, State, View};

pub(super) const DIRECTORY: &str = "/simulated-disk/state";

/// Maintenance that takes more steps does not end.
const MAX_STEPS: usize = 200;

pub(super) fn options(cache_bytes: u64) -> Options {
    Options { cache_bytes, max_results: 3, ..Options::default().with_file_bytes(4 << 10) }
}

pub(super) fn chunks(source: &SnapshotSource) -> Result<Vec<SnapshotChunk>, ChunkError> {
    let (mut chunks, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(cursor) = next {
        let chunk = source.chunk(&cursor, 2000)?;
        next = chunk.next.clone();
        chunks.push(chunk);
    }
    Ok(chunks)
}

/// What a workload has to reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Reached {
    UnfinishedMerge,
    Cleaning,
    ExpiredValue,
    PinnedTable,
    EmbeddedTable,
}

pub(super) struct Process<'a> {
    workload: &'a Workload,
    disk: Disk,
    held: Option<View>,
    pub(super) state: State,
    pub(super) reached: BTreeSet<Reached>,
}

impl<'a> Process<'a> {
    pub(super) fn start(workload: &'a Workload, disk: &Disk) -> Result<Self, OpenStateError> {
        let state = State::open_on(Arc::new(disk.clone()), Path::new(DIRECTORY), workload.options)?;
        Ok(Self { workload, disk: disk.clone(), held: None, state, reached: BTreeSet::new() })
    }

    pub(super) fn perform(&mut self, action: Action, end: Version) -> Result<(), Box<dyn Error>> {
        let (Workload { model, peer, .. }, state) = (self.workload, &self.state);
        if !matches!(action, Action::Install) {
            model.replay(state, end);
        }
        match action {
            Action::Write(_) | Action::Enqueue(..) | Action::Dequeue(..) => {}
            Action::Grant | Action::Revoke | Action::History(_) | Action::Compact => {}
            Action::Seal => assert!(state.seal()),
            Action::Flush => assert!(state.shared.move_upto(end.lowest_index())? || self.disk.failures() > 0),
            Action::Expire => state.store().expire_before(state.store().stored_mark())?,
            Action::Maintain => self.maintain(false)?,
            Action::BeginMerge => self.maintain(true)?,
            Action::Checkpoint => self.disk.promise(state.persist_stored()?.index.get()),
            Action::Persist => self.disk.promise(state.persist()?.index.get()),
            Action::Read => model.check_gets(state).and_then(|()| model.check(&state.reader()))?,
            Action::Scan => model.check_keys(&state.reader(), Projection::Keys)?,
            Action::Hold => self.held = Some(state.reader()),
            Action::Release => {
                self.reached
                    .extend((state.store().database().pinned_bytes() > 0).then_some(Reached::PinnedTable));
                model.check_keys(&self.held.take().expect("a view is held"), Projection::Values)?;
            }
            Action::Send => assert_eq!(chunks(&SnapshotSource::open(state)?)?, peer[&end].1),
            Action::Install => {
                let (_, chunks) = &peer[&end];
                let mut staging = Staging::begin(state, chunks[0].position.snapshot)?;
                chunks.iter().try_for_each(|chunk| staging.write(chunk).map(drop))?;
                staging.install()?;
                self.disk.promise(end.get());
            }
        }
        Ok(())
    }

    fn maintain(&mut self, stops_in_merge: bool) -> Result<(), ApplyError> {
        let store = self.state.store();
        for _ in 0..MAX_STEPS {
            let before = store.usage();
            let Step::Worked(_) = self.state.shared.maintain(&store, Pace::Full)? else { return Ok(()) };
            let after = store.usage();
            if after.values < before.values {
                self.reached.insert(Reached::ExpiredValue);
            } else if after.garbage_bytes < before.garbage_bytes {
                self.reached.insert(Reached::Cleaning);
            } else if after.runs > before.runs && stops_in_merge {
                // The output of a merge is a further run until its last step.
                self.reached.insert(Reached::UnfinishedMerge);
                return Ok(());
            }
        }
        panic!("maintenance does not end");
    }

    /// Checks the state, replays the rest of the log, frees all garbage, and checks again.
    pub(super) fn audit(&mut self) {
        let (model, store) = (&self.workload.model, self.state.store());
        model.check(&self.state.reader()).expect("read");
        self.check_stored();
        for action in [Action::Flush, Action::Expire] {
            self.perform(action, model.end()).expect("the disk works");
        }
        let step = || store.database().maintain(Allowance { percent: 0, bytes: 0 }, &mut |_| true);
        assert!((0..MAX_STEPS).any(|_| step().expect("maintain") == Step::Done), "maintenance does not end");
        self.check_stored();
        assert_eq!(store.usage().values, model.needed_values(self.workload.options.large_value_bytes));
    }

    /// Persists the state, and checks its digest, its values and its files.
    pub(super) fn check_stored(&mut self) {
        self.held = None;
        self.disk.promise(self.state.persist().expect("persist").index.get());
        let view = self.state.view().expect("view");
        let (digest, _) = view.digest(&[], usize::MAX).expect("digest");
        let applied = view.applied().index.as_version();
        assert_eq!(digest, self.workload.peer[&applied].0, "the digest at {applied}");
        let (snapshot, mut owned) = (view.snapshot(), 0);
        for keyspace in [DATA, PAST] {
            let mut rows = snapshot.scan(keyspace, (Bytes::new(), None), Direction::Ascending);
            while let Some((_, row)) = rows.next_row().expect("scan") {
                if let Some(address) = DataRow::decode(row).expect("a row").address() {
                    snapshot.value(address, Access::CACHED).expect("the value of a row");
                    owned += 1;
                }
            }
        }
        assert_eq!(snapshot.usage().values, owned, "each value belongs to one row");
        self.check_files(&view);
    }

    fn check_files(&mut self, view: &View) {
        let (image, database) = (self.disk.image(), format!("state-{}", view.database()));
        let list =
            |path: &str| BTreeSet::from_iter(image.list(path).into_iter().filter(|name| !is_draft(name)));
        assert_eq!(Vec::from_iter(list(DIRECTORY)), ["CURRENT", &database]);
        let (mut files, mut numbers) =
            (list(&format!("{DIRECTORY}/{database}")), view.snapshot().table_numbers());
        while view.snapshot().verify_next(&mut numbers).expect("an intact table").is_some() {
            if !files.remove(&format!("{}.table", numbers.start - 1)) {
                self.reached.insert(Reached::EmbeddedTable);
            }
        }
        assert_eq!(Vec::from_iter(files), ["MANIFEST"], "files have leaked");
    }
}

/// Whether a file is never read, and is overwritten by the next of its kind.
pub(super) fn is_draft(path: &str) -> bool {
    path.ends_with("MANIFEST.new") || path.ends_with("CURRENT.new")
}
