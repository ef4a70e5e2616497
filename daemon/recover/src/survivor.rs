//! The data directory of a surviving node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use kvd_data_dir::DataDir;
use kvd_old_formats::{ConversionError, convert_and_open, needs_conversion};
use kvd_state::{Options, State};
use quorumkv_links::log::{entry_id, epoch, read_entries};
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId, Version};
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
    /// Why the state may be wrong, if it may.
    pub(crate) state_doubt: Option<String>,
    /// When the log was last written, according to its files. Without a log, when the node got its identity.
    pub(crate) written: SystemTime,
    /// The entries after the state.
    pub(crate) unapplied: Vec<Arc<Entry>>,
    /// The members with which the node began. The state has them only from its first checkpoint on.
    first: Configuration,
    /// The lock that keeps a daemon from using the directory.
    _held: DataDir,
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

    /// Opens a directory. With `force`, a damaged state is used as far as it can be read. A directory that
    /// cannot be written is copied into `scratch`. So is one of an earlier release, which must stay able to open it.
    pub(crate) fn open(path: &Path, force: bool, scratch: &Path) -> Result<Self, RecoverError> {
        if !path.join("node.json").is_file() {
            return Err(RecoverError::NoDataDir(path.to_owned()));
        }
        let needs_copy = !is_writable(path) || needs_conversion(&path.join("state"));
        let copy = needs_copy.then(|| WorkingCopy::make(path, scratch)).transpose()?;
        let data_dir = DataDir::open(copy.as_ref().map_or(path, WorkingCopy::path))?;
        let identity = data_dir.identity().clone();
        let membership = identity.membership.ok_or_else(|| RecoverError::NoCluster(path.to_owned()))?;
        let state =
            convert_and_open(&data_dir.state(), Options::default()).map_err(|source| match source {
                // The advice to leave the directory out would lose data that is intact.
                ConversionError::NoSpace { needed } => {
                    RecoverError::NoSpaceToConvert { path: path.to_owned(), mib: needed.div_ceil(1 << 20) }
                }
                source => RecoverError::State { path: path.to_owned(), source },
            })?;
        let state_doubt = match check_state(path, &state) {
            Err(RecoverError::Damaged { what, .. }) if force => Some(what),
            checked => checked.map(|()| None)?,
        };
        let applied = state.applied();
        let mut survivor = Self {
            path: path.to_owned(),
            node: identity.node,
            cluster: membership.cluster,
            state,
            applied,
            last: applied,
            promise: applied.epoch,
            log_lost: None,
            is_older_copy: data_dir.is_older_copy(),
            state_doubt,
            written: last_written(&data_dir.log(), &path.join("node.json")),
            unapplied: Vec::new(),
            first: membership.configuration,
            _held: data_dir,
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
        Ok(())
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

fn last_written(log: &Path, identity: &Path) -> SystemTime {
    let files = log.read_dir().into_iter().flatten().flatten();
    let newest = files.filter_map(|file| file.metadata().ok()?.modified().ok()).max();
    newest.or_else(|| identity.metadata().ok()?.modified().ok()).unwrap_or_else(SystemTime::now)
}

fn check_state(path: &Path, state: &State) -> Result<(), RecoverError> {
    let damaged = |what| RecoverError::Damaged { path: path.to_owned(), what };
    if state.is_marked_damaged() {
        return Err(damaged("its node had found that".to_owned()));
    }
    match state.find_damage() {
        Ok(None) => Ok(()),
        Ok(Some(what)) => Err(damaged(what)),
        Err(error) => Err(damaged(error.to_string())),
    }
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
        let survivor = Survivor::open(dir.path(), false, dir.path()).expect("a survivor");
        assert_eq!(survivor.configurations(), [first]);
    }
}
