//! A disk for one node, whose syncs can be slow or fail, which can be full, and which loses unsynced data on
//! a power failure: an in-memory file system, mounted with FUSE.

mod file;
mod mount;
mod tree;

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use fuser::{BackgroundSession, Config, Errno, MountOption, ReplyEmpty};
use parking_lot::{Condvar, Mutex};

use mount::FuseFilesystem;
use tree::Tree;

pub use tree::Loss;

/// The free bytes of a healthy disk.
const FREE: u64 = 16 << 30;

/// The effect of a sync that fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailedSync {
    /// The sync fails, and the unsynced data remains readable.
    Keeps,
    /// The sync fails, and the unsynced data is lost, as when a page cache drops it.
    Drops,
}

/// The faults of a disk.
#[derive(Debug)]
struct Switches {
    delay: Duration,
    failing: Option<FailedSync>,
    free: u64,
    /// Whether writes that need space fail.
    full: bool,
    /// The node is dead, and nothing more becomes durable.
    off: bool,
}

impl Switches {
    const NONE: Self = Self { delay: Duration::ZERO, failing: None, free: FREE, full: false, off: false };
}

/// A delayed sync.
#[derive(Debug)]
struct Pending {
    ino: u64,
    due: Instant,
    reply: ReplyEmpty,
}

#[derive(Debug)]
struct State {
    tree: Tree,
    switches: Switches,
    /// Bounded by the number of threads of a process.
    pending: VecDeque<Pending>,
    /// The numbers of failed and successful syncs.
    syncs: (u64, u64),
    /// The number of errors and corrupt bytes that gave a process a reason to exit.
    troubles: u64,
    full_reports: u64,
    handles: u64,
    uses_page_cache: bool,
    closing: bool,
}

impl State {
    /// Fails if the power is off, or if the operation needs space on a full disk.
    fn check_space(&mut self, needs_room: bool) -> Result<(), Errno> {
        let error = match self.switches {
            Switches { off: true, .. } => Errno::EIO,
            Switches { full: true, .. } if needs_room => Errno::ENOSPC,
            _ => return Ok(()),
        };
        self.troubles += 1;
        Err(error)
    }

    fn sync(&mut self, ino: u64) -> Result<(), Errno> {
        let result = match self.switches.failing {
            _ if self.switches.off => Err(Errno::EIO),
            Some(FailedSync::Drops) => {
                self.tree.lose_file(ino);
                Err(Errno::EIO)
            }
            Some(FailedSync::Keeps) => Err(Errno::EIO),
            None => self.tree.sync(ino),
        };
        let count = if result.is_ok() { &mut self.syncs.1 } else { &mut self.syncs.0 };
        *count += 1;
        self.troubles += u64::from(result.is_err());
        result
    }
}

/// The state that the kernel's requests share with the code that injects faults.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    /// Syncs now, or queues the sync for the thread that delays them.
    fn sync(&self, ino: u64, reply: ReplyEmpty) {
        let mut state = self.state.lock();
        if state.switches.delay.is_zero() && state.pending.is_empty() {
            return answer(reply, state.sync(ino));
        }
        let due = Instant::now() + state.switches.delay;
        state.pending.push_back(Pending { ino, due, reply });
        self.changed.notify_all();
    }

    /// Completes delayed syncs in order, until the disk is closed.
    fn answer_slowly(&self) {
        let mut state = self.state.lock();
        loop {
            let due = state.pending.front().map(|pending| pending.due);
            let at_once = state.switches.delay.is_zero() || state.closing;
            match due.map(|due| due.saturating_duration_since(Instant::now())) {
                Some(left) if left.is_zero() || at_once => {
                    if let Some(Pending { ino, reply, .. }) = state.pending.pop_front() {
                        answer(reply, state.sync(ino));
                    }
                }
                Some(left) => {
                    self.changed.wait_for(&mut state, left);
                }
                None if state.closing => return,
                None => self.changed.wait(&mut state),
            }
        }
    }

    fn switch(&self, change: impl FnOnce(&mut Switches)) {
        change(&mut self.state.lock().switches);
        self.changed.notify_all();
    }
}

fn answer(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

/// A mounted disk. Dropping it unmounts it; its content is lost.
#[derive(Debug)]
pub struct Disk {
    path: PathBuf,
    shared: Arc<Shared>,
    session: Option<BackgroundSession>,
    slow: Option<JoinHandle<()>>,
}

impl Disk {
    /// Mounts an empty disk at a directory, which is created.
    ///
    /// # Errors
    /// There is no `/dev/fuse`, or this is not root.
    pub fn mount(path: &Path) -> Result<Self> {
        fs::create_dir_all(path).with_context(|| format!("make {}", path.display()))?;
        let state = State {
            tree: Tree::default(),
            switches: Switches::NONE,
            pending: VecDeque::new(),
            syncs: (0, 0),
            troubles: 0,
            full_reports: 0,
            handles: 0,
            uses_page_cache: false,
            closing: false,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("quorumkv-chaos".to_owned()), MountOption::NoAtime];
        let session = fuser::spawn_mount(FuseFilesystem::new(Arc::clone(&shared)), path, &config);
        let session = session.with_context(|| {
            format!("mount a FUSE file system at {}: that needs root and /dev/fuse", path.display())
        })?;
        let slow = std::thread::Builder::new().name("slow-syncs".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || shared.answer_slowly()
        })?;
        Ok(Self { path: path.to_owned(), shared, session: Some(session), slow: Some(slow) })
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lets the kernel cache the files that are opened from now on. Otherwise each read costs two context switches.
    pub fn use_page_cache(&self) {
        self.shared.state.lock().uses_page_cache = true;
    }

    /// Delays every sync by this long.
    pub fn slow_syncs(&self, delay: Duration) {
        self.shared.switch(|switches| switches.delay = delay);
    }

    /// Makes every sync fail.
    pub fn fail_syncs(&self, how: FailedSync) {
        self.shared.switch(|switches| switches.failing = Some(how));
    }

    /// Sets the reported free space. With zero, writes that allocate space fail.
    pub fn leave_free(&self, bytes: u64) {
        self.shared.switch(|switches| (switches.free, switches.full) = (bytes, bytes == 0));
    }

    /// Cuts the power: nothing more becomes durable, and syncs in progress fail.
    pub fn power_off(&self) {
        self.shared.switch(|switches| *switches = Switches { off: true, ..Switches::NONE });
    }

    /// Restores the power: unsynced data is lost. No process may have a file open.
    pub fn power_on(&self, loss: Loss) {
        let mut state = self.shared.state.lock();
        state.tree.lose(loss);
        state.switches = Switches::NONE;
    }

    /// Clears all faults.
    pub fn heal(&self) {
        self.shared.switch(|switches| *switches = Switches { off: switches.off, ..Switches::NONE });
    }

    /// Removes everything. No process may have a file open.
    pub fn clear(&self) {
        self.shared.state.lock().tree.clear();
    }

    /// The numbers of failed and successful syncs.
    #[must_use]
    pub fn syncs(&self) -> (u64, u64) {
        self.shared.state.lock().syncs
    }

    /// The number of errors and corrupt bytes that gave a process a reason to exit.
    #[must_use]
    pub fn troubles(&self) -> u64 {
        self.shared.state.lock().troubles
    }

    /// How often it has reported that no space is free.
    #[must_use]
    pub fn full_reports(&self) -> u64 {
        self.shared.state.lock().full_reports
    }

    /// Whether syncs are delayed.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let state = self.shared.state.lock();
        !state.switches.delay.is_zero() || !state.pending.is_empty()
    }

    /// The files in a directory with this suffix, in order, each with its content.
    #[must_use]
    pub fn files(&self, directory: &str, ending: &str) -> Vec<(String, Vec<u8>)> {
        let state = self.shared.state.lock();
        let files = state.tree.files_in(directory).into_iter();
        let files = files.map(|(name, ino)| (name.to_string_lossy().into_owned(), ino));
        let files = files.filter(|(name, _)| name.ends_with(ending));
        files
            .map(|(name, ino)| (name, state.tree.file(ino).map_or_else(|_| Vec::new(), file::Content::all)))
            .collect()
    }

    /// Durably flips bits of one byte of a file. Returns the file's unique inode number, if it exists.
    #[must_use]
    pub fn flip(&self, directory: &str, name: &OsStr, offset: u64, mask: u8) -> Option<u64> {
        let mut state = self.shared.state.lock();
        let files = state.tree.files_in(directory);
        let (_, ino) = files.into_iter().find(|(found, _)| found == name)?;
        state.tree.file_mut(ino).ok()?.flip(offset, mask);
        state.troubles += 1;
        drop(state);
        // This evicts the cached pages, which would hide the damage. The file may be gone already.
        let _ = fs::File::open(self.path.join(directory).join(name));
        Some(ino)
    }

    /// Whether a directory holds the file with this number under this name.
    #[must_use]
    pub fn holds(&self, directory: &str, name: &OsStr, number: u64) -> bool {
        let files = self.shared.state.lock().tree.files_in(directory);
        files.iter().any(|(found, ino)| found == name && *ino == number)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.shared.state.lock().closing = true;
        self.shared.changed.notify_all();
        if let Some(slow) = self.slow.take() {
            // It panics only with the whole program's state in doubt.
            let _ = slow.join();
        }
        // Dropped, it unmounts; a process that still uses it keeps it until then.
        drop(self.session.take());
    }
}
