//! The resources that all test processes of a machine share: reserved ports, and locks.
//!
//! Both are file locks in the temporary directory. They work between threads, between the test binaries of
//! one `cargo test` and between the processes of cargo-nextest, and a process that dies gives back what it
//! held.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// Ports for tests. They are below the ephemeral range, so that no outgoing connection takes the port of a
/// stopped server.
const FIRST_PORT: u16 = 20_000;
const LAST_PORT: u16 = 27_499;

/// A kvd opens its console this far above its port. Only every second block of that size is handed out, so that a
/// reservation includes the console's port.
const CONSOLE_OFFSET: u16 = 2_500;

/// A port of 127.0.0.1 that no other test takes while this lives, whether anything listens on it or not.
#[derive(Debug)]
pub struct ReservedPort {
    port: u16,
    _lock: Lock,
}

impl ReservedPort {
    /// Reserves a port on which nothing listens now.
    pub fn reserve() -> Result<Self> {
        Ok(Self::reserve_together(&[0])?.remove(0))
    }

    /// Reserves ports at these offsets from a common base, for programs that derive one port from another.
    pub fn reserve_together(distances: &[u16]) -> Result<Vec<Self>> {
        let span = distances.iter().max().copied().unwrap_or(0);
        let count = LAST_PORT - FIRST_PORT + 1 - span;
        for _ in 0..count {
            // Each attempt is random. A scan would end at the first ports after a block that is not handed out, and so
            // give a test the ports that the clients of the last one still call.
            let base = FIRST_PORT
                + u16::try_from(random() % u64::from(count)).expect("the remainder is below a u16");
            let mut ports = Vec::new();
            for distance in distances {
                let Some(port) = Self::try_reserve(base + distance)? else { break };
                ports.push(port);
            }
            if ports.len() == distances.len() {
                return Ok(ports);
            }
        }
        bail!("no port is free from {FIRST_PORT} to {LAST_PORT}")
    }

    fn try_reserve(port: u16) -> Result<Option<Self>> {
        if (port - FIRST_PORT) / CONSOLE_OFFSET % 2 == 1 {
            return Ok(None);
        }
        let Some(lock) = Lock::try_acquire(&format!("port-{port}"))? else { return Ok(None) };
        let is_free = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        Ok(is_free.then_some(Self { port, _lock: lock }))
    }

    /// The port's number.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The default port of the console of a kvd on this port.
    pub fn console_port(&self) -> u16 {
        self.port + CONSOLE_OFFSET
    }

    /// The port on 127.0.0.1.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }
}

/// An exclusive lock on a named file, held until it is dropped or the process ends.
#[derive(Debug)]
pub struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    /// Takes the lock unless it is held.
    pub fn try_acquire(name: &str) -> Result<Option<Self>> {
        let path = lock_path(name)?;
        let file = open(&path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Self { path, _file: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => bail!("cannot lock {path:?}: {source}"),
        }
    }

    /// Takes the lock, waiting for it.
    pub fn acquire(name: &str) -> Result<Self> {
        let path = lock_path(name)?;
        let file = open(&path)?;
        file.lock().with_context(|| format!("cannot lock {path:?}"))?;
        Ok(Self { path, _file: file })
    }

    /// Takes over the lock of a dead holder. `None` if the holder is alive or the lock never existed.
    pub fn inherit(name: &str) -> Result<Option<Self>> {
        if lock_path(name)?.exists() { Self::try_acquire(name) } else { Ok(None) }
    }

    /// Deletes the file as well. Only for names that are never used again: others may wait on the same file.
    pub fn remove(&self) {
        // Somebody else may have cleaned the directory; then nothing is left to do.
        let _ = fs::remove_file(&self.path);
    }
}

/// A number that differs between threads, processes and runs.
pub fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

fn lock_path(name: &str) -> Result<PathBuf> {
    // One directory per user: files of one user cannot be opened by another.
    let directory =
        std::env::temp_dir().join(format!("quorumkv-tests-{}", rustix::process::getuid().as_raw()));
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {directory:?}"))?;
    Ok(directory.join(format!("{name}.lock")))
}

fn open(path: &Path) -> Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    options.open(path).with_context(|| format!("cannot open {path:?}"))
}
