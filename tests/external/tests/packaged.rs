//! Starts a server from a Debian package.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::zookeeper::ReservedPort;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A server of a test, with a directory of its own. Dropping it kills it.
pub(crate) struct Server {
    _process: KillOnDrop,
    pub(crate) address: String,
    directory: TempDir,
    _ports: Vec<ReservedPort>,
}

impl Server {
    /// Starts a program of a Debian package, whose output goes to a file, and waits until it answers as
    /// expected. `arguments` gets its directory and two ports, of which the first is for clients.
    pub(crate) async fn start(
        program: &str,
        arguments: impl FnOnce(&Path, &[u16]) -> Vec<String>,
        question: &str,
        answer: &str,
    ) -> Result<Self> {
        let ports = vec![ReservedPort::reserve()?, ReservedPort::reserve()?];
        let directory = tempfile::tempdir()?;
        let numbers: Vec<u16> = ports.iter().map(ReservedPort::port).collect();
        let log = std::fs::File::create(directory.path().join("log"))?;
        let mut command = Command::new(program);
        command.args(arguments(directory.path(), &numbers)).current_dir(&directory);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command
            .spawn()
            .with_context(|| format!("{program} cannot be started; scripts/test installs it"))?;
        let address = format!("127.0.0.1:{}", numbers[0]);
        let server = Self { _process: KillOnDrop(process), address, directory, _ports: ports };
        let answers = async || {
            let text = ask(&server.address, question).await.unwrap_or_default();
            if text.contains(answer) { Ok(()) } else { bail!("{text:?}; it logs:\n{}", server.log()) }
        };
        wait_until(WAIT_TIMEOUT, &format!("{program} answers"), answers).await?;
        Ok(server)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

async fn ask(address: &str, question: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(question.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}
