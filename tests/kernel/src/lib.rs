//! Runs unmodified programs on simulated hosts (docs/testing/nodes.md).
//!
//! Each program is a real process, which stops at every system call that could differ between two runs. The
//! [`Kernel`] lets one thread run at a time, and answers those calls from a seed, a paused clock and a network in
//! memory. Files are real ones in memory, and faults act on the calls that use them.
//!
//! | Module | Job |
//! |---|---|
//! | `launch`, `tracee` | start a process under `ptrace`; stop, read and continue its threads |
//! | `handles`, `outcome`, `timers` | the types that the other modules share |
//! | `scheduler` | chooses the next thread, and advances the clock when none can run |
//! | `clock` | lets a process read the simulated time without a stop |
//! | `calls` | dispatches system calls; sleep, chance and futexes |
//! | `descriptors` | descriptors, `epoll` and `eventfd` |
//! | `sockets`, `network` | the calls of TCP; its segments, and the faults of links |
//! | `files`, `disk` | the calls on files; the faults of disks, and writes that a power cut loses |
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod calls;
mod clock;
mod descriptors;
mod disk;
mod files;
mod handles;
mod launch;
mod network;
mod outcome;
mod scheduler;
mod sockets;
mod timers;
mod tracee;

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use fastrand::Rng;
use nix::sys::signal::{Signal, kill};
use tempfile::TempDir;
use xxhash_rust::xxh3::Xxh3Default;

use descriptors::Objects;
use disk::Disk;
pub use disk::{DiskFault, Effect, Operation};
use handles::ThreadId;
pub use launch::{Program, launch_if_asked};
pub use network::LinkFault;
use scheduler::{Process, Thread};
use timers::Timers;

/// A machine, with an address, a directory and a clock of its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Host(u8);

/// A process that was started, whether or not it has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProcessId(usize);

/// What a process has done that others can see.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Report {
    /// It has written a line to stdout or stderr.
    Line(String),
    /// It has ended by itself. The status of a signal is 128 above its number, as in a shell.
    Exit(i32),
}

/// The hosts of one run, and their processes. Only the thread that made it can use it, and dropping it kills them.
pub struct Kernel {
    root: TempDir,
    random: Rng,
    now: Duration,
    hosts: Vec<HostState>,
    processes: Vec<Process>,
    threads: BTreeMap<ThreadId, Thread>,
    next_thread: ThreadId,
    runnable: Vec<ThreadId>,
    timers: Timers,
    objects: Objects,
    link_faults: Vec<(Host, Host, LinkFault)>,
    reports: Vec<(ProcessId, Report)>,
    /// Of the time and the order of all calls, and of all bytes that were sent.
    digest: Xxh3Default,
    calls: u64,
}

struct HostState {
    cores: u8,
    /// How far its clocks are ahead of the run's.
    clock_offset: Duration,
    next_port: u16,
    lacks_descriptors: bool,
    disk: Disk,
}

impl Host {
    /// Its address.
    #[must_use]
    pub const fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, self.0 + 1)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address().fmt(f)
    }
}

impl Kernel {
    /// A run without hosts.
    ///
    /// # Errors
    /// There is no file system in memory.
    pub fn new(seed: u64) -> Result<Self> {
        let root = tempfile::Builder::new().prefix("quorumkv-").tempdir_in("/dev/shm");
        Ok(Self {
            root: root.context("the simulated disks need /dev/shm")?,
            random: Rng::with_seed(seed),
            now: Duration::ZERO,
            hosts: Vec::new(),
            processes: Vec::new(),
            threads: BTreeMap::new(),
            next_thread: 0,
            runnable: Vec::new(),
            timers: Timers::default(),
            objects: Objects::default(),
            link_faults: Vec::new(),
            reports: Vec::new(),
            digest: Xxh3Default::new(),
            calls: 0,
        })
    }

    /// Adds a host whose programs see this many cores.
    ///
    /// # Errors
    /// Its directory cannot be made.
    pub fn add_host(&mut self, cores: u8) -> Result<Host> {
        let host = Host(self.hosts.len().try_into()?);
        self.hosts.push(HostState {
            cores,
            clock_offset: Duration::from_millis(self.random.u64(1_000_000..1_005_000)),
            next_port: 40_000,
            lacks_descriptors: false,
            disk: Disk::default(),
        });
        std::fs::create_dir(self.directory(host))?;
        Ok(host)
    }

    /// The disk of a host, and the working directory of its programs.
    #[must_use]
    pub fn directory(&self, host: Host) -> PathBuf {
        self.root.path().join(host.to_string())
    }

    /// The simulated time since the start of the run.
    #[must_use]
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// The number of system calls that were simulated, and a digest of the run so far.
    #[must_use]
    pub fn fingerprint(&self) -> (u64, u64) {
        (self.calls, self.digest.digest())
    }

    /// Sends SIGTERM, which the next thread of the process that runs receives.
    ///
    /// # Errors
    /// The process is gone without a report.
    pub fn terminate(&mut self, process: ProcessId) -> Result<()> {
        let Process { pid, has_ended, .. } = self.processes[process.0];
        Ok(if has_ended { Ok(()) } else { kill(pid, Signal::SIGTERM) }?)
    }

    /// Makes every call that opens a file or a socket on a host fail, or ends that.
    pub fn exhaust_descriptors(&mut self, host: Host, are_exhausted: bool) {
        self.host(host).lacks_descriptors = are_exhausted;
    }

    fn host(&mut self, host: Host) -> &mut HostState {
        &mut self.hosts[usize::from(host.0)]
    }

    /// A random time between two numbers of microseconds.
    fn micros(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_micros(self.random.u64(least..=most))
    }
}

impl Drop for Kernel {
    fn drop(&mut self) {
        for process in 0..self.processes.len() {
            self.kill(ProcessId(process));
        }
    }
}
