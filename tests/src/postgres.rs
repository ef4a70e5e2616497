//! A PostgreSQL child process, with its port, data and log.
//!
//! All functions block. PostgreSQL refuses to run as root, so under root it runs as its package's user.

use std::env;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use tempfile::TempDir;

use crate::command::run;
use crate::process::reserve::{Lock, ReservedPort};

/// How long a server may take to start, also after a crash.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

const INITDB_OPTIONS: [&str; 5] =
    ["--auth=trust", "--username=postgres", "--no-sync", "--encoding=UTF8", "--locale=C"];

/// A server with a data directory of its own. Dropping it kills it and deletes the directory.
#[derive(Debug)]
pub struct Postgres {
    binaries: PathBuf,
    directory: TempDir,
    port: ReservedPort,
    settings: Vec<String>,
    process: Option<Child>,
}

impl Postgres {
    /// Starts one with these settings, such as `fsync=off`, and waits until it serves. Everybody on this
    /// machine may log in as `postgres`.
    pub fn start(settings: &[&str]) -> Result<Self> {
        Self::start_from(binaries()?, settings)
    }

    /// The same with the programs of this directory.
    pub fn start_from(binaries: PathBuf, settings: &[&str]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut server = Self {
            binaries,
            directory,
            port: ReservedPort::reserve()?,
            settings: settings.iter().map(ToString::to_string).collect(),
            process: None,
        };
        if geteuid().is_root() {
            run(Command::new("chown").arg("postgres").arg(server.directory.path()))?;
        }
        server.create_data()?;
        server.restart()?;
        Ok(server)
    }

    /// Creates the data directory from an archive of one `initdb` result, which is kept beside the test program.
    ///
    /// The copies have one system identifier. sequeld can take two of them for one PostgreSQL only if the
    /// servers of a log have databases of different names.
    fn create_data(&self) -> Result<()> {
        let built = fs::metadata(self.binaries.join("postgres"))
            .with_context(|| format!("there is no PostgreSQL in {}", self.binaries.display()))?;
        let mut hasher = DefaultHasher::new();
        (&self.binaries, built.mtime(), INITDB_OPTIONS, env::var_os("TZ"), geteuid().as_raw())
            .hash(&mut hasher);
        let name = format!("initdb-{:016x}.tar", hasher.finish());
        let archive = env::current_exe()?.with_file_name(&name);
        let tar = |mode: &str, file: &Path| {
            run(Command::new("tar").arg(mode).arg(file).arg("-C").arg(self.directory.path()).arg("data"))
        };
        let lock = Lock::acquire(&name)?;
        if archive.exists() {
            drop(lock);
            return tar("-xf", &archive).map(drop);
        }
        run(command(&self.binaries.join("initdb")).args(INITDB_OPTIONS).arg("-D").arg(self.data()))?;
        let partial = archive.with_extension("partial");
        tar("-cf", &partial)?;
        Ok(fs::rename(partial, archive)?)
    }

    fn data(&self) -> String {
        self.directory.path().join("data").display().to_string()
    }

    /// The address of one of its databases.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port.port())
    }

    /// Its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.port()
    }

    /// Makes a database.
    pub fn create_database(&self, name: &str) -> Result<()> {
        self.run(
            "createdb",
            &["-h", "127.0.0.1", "-p", &self.port.port().to_string(), "-U", "postgres", name],
        )
        .map(drop)
    }

    /// Writes a private file into the data directory, such as `pg_hba.conf` or `server.key`. It takes effect
    /// at the next start.
    pub fn install(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = Path::new(&self.data()).join(name);
        fs::write(&path, content)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        let owner = fs::metadata(self.data())?;
        Ok(chown(&path, Some(owner.uid()), Some(owner.gid()))?)
    }

    /// Runs one of PostgreSQL's programs, and returns what it prints.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        run(command(&self.binaries.join(program)).args(arguments))
    }

    /// Starts the server on its existing data and waits until it serves.
    pub fn restart(&mut self) -> Result<()> {
        let log_path = self.directory.path().join("log");
        let log = fs::File::options().create(true).append(true).open(&log_path)?;
        let errors = log.try_clone()?;
        // A killed server leaves this file behind, and its pid may have been reused.
        let _ = fs::remove_file(Path::new(&self.data()).join("postmaster.pid"));
        let mut command = command(&self.binaries.join("postgres"));
        command.args(["-D", &self.data(), "-k", &self.directory.path().display().to_string()]);
        command.args(["-p", &self.port.port().to_string(), "-c", "listen_addresses=127.0.0.1"]);
        for setting in &self.settings {
            command.args(["-c", setting]);
        }
        command.stdin(Stdio::null()).stdout(log).stderr(errors).process_group(0);
        self.process = Some(command.spawn().context("cannot start PostgreSQL")?);
        let deadline = Instant::now() + START_TIMEOUT;
        let port = self.port.port().to_string();
        while self.run("pg_isready", &["-q", "-h", "127.0.0.1", "-p", &port]).is_err() {
            // It exits immediately while a killed process still holds its shared memory.
            if self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(Some(_)))) {
                self.process = Some(command.spawn().context("cannot start PostgreSQL")?);
            }
            if Instant::now() > deadline {
                let log = fs::read_to_string(&log_path).unwrap_or_default();
                bail!("PostgreSQL does not serve:\n{log}");
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Kills all its processes at once: a power failure, except that the page cache survives.
    pub fn kill(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        let id = i32::try_from(process.id()).ok().and_then(Pid::from_raw);
        // Each child has its own process group. Stopping the postmaster keeps it from forking more.
        let _ = id.map(|id| kill_process_group(id, Signal::STOP));
        for child in children(process.id()) {
            let _ = rustix::process::kill_process(child, Signal::KILL);
        }
        // Some or all of its processes may be gone.
        let _ = id.map(|id| kill_process_group(id, Signal::KILL));
        let _ = process.wait();
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.kill();
    }
}

fn children(parent: u32) -> impl Iterator<Item = Pid> {
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status.contains(&format!("\nPPid:\t{parent}\n")).then_some(id)
    })
}

/// The directory of PostgreSQL 18's programs, which `scripts/test` installs.
pub fn binaries_18() -> Result<PathBuf> {
    let missing =
        "there is no PostgreSQL 18: run scripts/test, or name its programs' directory in KV_TEST_POSTGRES_18";
    env::var_os("KV_TEST_POSTGRES_18").map(PathBuf::from).context(missing)
}

/// The directory of PostgreSQL's programs: `KV_TEST_POSTGRES`, Debian's, or one of the search path.
pub fn binaries() -> Result<PathBuf> {
    if let Some(named) = env::var_os("KV_TEST_POSTGRES") {
        return Ok(named.into());
    }
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
    found.extend(env::var_os("PATH").iter().flat_map(env::split_paths));
    let found = found.into_iter().find(|path| path.join("initdb").exists());
    found.context("there is no PostgreSQL: install Debian's package postgresql-15")
}

fn command(program: &Path) -> Command {
    if !geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups"]).arg(program);
    command
}
