//! The data directory of a surviving node.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use kvd_data_dir::DataDir;
use kvd_old_formats::{ConversionError, convert_and_open, needs_conversion};
use kvd_state::{OpenStateError, Options, Remains, Staging, State};
use quorumkv_links::log::{entry_id, epoch, read_entries};
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, LogIndex, NodeId, Version};
use quorumkv_wal as wal;

use crate::RecoverError;
use crate::working_copy::{WorkingCopy, is_writable};

/// The bytes of the log to read at once.
const READ_BYTES: u64 = 4 << 20;

/// The data of one node. None of it is changed, except that the state's files from after its last checkpoint
/// are removed.
#[derive(Debug)]
pub(crate) struct Survivor {
    pub(crate) path: PathBuf,
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterId,
    pub(crate) state: State,
    /// The last entry of the state. It and all entries before it are committed.
    pub(crate) applied: EntryId,
    /// The last entry of the log, or that of the state if it is later.
    pub(crate) last: EntryId,
    /// The highest epoch that the node has promised, or that its log contains.
    pub(crate) promise: Epoch,
    /// Why the log does not show all that was committed after the state, if it does not.
    pub(crate) log_lost: Option<String>,
    /// Whether the node has promised more than this directory says. Others may have acknowledged writes with
    /// its votes.
    pub(crate) is_older_copy: bool,
    /// The damage of the state, if there is any.
    pub(crate) state_doubt: Option<String>,
    /// The keys that belong to the state.
    pub(crate) remains: Remains,
    /// The node's own keys, if the state is a substitute with others, and unless they may be wrong.
    pub(crate) spare: Option<Remains>,
    /// Whether members, settings, leases or users of the state may be missing or outdated.
    pub(crate) is_meta_lost: bool,
    /// Whether a part of the state cannot be read.
    pub(crate) has_bad_blocks: bool,
    /// Whether the readable part of the state is right. A mark of damage that no bad block explains may mean that
    /// the state differs from those of the other members.
    pub(crate) is_trusted: bool,
    /// The log, if it has the state's last entry, and the index after which it begins.
    log: Option<(wal::Reader, LogIndex)>,
    /// When the log was last written, according to its files. Without a log, when the node got its identity.
    pub(crate) written: SystemTime,
    /// The entries after the state.
    pub(crate) unapplied: Vec<Arc<Entry>>,
    /// The members with which the node began. The state has them only from its first checkpoint on.
    first: Configuration,
    /// The lock that keeps a daemon from using the directory.
    _held: DataDir,
    /// The place of a state that stands in for its own.
    _substitute: Option<tempfile::TempDir>,
    /// The copy that was opened instead of the directory. It is the last field, so it is removed last.
    _copy: Option<WorkingCopy>,
}

impl Survivor {
    /// The version after its last entry.
    pub(crate) fn last_version(&self) -> Version {
        let mut settings = self.state.settings();
        self.unapplied.iter().fold(self.state.version(), |version, entry| {
            settings = entry.settings().unwrap_or(settings);
            entry.version_after(version, &settings)
        })
    }

    /// Opens directories. A state that cannot be opened gets a [substitute](Self::substitute).
    pub(crate) fn open_all(paths: &[PathBuf], scratch: &Path) -> Result<Vec<Self>, RecoverError> {
        let opened: Vec<_> = paths.iter().map(|path| Self::open(path, scratch)).collect();
        let mut others: Vec<_> = opened.iter().flatten().filter(|it| it.is_trusted).collect();
        others.sort_by_key(|other| Reverse((other.state_doubt.is_none(), other.applied)));
        let states: Vec<_> = others.iter().map(|other| other.state.clone()).collect();
        let complete = |opened| match opened {
            Err(RecoverError::State { path, source }) if is_unreadable(&source) => {
                let state_doubt = Some(source.to_string());
                let survivor = Self::substitute(&path, scratch, &states).map(|it| Self { state_doubt, ..it });
                survivor.ok_or(RecoverError::State { path, source })
            }
            opened => opened,
        };
        opened.into_iter().map(complete).collect()
    }

    /// Opens a directory with one of `others` that its log continues, else with an empty state if its log has all
    /// entries, else with what is left of its own.
    pub(crate) fn substitute(path: &Path, scratch: &Path, others: &[State]) -> Option<Self> {
        let open = |state: &State| {
            let mut own = None;
            let survivor = Self::open_with(path, scratch, |dir| {
                own = Remains::open(dir).ok();
                Ok(state.clone())
            });
            survivor.ok().map(|survivor| Self { spare: own, ..survivor })
        };
        let place = tempfile::tempdir_in(scratch).ok()?;
        let empty = State::open(place.path(), Options::default()).ok()?;
        let mut continued = others.iter().chain([&empty]).filter_map(open).filter(|it| it.log.is_some());
        if let Some(mut survivor) = continued.next() {
            survivor.spare.take_if(|own| own.may_be_wrong());
            return Some(Self { _substitute: Some(place), ..survivor });
        }
        let (mut own, mut is_whole) = (None, false);
        let survivor = Self::open_with(path, scratch, |dir| {
            let remains = own.insert(Remains::open(dir).map_err(RecoverError::make)?);
            let mut staging = Staging::begin(&empty, remains.applied()).map_err(RecoverError::make)?;
            is_whole = remains.salvage_meta(&mut staging).map_err(RecoverError::make)?;
            staging.install_loaded().map_err(RecoverError::make)?;
            Ok(empty.clone())
        });
        let (survivor, remains) = (survivor.ok()?, own?);
        Some(Self {
            is_trusted: !remains.may_be_wrong(),
            remains,
            has_bad_blocks: true,
            is_meta_lost: !is_whole,
            _substitute: Some(place),
            ..survivor
        })
    }

    /// Opens a directory. One that cannot be written is copied into `scratch`. So is one of an earlier release, which
    /// must stay able to open it.
    pub(crate) fn open(path: &Path, scratch: &Path) -> Result<Self, RecoverError> {
        Self::open_with(path, scratch, |state| {
            convert_and_open(state, Options::default()).map_err(|source| match source {
                // The advice to leave the directory out would lose data that is intact.
                ConversionError::NoSpace { needed } => {
                    RecoverError::NoSpaceToConvert { path: path.to_owned(), mib: needed.div_ceil(1 << 20) }
                }
                source => RecoverError::State { path: path.to_owned(), source },
            })
        })
    }

    fn open_with(
        path: &Path,
        scratch: &Path,
        open_state: impl FnOnce(&Path) -> Result<State, RecoverError>,
    ) -> Result<Self, RecoverError> {
        if !path.join("node.json").is_file() {
            return Err(RecoverError::NoDataDir(path.to_owned()));
        }
        let needs_copy = !is_writable(path) || needs_conversion(&path.join("state"));
        let copy = needs_copy.then(|| WorkingCopy::make(path, scratch)).transpose()?;
        let data_dir = DataDir::open(copy.as_ref().map_or(path, WorkingCopy::path))?;
        let identity = data_dir.identity().clone();
        let membership = identity.membership.ok_or_else(|| RecoverError::NoCluster(path.to_owned()))?;
        let state = open_state(&data_dir.state())?;
        let remains = Remains::of(&state);
        let lost_values = || match remains.has_lost_values() {
            Ok(has_some) => has_some.then(|| "bad blocks have destroyed values".to_owned()),
            Err(error) => Some(error.to_string()),
        };
        let damage = state.find_damage().unwrap_or_else(|error| Some(error.to_string())).or_else(lost_values);
        let (has_bad_blocks, is_marked) = (damage.is_some(), state.is_marked_damaged());
        let is_trusted = if has_bad_blocks { !remains.may_be_wrong() } else { !is_marked };
        let applied = state.applied();
        let mut survivor = Self {
            path: path.to_owned(),
            node: identity.node,
            cluster: membership.cluster,
            remains,
            spare: None,
            is_meta_lost: false,
            state,
            applied,
            last: applied,
            promise: applied.epoch,
            log_lost: None,
            is_older_copy: data_dir.is_older_copy(),
            state_doubt: damage.or_else(|| is_marked.then(|| "its node had found that".to_owned())),
            has_bad_blocks,
            is_trusted,
            log: None,
            written: last_written(&data_dir.log(), &path.join("node.json")),
            unapplied: Vec::new(),
            first: membership.configuration,
            _held: data_dir,
            _substitute: None,
            _copy: copy,
        };
        survivor.read_log()?;
        Ok(survivor)
    }

    fn read_log(&mut self) -> Result<(), RecoverError> {
        let failed = |reason: String| RecoverError::Log { path: self.path.clone(), reason };
        let wal::Salvaged { reader, recovered: found, loss } = match wal::Log::salvage(self._held.log()) {
            Ok(Some(read)) => read,
            Ok(None) => {
                self.log_lost = Some("it is missing".to_owned());
                return Ok(());
            }
            Err(error) if error.is_loss() => {
                self.log_lost = Some(error.to_string());
                return Ok(());
            }
            Err(error) => return Err(failed(error.to_string())),
        };
        self.log_lost = loss.map(|loss| loss.to_string());
        self.promise = self.promise.max(found.promise.map_or(Epoch::ZERO, epoch));
        if reader.mark(self.applied.index.get()).map(entry_id) != Some(self.applied) {
            // The state is ahead of the log, or the log begins after the state.
            let base = entry_id(found.base);
            if base.index > self.applied.index {
                self.log_lost = Some(format!("it begins after entry {base}, and the state ends before"));
            } else if self.state.configuration().is_quorum(|voter| voter == self.node) {
                // A sole voter applies only what is durable in its own log.
                self.log_lost.get_or_insert(format!("it lacks entry {}, which the state has", self.applied));
            }
            return Ok(());
        }
        self.last = entry_id(found.last);
        self.promise = self.promise.max(self.last.epoch);
        let mut next = self.applied.index.next();
        while next <= self.last.index {
            let entries =
                read_entries(&reader, next, READ_BYTES).map_err(|error| failed(error.to_string()))?;
            self.unapplied.extend(entries);
            next = self.unapplied.last().map_or(next, |entry| entry.id.index.next());
        }
        self.log = Some((reader, entry_id(found.base).index));
        Ok(())
    }

    /// Visits the entries that both the log and the state have. Returns the index after which they begin; `None` if
    /// they cannot all be read.
    pub(crate) fn read_applied(&self, mut visit: impl FnMut(&Entry)) -> Option<LogIndex> {
        let (reader, base) = self.log.as_ref()?;
        let mut next = base.next();
        while next <= self.applied.index {
            let entries: Vec<Arc<Entry>> = read_entries(reader, next, READ_BYTES).ok()?;
            entries
                .iter()
                .filter(|entry| entry.id.index <= self.applied.index)
                .for_each(|entry| visit(entry));
            next = entries.last()?.id.index.next();
        }
        Some(*base)
    }

    /// Refuses a state that may be wrong where it can be read.
    pub(crate) fn check_trusted(&self) -> Result<(), RecoverError> {
        match &self.state_doubt {
            Some(what) if !self.is_trusted => {
                Err(RecoverError::Damaged { path: self.path.clone(), what: what.clone() })
            }
            _ => Ok(()),
        }
    }

    /// The configurations by which its log may have been committed since the state. The newest is last.
    pub(crate) fn configurations(&self) -> Vec<Configuration> {
        let logged = self.unapplied.iter().filter_map(|entry| entry.configuration().cloned());
        let applied = Some(self.state.configuration()).filter(|it| *it != Configuration::UNKNOWN);
        std::iter::once(applied.unwrap_or_else(|| self.first.clone())).chain(logged).collect()
    }

    /// The users and roles at the end of the log.
    pub(crate) fn access(&self) -> AccessTable {
        let mut table = AccessTable::clone(&self.state.access());
        for control in self.unapplied.iter().flat_map(|entry| entry.controls()) {
            if let Control::Access(change) = control {
                table.apply(change);
            }
        }
        table
    }
}

/// Whether the state is damaged, or the disk does not return it.
fn is_unreadable(error: &ConversionError) -> bool {
    let is_of_tables = matches!(error, ConversionError::State(OpenStateError::Database(_)));
    error.is_damage() || (is_of_tables && !error.is_out_of_space())
}

fn last_written(log: &Path, identity: &Path) -> SystemTime {
    let files = log.read_dir().into_iter().flatten().flatten();
    let newest = files.filter_map(|file| file.metadata().ok()?.modified().ok()).max();
    newest.or_else(|| identity.metadata().ok()?.modified().ok()).unwrap_or_else(SystemTime::now)
}

#[cfg(test)]
mod tests {
    use kvd_data_dir::Membership;
    use quorumkv_protocol::membership::Member;

    use super::*;

    #[test]
    fn a_node_that_was_killed_before_its_first_checkpoint_knows_its_members() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut data_dir = DataDir::open(dir.path()).expect("opened");
        let first =
            Configuration::first(vec![Member { node: data_dir.identity().node, address: "n:1".to_owned() }]);
        data_dir
            .join(Membership { cluster: ClusterId::new(1), configuration: first.clone() })
            .expect("joined");
        drop(data_dir);
        let survivor = Survivor::open(dir.path(), dir.path()).expect("a survivor");
        assert_eq!(survivor.configurations(), [first]);
    }
}
