//! The content of a simulated disk and of its page cache, and what a power cut leaves of them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The only directory of a new disk. No real one has this name, so the state measures unlimited space.
pub(super) const ROOT: &str = "/simulated-disk";

/// With up to this many unsynced changes of directories, all their subsets are tried.
const MAX_EXHAUSTIVE: usize = 3;

/// A file's number, or `None` for a directory.
pub(super) type Node = Option<usize>;
type Names = BTreeMap<Arc<str>, Node>;

#[derive(Clone, Default, Debug)]
pub(super) struct Image {
    names: Arc<Names>,
    durable_names: Arc<Names>,
    unsynced: Vec<Arc<Link>>,
    files: Arc<Vec<Arc<Content>>>,
    /// The last version that the state has reported as durable.
    pub(super) persisted: u64,
}

/// An atomic change of one directory.
#[derive(Debug)]
struct Link {
    directory: String,
    removed: Option<Arc<str>>,
    added: Option<(Arc<str>, Node)>,
}

#[derive(Default, Debug)]
struct Content {
    bytes: Bytes,
    hash: u64,
    /// The content at the last sync, if it has changed since.
    old: Option<Bytes>,
}

impl Link {
    fn apply(&self, names: &mut Arc<Names>) {
        let names = Arc::make_mut(names);
        if let Some(path) = &self.removed {
            names.remove(path);
        }
        names.extend(self.added.clone());
    }
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').expect("paths are absolute").0
}

impl Image {
    pub(super) fn node(&self, path: &str) -> io::Result<Node> {
        let root = (path == ROOT).then_some(None);
        root.or_else(|| self.names.get(path).copied()).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn list(&self, directory: &str) -> Vec<String> {
        let prefix = format!("{directory}/");
        let below = self.names.keys().filter_map(|path| path.strip_prefix(&*prefix));
        below.filter(|name| !name.as_bytes().contains(&b'/')).map(str::to_owned).collect()
    }

    pub(super) fn link(&mut self, removed: Option<&str>, added: Option<(&str, Node)>) {
        let path = removed.or(added.map(|(path, _)| path)).expect("a name changes");
        let link = Link {
            directory: parent(path).to_owned(),
            removed: removed.map(Arc::from),
            added: added.map(|(path, node)| (path.into(), node)),
        };
        link.apply(&mut self.names);
        self.unsynced.push(Arc::new(link));
    }

    pub(super) fn sync_directory(&mut self, directory: &str) {
        for link in self.unsynced.extract_if(.., |link| link.directory == directory) {
            link.apply(&mut self.durable_names);
        }
    }

    pub(super) fn create(&mut self, path: &str) -> usize {
        if let Ok(Some(file)) = self.node(path) {
            self.write(file, Bytes::new());
            return file;
        }
        let file = self.files.len();
        Arc::make_mut(&mut self.files).push(Arc::default());
        self.link(None, Some((path, Some(file))));
        file
    }

    pub(super) fn content(&self, file: usize) -> &[u8] {
        &self.files[file].bytes
    }

    pub(super) fn write(&mut self, file: usize, bytes: Bytes) {
        let content = &self.files[file];
        self.set(file, bytes, Some(content.old.as_ref().unwrap_or(&content.bytes).clone()));
    }

    pub(super) fn sync(&mut self, file: usize) {
        self.set(file, self.files[file].bytes.clone(), None);
    }

    fn set(&mut self, file: usize, bytes: Bytes, old: Option<Bytes>) {
        Arc::make_mut(&mut self.files)[file] = Arc::new(Content { hash: xxh3_64(&bytes), bytes, old });
    }

    /// Identifies what a process can read in the selected paths.
    pub(super) fn fingerprint(&self, selects: fn(&str) -> bool) -> u64 {
        self.names.iter().filter(|(path, _)| selects(path)).fold(0, |hash, (path, node)| {
            xxh3_64_with_seed(path.as_bytes(), hash ^ node.map_or(0, |file| self.files[file].hash))
        })
    }

    /// The number of changes that a power cut can undo.
    pub(super) fn at_risk(&self) -> usize {
        self.unsynced.len() + self.files.iter().filter(|content| content.old.is_some()).count()
    }

    /// Results of a power cut: the extreme ones, and a random one.
    pub(super) fn power_cuts(&self, random: &mut Rng) -> Vec<Self> {
        let count = self.unsynced.len();
        if count <= MAX_EXHAUSTIVE {
            return (0..1 << count).map(|set| self.power_cut(random, &|link| set >> link & 1 == 1)).collect();
        }
        vec![
            self.power_cut(random, &|_| false),
            self.power_cut(random, &|_| true),
            self.power_cut(random, &|link| link + 1 == count),
            self.any_power_cut(random),
        ]
    }

    pub(super) fn any_power_cut(&self, random: &mut Rng) -> Self {
        let set = random.u128(..);
        self.power_cut(random, &|link| set >> (link % 128) & 1 == 1)
    }

    /// Keeps the selected changes of directories. Unsynced content is lost, cut short, partly zeroed or kept.
    pub(super) fn power_cut(&self, random: &mut Rng, survives: &dyn Fn(usize) -> bool) -> Self {
        let mut names = Arc::clone(&self.durable_names);
        for (_, link) in self.unsynced.iter().enumerate().filter(|(link, _)| survives(*link)) {
            link.apply(&mut names);
        }
        // Files go with their directory, which is sorted before them.
        let mut directories = vec![Arc::from(ROOT)];
        Arc::make_mut(&mut names).retain(|path, node| {
            let directory = parent(path);
            let is_reachable = directories.iter().rev().any(|known| **known == *directory);
            if is_reachable && node.is_none() {
                directories.push(Arc::clone(path));
            }
            is_reachable
        });
        let mut cut = Self { durable_names: Arc::clone(&names), names, unsynced: Vec::new(), ..self.clone() };
        for (file, content) in self.files.iter().enumerate() {
            let Content { bytes, old: Some(old), .. } = &**content else { continue };
            let synced = if bytes.starts_with(old) { old.len() } else { 0 };
            let tear = random.usize(synced..=bytes.len());
            let left = match random.u8(..4) {
                0 => old.clone(),
                1 => bytes.slice(..tear),
                2 => [&bytes[..synced], &vec![0; tear - synced], &bytes[tear..]].concat().into(),
                _ => bytes.clone(),
            };
            cut.set(file, left, None);
        }
        cut
    }
}
