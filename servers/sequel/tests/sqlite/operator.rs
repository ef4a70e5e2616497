//! Operator actions for tests: commands, statements, and ZooKeeper access. All functions block.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorumkv_sequel::config::connect_string;
use quorumkv_sequel::core::request::{Batch, Request, Work};
use quorumkv_sequel::sql::Statement;
use quorumkv_tests::cluster::sequeld_binary;
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::sequeld::{Servers, WAIT_TIMEOUT};
use quorumkv_zookeeper::{Config, LatencyEstimator, Session, establish};
use tempfile::NamedTempFile;
use tokio::runtime::Runtime;
use tokio_postgres::error::DbError;
use tokio_postgres::{Client, NoTls};

/// A server that should have been refused never exits.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs one of the program's commands.
pub(crate) fn sequeld(arguments: &[&str]) -> Result<Output> {
    let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
    let mut command = Command::new(sequeld_binary()?);
    command.args(arguments).stdin(Stdio::null()).stdout(stdout.reopen()?).stderr(stderr.reopen()?);
    let mut child = KillOnDrop(command.spawn()?);
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    loop {
        if let Some(status) = child.0.try_wait()? {
            return Ok(Output { status, stdout: fs::read(&stdout)?, stderr: fs::read(&stderr)? });
        }
        ensure!(Instant::now() < deadline, "{command:?} does not exit:\n{}", fs::read_to_string(&stderr)?);
        thread::sleep(Duration::from_millis(5));
    }
}

pub(crate) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The output of `sequeld status`.
pub(crate) fn status(servers: &Servers) -> Result<String> {
    Ok(text(&sequeld(&["status", "--zookeeper", &servers.zookeeper])?))
}

/// Changes the database of one server, bypassing the log.
pub(crate) fn directly(servers: &Servers, at: usize, sql: &str) -> Result<()> {
    match &servers.servers[at].postgres {
        Some(postgres) => drop(postgres.run("psql", &["-d", &servers.database(at), "-c", sql])?),
        None => rusqlite::Connection::open(servers.database(at))?.execute_batch(sql)?,
    }
    Ok(())
}

/// Waits until a condition holds.
pub(crate) fn until(what: &str, mut is: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !is()? {
        ensure!(Instant::now() < deadline, "not within {WAIT_TIMEOUT:?}: {what}");
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

pub(crate) struct Log {
    pub(crate) runtime: Runtime,
    pub(crate) session: Session,
}

impl Log {
    pub(crate) fn open(servers: &Servers) -> Result<Self> {
        let runtime = Runtime::new()?;
        let connect = connect_string(&servers.zookeeper)?;
        let config = Config {
            connect,
            session_timeout: WAIT_TIMEOUT,
            operation_timeout: WAIT_TIMEOUT,
            access: quorumkv_zookeeper::Access::default(),
        };
        let session = runtime.block_on(establish(&config, &Arc::new(LatencyEstimator::default()), None));
        let session = session.map_err(|_| anyhow::anyhow!("a new session cannot have expired"))?;
        Ok(Self { runtime, session })
    }

    pub(crate) fn client(&self, servers: &Servers, at: usize) -> Result<Client> {
        let _inside = self.runtime.enter();
        let (client, connection) = self.runtime.block_on(tokio_postgres::connect(&servers.url(at), NoTls))?;
        self.runtime.spawn(connection);
        Ok(client)
    }

    pub(crate) fn execute(&self, servers: &Servers, at: usize, sql: &str) -> Result<()> {
        let client = self.client(servers, at)?;
        Ok(self.runtime.block_on(client.batch_execute(sql))?)
    }

    /// Appends a batch with these requests, as a server of 0.3.0 does.
    pub(crate) fn order_as_0_3_0(&self, requests: &[&[&str]]) -> Result<()> {
        let request = |texts: &&[&str]| {
            let statements =
                texts.iter().map(|sql| Statement { sql: (*sql).to_owned(), ..Statement::default() });
            Arc::new(Request { work: Work::Statements(statements.collect()), ..Request::default() })
        };
        let (sender, requests) = (RandomState::new().hash_one(()), requests.iter().map(request).collect());
        let batch = Batch { sender, number: 1, time: 0, seed: 0, requests };
        self.runtime.block_on(self.session.append("/sequel/requests/r-", batch.encode()))?;
        Ok(())
    }

    /// The error with which a server answers a statement.
    pub(crate) fn error(&self, servers: &Servers, at: usize, sql: &str) -> Result<DbError> {
        let error = self.execute(servers, at, sql).err().with_context(|| format!("{sql} was executed"))?;
        let error: tokio_postgres::Error = error.downcast()?;
        error.as_db_error().cloned().with_context(|| format!("{error:?} is no answer"))
    }

    /// The rows of the common test table on one server, after it has caught up.
    pub(crate) fn rows(&self, servers: &Servers, at: usize) -> Result<i64> {
        let client = self.client(servers, at)?;
        self.runtime.block_on(async {
            client.batch_execute("SET sequel.reads = 'sync'").await?;
            Ok(client.query_one("SELECT count(*) FROM t", &[]).await?.get(0))
        })
    }
}
