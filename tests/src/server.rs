//! One process of any of the four servers, for tests of what they have in common.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::Result;
use quorumkv_client::Client;
use tempfile::TempDir;

use crate::cluster::{
    HttpAnswer, WAIT_TIMEOUT, admin, brokerd_binary, client, keeperd_binary, kvd_binary, sequeld_binary,
    wait_until,
};
use crate::keeperd::Keeperd;
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// The names of the servers.
pub const PROGRAMS: [&str; 4] = ["kvd", "keeperd", "brokerd", "sequeld"];

/// A standalone server. Its settings are in a file, so that variables and flags override them. Dropping it
/// kills the process.
#[derive(Debug)]
pub struct Server {
    binary: PathBuf,
    process: Process,
    port: ReservedPort,
    admin_port: ReservedPort,
    _keeper: Option<Keeperd>,
    directory: TempDir,
}

impl Server {
    /// Prepares one of [`PROGRAMS`], and starts a keeper if it needs one. `sequeld` gets a SQLite database.
    ///
    /// # Errors
    /// The program does not compile, or the keeper does not start.
    pub fn prepare(program: &str) -> Result<Self> {
        let binary = match program {
            "kvd" => kvd_binary()?,
            "keeperd" => keeperd_binary()?,
            "brokerd" => brokerd_binary()?,
            _ => sequeld_binary()?,
        };
        let keeper = matches!(program, "kvd" | "sequeld").then(|| Keeperd::start(&[])).transpose()?;
        let zookeeper = keeper.as_ref().map(Keeperd::address).unwrap_or_default();
        let (port, admin_port) = (ReservedPort::reserve()?, ReservedPort::reserve()?);
        let admin = admin_port.port();
        let settings = match program {
            "kvd" => format!(
                "data-dir = 'data'\nadmin-port = {admin}\nzookeeper = '{zookeeper}'\ncluster-size = 1"
            ),
            "keeperd" => format!("data-dir = 'data'\nadmin-port = {admin}"),
            "brokerd" => format!("data-dir = 'data'\npage-port = {admin}"),
            _ => format!("database = 'data/test.db'\nadmin-port = {admin}\nzookeeper = '{zookeeper}'"),
        };
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("settings.toml"), format!("port = {}\n{settings}\n", port.port()))?;
        if program == "sequeld" {
            fs::create_dir(directory.path().join("data"))?;
        }
        let process = Process::new(program, Some(directory.path().join("stderr")));
        Ok(Self { binary, process, port, admin_port, _keeper: keeper, directory })
    }

    /// The data directory, or the directory of the database.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// A new client of a `kvd`.
    pub fn kv_client(&self) -> Client {
        client(std::iter::once(format!("127.0.0.1:{}", self.port.port()).as_str()))
    }

    /// The port for health and metrics.
    #[must_use]
    pub fn admin_port(&self) -> u16 {
        self.admin_port.port()
    }

    /// The program.
    #[must_use]
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Starts the process under this umask. `adjust` may add variables and flags, and redirect the output.
    ///
    /// # Errors
    /// The system's error.
    pub fn spawn(&mut self, umask: u32, adjust: impl FnOnce(&mut Command)) -> Result<()> {
        self.process.reset()?;
        let mut command = self.process.command(Path::new("sh"))?;
        command.arg("-c").arg(format!(r#"umask {umask:03o} && exec "$0" "$@""#)).arg(&self.binary);
        command.arg("--config=settings.toml").current_dir(self.directory.path());
        // Variables of the test's environment, such as KVD_BIN, would be taken for settings.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.stdout(Stdio::piped());
        adjust(&mut command);
        self.process.spawn(&mut command)
    }

    /// Starts the process under the usual umask, and waits until it is ready.
    ///
    /// # Errors
    /// It is not ready in time.
    pub async fn start(&mut self, adjust: impl FnOnce(&mut Command)) -> Result<()> {
        self.spawn(0o022, adjust)?;
        self.wait_ready().await
    }

    /// Waits until `/health/ready` answers 200.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn wait_ready(&self) -> Result<()> {
        let is_ready = async || match self.http("/health/ready", "*/*").await {
            Ok(HttpAnswer { status: 200, .. }) => Ok(()),
            other => Err(format!("{other:?}; its log:\n{}", self.log())),
        };
        Ok(wait_until(WAIT_TIMEOUT, &format!("{} is ready", self.binary.display()), is_ready).await?)
    }

    /// Sends SIGTERM, and waits for the exit.
    ///
    /// # Errors
    /// The process does not exit in time.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.process.stop().await
    }

    /// Waits until the process exits.
    ///
    /// # Errors
    /// It does not in time.
    pub async fn wait_exit(&mut self) -> Result<ExitStatus> {
        self.process.wait_exit().await
    }

    /// The stderr of the latest run.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Gets a page of the port for health and metrics, with this `Accept` header.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn http(&self, path: &str, accept: &str) -> Result<HttpAnswer> {
        admin::get(self.admin_port.port(), path, accept).await
    }

    /// The sum of a metric over its labels.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        Ok(admin::metric(&self.http("/metrics", "*/*").await?.body, name))
    }
}
