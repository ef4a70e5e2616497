//! The directory of a `kvd dev` cluster.
//!
//! | Path | Holds |
//! |---|---|
//! | `LOCK` | locked while the cluster runs |
//! | `FAULTS` | locked while another program pauses and kills nodes on purpose |
//! | `dev.json` | the cluster's shape |
//! | `keeper-port` | the port of the keeper, if one was chosen |
//! | `etcd-port` | the first port of etcd's API, if it is served |
//! | `certs/` | the certificates, if the cluster is closed |
//! | `keeper/`, `keeper.log` | the keeper's data and its log |
//! | `node-0/`, `node-0.log`, … | each node's data directory and its log |

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kvd_node::controls::Controls;
use quorumkv_files::create_directory;
use quorumkv_server::data_dir::{Listing, write_atomic};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::DevError;
use super::flags::{DevFlags, EtcdPorts, Shape};
use super::secure::Certificates;

/// The version of `dev.json`.
const FORMAT: u32 = 1;

/// The beginning of the names of temporary directories.
const TEMPORARY: &str = "kvd-dev-";

/// Locked while a directory is in use: this one, or a node's.
const LOCK_FILE: &str = "LOCK";

/// Locked while another program injects faults.
const FAULTS_FILE: &str = "FAULTS";

/// The file with the cluster's shape, and its name while it is written.
const SHAPE_FILE: &str = "dev.json";
const NEW_SHAPE_FILE: &str = "dev.json.new";

/// The file with the port of the keeper, if one was chosen.
const KEEPER_PORT_FILE: &str = "keeper-port";

/// The file with the first port of etcd's API, if it is served.
const ETCD_PORT_FILE: &str = "etcd-port";

/// The directory of the certificates. A cluster that has it is closed.
const CERTS_DIR: &str = "certs";

/// A directory that this process has locked.
#[derive(Debug)]
pub(super) struct ClusterDir {
    path: PathBuf,
    shape: Shape,
    keeper_port: Option<u16>,
    etcd_ports: Option<EtcdPorts>,
    certificates: Option<Certificates>,
    id: String,
    /// Deletes the directory when it is dropped.
    temporary: Option<TempDir>,
    /// Locked for the lifetime of the process.
    _lock: File,
    /// Set while there is no cluster yet.
    fresh: Option<Created>,
}

/// The files of a new cluster. They are deleted again if the cluster does not start.
#[derive(Debug)]
struct Created {
    directory: bool,
}

/// The content of `dev.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ShapeFile {
    format: u32,
    /// Random, made with the directory.
    id: String,
    nodes: usize,
    base_port: u16,
}

impl ClusterDir {
    /// Opens the directory of `--data-dir`, created if necessary, or a temporary one.
    pub(super) fn open(flags: &DevFlags) -> Result<Self, DevError> {
        let temporary = match &flags.data_dir {
            Some(_) => None,
            None => {
                let made = tempfile::Builder::new().prefix(TEMPORARY).tempdir();
                Some(made.map_err(io("make a temporary directory in", &std::env::temp_dir()))?)
            }
        };
        let (path, directory) = match (&flags.data_dir, &temporary) {
            (Some(path), _) => {
                let directory = !path.exists();
                (absolute(path)?, directory)
            }
            (None, Some(temporary)) => (temporary.path().to_owned(), false),
            (None, None) => unreachable!("either one is there"),
        };
        let file = path.join(SHAPE_FILE);
        let names = Listing::of(&path).map_err(io("list", &path))?;
        // A start that was killed at once may leave these files.
        if !names.contains(SHAPE_FILE)
            && let Some(entries) = names.foreign(|name| name == LOCK_FILE || name == NEW_SHAPE_FILE)
        {
            return Err(DevError::Foreign(path, entries));
        }
        let lock_path = path.join(LOCK_FILE);
        let lock = OpenOptions::new().write(true).create(true).truncate(false).open(&lock_path);
        let lock = lock.map_err(io("open", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DevError::InUse(path)),
            Err(TryLockError::Error(source)) => return Err(io("lock", &lock_path)(source)),
        }
        let known = match fs::read_to_string(&file) {
            Ok(text) => {
                Some(parse(&text).map_err(|reason| DevError::Unreadable { path: file.clone(), reason })?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(io("read", &file)(error)),
        };
        let fresh = known.is_none().then_some(Created { directory });
        let (remembered, id) = match known {
            Some((shape, id)) => (Some(shape), id),
            None => (None, format!("{:08x}", rand::random::<u32>())),
        };
        // If a port cannot be read, fall back to the default.
        let chosen = |name| fs::read_to_string(path.join(name)).ok()?.trim().parse().ok();
        let (keeper_port, etcd_port) =
            (flags.keeper_port.or_else(|| chosen(KEEPER_PORT_FILE)), chosen(ETCD_PORT_FILE));
        // From here on, dropping `home` removes what was created.
        let mut cluster_dir = Self {
            path,
            shape: Shape::DEFAULT,
            keeper_port,
            etcd_ports: None,
            certificates: None,
            id,
            temporary,
            _lock: lock,
            fresh,
        };
        cluster_dir.shape = flags.shape(remembered)?;
        cluster_dir.etcd_ports = flags.etcd_ports(cluster_dir.shape, etcd_port)?;
        Ok(cluster_dir)
    }

    /// Writes `dev.json`, so that later starts recognise the directory, even if this one fails.
    pub(super) fn save(&self) -> Result<(), DevError> {
        if self.fresh.is_some() {
            self.save_shape()?;
        }
        // These files come after the one by which the directory is recognised.
        self.save_port(KEEPER_PORT_FILE, self.keeper_port)?;
        self.save_port(ETCD_PORT_FILE, self.etcd_ports.map(|ports| ports.first))
    }

    /// Makes or reads the certificates, if the cluster is to be closed or was before. It follows
    /// [`save`](Self::save), without which the next start would take them for foreign files.
    pub(super) fn open_certificates(&mut self, flags: &DevFlags) -> Result<(), DevError> {
        let directory = self.path.join(CERTS_DIR);
        if flags.secure || directory.exists() {
            self.certificates = Some(Certificates::open(&directory, flags.zookeeper.is_some())?);
        }
        Ok(())
    }

    /// The certificates, if the cluster is closed.
    pub(super) const fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    fn save_port(&self, name: &str, port: Option<u16>) -> Result<(), DevError> {
        let file = self.path.join(name);
        match port {
            Some(port) => fs::write(&file, format!("{port}\n")).map_err(io("write", &file)),
            None if file.exists() => fs::remove_file(&file).map_err(io("delete", &file)),
            None => Ok(()),
        }
    }

    fn save_shape(&self) -> Result<(), DevError> {
        let Shape { nodes, base_port } = self.shape;
        let content = ShapeFile { format: FORMAT, id: self.id.clone(), nodes, base_port };
        let text = serde_json::to_string(&content).expect("numbers and text are JSON");
        let path = self.path.join(SHAPE_FILE);
        write_atomic(&path, text.as_bytes()).map_err(io("write", &path))
    }

    /// The cluster has started. From now on, only a temporary directory is deleted.
    pub(super) fn keep(&mut self) {
        self.fresh = None;
    }

    /// The shape of the cluster in this directory.
    pub(super) fn shape(&self) -> Shape {
        self.shape
    }

    /// The port of the keeper, if it was chosen now or before.
    pub(super) fn keeper_port(&self) -> Option<u16> {
        self.keeper_port
    }

    /// The ports of etcd's API, if it is served.
    pub(super) fn etcd_ports(&self) -> Option<EtcdPorts> {
        self.etcd_ports
    }

    /// Distinguishes this cluster from others at the same ZooKeeper.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether everything is deleted at the end.
    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// The data directory of node `i`.
    pub(super) fn node(&self, i: usize) -> PathBuf {
        self.path.join(format!("node-{i}"))
    }

    /// The log of node `i`.
    pub(super) fn node_log(&self, i: usize) -> PathBuf {
        self.path.join(format!("node-{i}.log"))
    }

    /// The directory through which the buttons of the consoles reach this process.
    pub(super) fn controls(&self) -> Controls {
        Controls::new(self.path().join("controls"))
    }

    pub(super) fn keeper(&self) -> PathBuf {
        self.path.join("keeper")
    }

    /// The directory of one of several keepers, which count from 1.
    pub(super) fn keeper_of(&self, server: u8) -> PathBuf {
        self.keeper().join(server.to_string())
    }

    /// How many keepers have data here, if any has.
    pub(super) fn keepers(&self) -> Option<usize> {
        let several = (1..=u8::MAX).take_while(|&server| self.keeper_of(server).exists()).count();
        if several > 0 { Some(several) } else { self.keeper().join("format").exists().then_some(1) }
    }

    pub(super) fn keeper_log(&self) -> PathBuf {
        self.path.join("keeper.log")
    }

    /// Whether any process uses the data directory of node `i`.
    pub(super) fn is_in_use(&self, i: usize) -> bool {
        is_locked(&self.node(i), LOCK_FILE)
    }

    /// Whether another program injects faults.
    pub(super) fn has_faults(&self) -> bool {
        is_locked(&self.path, FAULTS_FILE)
    }

    /// Keeps a temporary directory, because it is still in use.
    pub(super) fn leave(&mut self) {
        // `keep` returns the path, which stays the same.
        self.temporary.take().map(TempDir::keep);
    }

    /// Keeps only the logs of a temporary directory. Without `dev.json`, no later start deletes them.
    pub(super) fn keep_logs(&mut self) {
        // Whatever cannot be deleted stays beside the logs.
        let _ = fs::remove_file(self.path.join(SHAPE_FILE));
        for data in (0..self.shape.nodes).map(|i| self.node(i)).chain([self.keeper()]) {
            let _ = fs::remove_dir_all(data);
        }
        self.leave();
    }

    /// Deletes a temporary directory.
    pub(super) fn close(mut self) -> Result<(), DevError> {
        self.temporary.take().map_or(Ok(()), TempDir::close).map_err(io("delete", &self.path))
    }
}

impl Drop for ClusterDir {
    fn drop(&mut self) {
        if let Some(made) = self.fresh.take() {
            // If this fails, the next start handles the remaining files.
            let _ = fs::remove_dir_all(self.keeper());
            let _ = fs::remove_dir_all(self.path.join(CERTS_DIR));
            let _ = fs::remove_file(self.keeper_log());
            for name in [KEEPER_PORT_FILE, ETCD_PORT_FILE, NEW_SHAPE_FILE, SHAPE_FILE, LOCK_FILE] {
                let _ = fs::remove_file(self.path.join(name));
            }
            if made.directory {
                let _ = fs::remove_dir(&self.path);
            }
        }
    }
}

/// Deletes the temporary directories of clusters whose `kvd dev` was killed. Returns their paths.
pub(super) fn sweep() -> Vec<PathBuf> {
    let entries = fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten();
    let ours = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(TEMPORARY));
    ours.map(|entry| entry.path()).filter(|path| delete_if_abandoned(path)).collect()
}

/// Deletes such a directory, unless it belongs to another user or anything in it is in use.
fn delete_if_abandoned(path: &Path) -> bool {
    let is_ours = fs::symlink_metadata(path)
        .is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw());
    // A directory that was just created is locked before this file exists.
    if !is_ours || !path.join(SHAPE_FILE).is_file() {
        return false;
    }
    let Ok(lock) = OpenOptions::new().write(true).open(path.join(LOCK_FILE)) else { return false };
    if lock.try_lock().is_err() {
        return false;
    }
    let Ok(entries) = fs::read_dir(path) else { return false };
    // Nodes exit when their parent does, except those that were started manually.
    if entries.flatten().any(|entry| is_locked(&entry.path(), LOCK_FILE)) {
        return false;
    }
    fs::remove_dir_all(path).is_ok()
}

/// Whether a lock in a directory is held, as far as can be told. A free lock is taken for a moment.
fn is_locked(directory: &Path, name: &str) -> bool {
    match OpenOptions::new().write(true).open(directory.join(name)) {
        Ok(lock) => matches!(lock.try_lock(), Err(TryLockError::WouldBlock)),
        // If the lock cannot be checked, it may be held.
        Err(error) => !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
    }
}

/// The absolute path of the directory, so that printed commands work anywhere.
fn absolute(path: &Path) -> Result<PathBuf, DevError> {
    create_directory(path).map_err(io("create", path))?;
    path.canonicalize().map_err(io("open", path))
}

/// Parses `dev.json`.
pub(super) fn parse(text: &str) -> Result<(Shape, String), String> {
    let file: ShapeFile = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if file.format != FORMAT {
        return Err(format!("it has format {}, and this kvd knows {FORMAT}", file.format));
    }
    if file.id.is_empty() || !file.id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(format!("{:?} is no id", file.id));
    }
    let shape = Shape { nodes: file.nodes, base_port: file.base_port };
    let shape = shape.check().map_err(|error| error.to_string())?;
    Ok((shape, file.id))
}

fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DevError {
    let path = path.to_owned();
    move |source| DevError::Io { action, path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(path: &Path) -> DevFlags {
        DevFlags { data_dir: Some(path.to_owned()), ..DevFlags::default() }
    }

    #[test]
    fn a_directory_is_one_clusters_and_held_by_one_process() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path().join("new");
        let five = DevFlags { nodes: Some(5), keeper_port: Some(7100), etcd: true, ..flags(&path) };
        let cluster_dir = ClusterDir::open(&five).expect("a new directory");
        cluster_dir.save().expect("written");
        fs::create_dir(cluster_dir.keeper()).expect("made");
        fs::write(cluster_dir.keeper_log(), "it does not start").expect("written");
        drop(cluster_dir);
        assert!(!path.exists(), "nothing came of it");
        let mut cluster_dir = ClusterDir::open(&five).expect("a new directory");
        cluster_dir.save().expect("written");
        cluster_dir.keep();
        let id = cluster_dir.id().to_owned();
        assert!(matches!(ClusterDir::open(&five), Err(DevError::InUse(_))));
        cluster_dir.close().expect("closed");
        let again = ClusterDir::open(&flags(&path)).expect("the directory again");
        assert_eq!((again.shape().nodes, again.id(), again.keeper_port()), (5, id.as_str(), Some(7100)));
        assert_eq!(again.etcd_ports().map(|ports| ports.first), Some(2379));
        drop(again);
        let without = DevFlags { etcd_port: Some(0), ..flags(&path) };
        ClusterDir::open(&without).expect("the directory again").save().expect("written");
        assert_eq!(ClusterDir::open(&flags(&path)).expect("the directory again").etcd_ports(), None);
    }

    #[test]
    fn what_is_not_ours_is_left_alone() {
        let place = tempfile::tempdir().expect("a directory");
        fs::write(place.path().join("letter.txt"), "dear").expect("written");
        assert!(matches!(ClusterDir::open(&flags(place.path())), Err(DevError::Foreign(..))));
        fs::write(place.path().join("dev.json"), "{\"format\":1").expect("written");
        assert!(matches!(ClusterDir::open(&flags(place.path())), Err(DevError::Unreadable { .. })));
        for text in ["{}", "[]", r#"{"format":2,"id":"a","nodes":3,"base_port":5000}"#] {
            assert!(parse(text).is_err(), "{text}");
        }
        for (nodes, id) in [(0, "a"), (3, "../x"), (3, "")] {
            assert!(
                parse(&format!(r#"{{"format":1,"id":"{id}","nodes":{nodes},"base_port":5000}}"#)).is_err()
            );
        }
    }

    #[test]
    fn a_temporary_directory_is_deleted() {
        let cluster_dir = ClusterDir::open(&DevFlags::default()).expect("a directory");
        let path = cluster_dir.path().to_owned();
        assert!(cluster_dir.is_temporary() && path.exists());
        cluster_dir.close().expect("deleted");
        assert!(!path.exists());
    }

    #[test]
    fn a_start_that_was_killed_while_it_wrote_leaves_a_directory_that_is_as_new() {
        let place = tempfile::tempdir().expect("a directory");
        fs::write(place.path().join(LOCK_FILE), "").expect("written");
        fs::write(place.path().join(NEW_SHAPE_FILE), "{\"form").expect("written");
        let mut cluster_dir = ClusterDir::open(&flags(place.path())).expect("a new directory");
        cluster_dir.save().expect("written");
        cluster_dir.keep();
        assert!(!place.path().join(NEW_SHAPE_FILE).exists());
        let id = cluster_dir.id().to_owned();
        drop(cluster_dir);
        assert_eq!(ClusterDir::open(&flags(place.path())).expect("the directory again").id(), id);
    }

    #[test]
    fn only_what_nobody_uses_is_swept() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path();
        assert!(!delete_if_abandoned(path), "one that has just been made");
        fs::write(path.join(LOCK_FILE), "").expect("written");
        fs::write(path.join(SHAPE_FILE), "").expect("written");
        fs::create_dir(path.join("node-0")).expect("made");
        fs::write(path.join("node-0").join(LOCK_FILE), "").expect("written");
        for used in [path.to_owned(), path.join("node-0")] {
            let lock = File::open(used.join(LOCK_FILE)).expect("opened");
            lock.lock().expect("locked");
            assert!(!delete_if_abandoned(path), "{used:?} is used");
        }
        assert!(delete_if_abandoned(path) && !path.exists());
    }
}
