//! A separate clock for each node, which can jump and drift while the node runs.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// The variable that tells a process where its clock is.
const VARIABLE: &str = "QUORUMKV_CHAOS_CLOCK";

/// The source of the library that is preloaded into processes.
const SOURCE: &str = include_str!("clock.c");

/// The compiled library that gives a process its clock.
#[derive(Clone, Debug)]
pub struct Shim(PathBuf);

impl Shim {
    /// Compiles it into a directory.
    pub fn build(directory: &Path) -> Result<Self> {
        let (source, library) = (directory.join("clock.c"), directory.join("clock.so"));
        File::create(&source)?.write_all(SOURCE.as_bytes())?;
        let mut compiler = Command::new("cc");
        compiler.args(["-O2", "-shared", "-fPIC", "-Wall", "-Werror", "-o"]).arg(&library).arg(&source);
        let output = compiler.arg("-ldl").output().context("run `cc`: is a C compiler installed?")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "cc cannot compile clock.c ({}): {errors}", output.status);
        Ok(Self(library))
    }
}

/// The parameters of a clock, in the shim's layout; times in nanoseconds.
#[derive(Clone, Copy, Default, Debug)]
struct Setting {
    turn: i64,
    offset: i64,
    real: i64,
    shown: i64,
    ppm: i64,
}

/// One node's clock.
#[derive(Debug)]
pub struct Clock {
    shim: Shim,
    path: PathBuf,
    file: File,
    setting: Mutex<Setting>,
}

impl Clock {
    /// A clock that follows the system clock, stored in a file.
    pub fn new(shim: &Shim, path: &Path) -> Result<Self> {
        let file = File::create(path).with_context(|| format!("make {}", path.display()))?;
        let clock = Self { shim: shim.clone(), path: path.to_owned(), file, setting: Mutex::default() };
        clock.change(|_, _| ())?;
        Ok(clock)
    }

    /// Gives this clock to a process that is about to be started.
    pub fn give_to(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.shim.0).env(VARIABLE, &self.path);
    }

    /// Makes the wall clock jump forward or back.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn jump(&self, seconds: i64) -> Result<()> {
        self.change(|setting, _| setting.offset += seconds * 1_000_000_000)
    }

    /// Sets the drift, in parts per million.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn drift(&self, ppm: i64) -> Result<()> {
        self.change(|setting, now| {
            let shown = if setting.real == 0 { now } else { setting.shows(now) };
            (setting.real, setting.shown, setting.ppm) = (now, shown, ppm);
        })
    }

    fn change(&self, change: impl FnOnce(&mut Setting, i64)) -> Result<()> {
        let now = clock_gettime(ClockId::Monotonic);
        let now = Duration::new(u64::try_from(now.tv_sec)?, u32::try_from(now.tv_nsec)?);
        let mut setting = self.setting.lock();
        change(&mut setting, i64::try_from(now.as_nanos())?);
        setting.turn += 2;
        // A seqlock: a concurrent reader sees an odd number, and retries.
        self.file.write_all_at(&(setting.turn - 1).to_ne_bytes(), 0)?;
        let Setting { offset, real, shown, ppm, turn } = *setting;
        self.file.write_all_at(&[offset, real, shown, ppm].map(i64::to_ne_bytes).concat(), 8)?;
        self.file.write_all_at(&turn.to_ne_bytes(), 0)?;
        Ok(())
    }
}

impl Setting {
    fn shows(&self, now: i64) -> i64 {
        let passed = i128::from(now - self.real);
        let gained = passed * i128::from(self.ppm) / 1_000_000;
        self.shown + i64::try_from(passed + gained).expect("no run is that long")
    }
}
