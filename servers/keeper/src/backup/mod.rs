//! The commands `keeperd backup` and `keeperd restore`.

mod client;
mod file;
#[cfg(test)]
mod fuzz;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use quorumkv_protocol::membership::Configuration;
use quorumkv_secure::{ClientTls, Secret, Trust};
use quorumkv_server::command_line::print_result;
use quorumkv_server::signals::StopSignals;
use thiserror::Error;

use self::client::{Client, ClientError, Credentials};
use self::file::{FileError, Writer};
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::import;
use crate::storage::{Directory, OpenError, Options, Seed, open_rescued_epoch};

/// The interval between reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Saves all znodes of a running ensemble to a file. The file holds one moment, with every write that was
/// acknowledged before the command began.
#[derive(Parser, Debug)]
#[command(
    name = "keeperd backup",
    max_term_width = 110,
    after_help = "Examples:\n  keeperd backup --server a:2181,b:2181,c:2181 keeper.backup\n  keeperd backup --server a:2181 --secure certs/admin keeper.backup"
)]
pub(crate) struct Backup {
    /// The file to write. An earlier backup of this name is replaced once the new one is complete
    file: PathBuf,
    /// Client addresses of the servers, which are tried in order
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = "127.0.0.1:2181")]
    server: Vec<String>,
    /// Use TLS, with the authority and the client certificate in this folder of `kvctl certs`
    #[arg(long, value_name = "DIR", conflicts_with = "tls_ca")]
    secure: Option<PathBuf>,
    /// Use TLS without a client certificate, and trust this authority
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Log in with SASL as this user
    #[arg(long, value_name = "NAME", requires = "password_file")]
    user: Option<String>,
    /// File with the password of --user
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// File with USER:PASSWORD for the scheme `digest`, such as those of --super-digest; may be repeated
    #[arg(long, value_name = "FILE")]
    digest_file: Vec<PathBuf>,
}

/// Fills an empty data directory from a backup. Stop all old servers, start one server on that directory, and
/// start the others on empty ones.
#[derive(Parser, Debug)]
#[command(
    name = "keeperd restore",
    max_term_width = 110,
    after_help = "Example:\n  keeperd restore --data-dir /var/lib/keeperd keeper.backup\n  keeperd --data-dir /var/lib/keeperd"
)]
pub(crate) struct Restore {
    /// The file that `keeperd backup` has written
    file: PathBuf,
    /// The data directory, which must be empty or absent
    #[arg(long, env = "KEEPERD_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
}

/// Why no backup was written.
#[derive(Debug, Error)]
pub(crate) enum BackupError {
    #[error(transparent)]
    Credentials(#[from] quorumkv_secure::FileError),
    #[error("cannot write {0}: {1}")]
    File(PathBuf, FileError),
    #[error("no backup from {0}: {1}")]
    Server(String, ClientError),
    #[error("cannot handle signals: {0}")]
    Signals(io::Error),
    #[error("interrupted; nothing was written")]
    Interrupted,
}

/// Why a backup was not restored.
#[derive(Debug, Error)]
pub(crate) enum RestoreError {
    #[error("cannot restore {0}: {1}")]
    File(PathBuf, FileError),
    #[error("{0} already holds data: move it away first")]
    Occupied(PathBuf),
    #[error(transparent)]
    Storage(#[from] OpenError),
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), BackupError> {
        let mut signals = StopSignals::new().map_err(BackupError::Signals)?;
        let tree = tokio::select! {
            saved = self.save() => saved?,
            _ = signals.next() => return Err(BackupError::Interrupted),
        };
        print_result("keeperd backup", &summary("saved", &tree, &self.file));
        Ok(())
    }

    async fn save(&self) -> Result<Tree, BackupError> {
        let credentials = self.credentials()?;
        let (last, others) = self.server.split_last().expect("--server has a default");
        for server in others {
            match self.save_from(server, &credentials).await {
                Err(error @ BackupError::Server(..)) => report(&format!("{error}; trying the next server")),
                saved => return saved,
            }
        }
        self.save_from(last, &credentials).await
    }

    async fn save_from(&self, server: &str, credentials: &Credentials) -> Result<Tree, BackupError> {
        let in_file = |error| BackupError::File(self.file.clone(), error);
        let at_server = |error| BackupError::Server(server.to_owned(), error);
        let mut writer = Writer::create(&self.file).map_err(in_file)?;
        let mut client = Client::connect(server, credentials).await.map_err(at_server)?;
        let (mut received, mut reported) = (0, Instant::now());
        loop {
            let part = client.part(received).await.map_err(at_server)?;
            if part.is_empty() {
                break;
            }
            writer.append(&part).map_err(in_file)?;
            received += part.len();
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                report(&format!("received {} MiB from {server}", received >> 20));
            }
        }
        client.close().await;
        report(&format!("received {received} bytes from {server}; verifying"));
        writer.finish().map_err(in_file)
    }

    fn credentials(&self) -> Result<Credentials, quorumkv_secure::FileError> {
        let tls = match (&self.secure, &self.tls_ca) {
            (Some(folder), _) => Some(ClientTls::from_folder(folder)?),
            (None, Some(ca)) => Some(ClientTls::new(Trust::Authority(ca.clone()), None)?),
            (None, None) => None,
        };
        let login = self.user.clone().zip(self.password_file.as_deref().map(Secret::read).transpose()?);
        let digests = self.digest_file.iter().map(|path| Secret::read(path)).collect::<Result<_, _>>()?;
        Ok(Credentials { tls, login, digests })
    }
}

impl Restore {
    pub(crate) fn run(self) -> Result<(), RestoreError> {
        let Self { file, data_dir } = self;
        let data_dir = import::own_directory(&data_dir, &data_dir).unwrap_or(data_dir);
        if Directory::has_begun(&data_dir)? {
            return Err(RestoreError::Occupied(data_dir));
        }
        let mut tree = file::read(&file).map_err(|error| RestoreError::File(file, error))?;
        report(&format!("verified {} znodes; writing them", tree.len()));
        // A client that resumed its session would rely on locks and watches from after the backup. The sessions
        // expire instead, which leaves the holders of locks their timeout to notice.
        tree.replace_passwords(rand::random);
        let summary = summary("restored", &tree, &data_dir);
        let zxid = tree.last_zxid().cast_unsigned();
        let mut state = State { tree, ..State::first(Configuration::UNKNOWN) };
        open_rescued_epoch(&mut state, jiff::Timestamp::now().as_millisecond());
        Directory::seed(&data_dir, &Options::default(), state.tree, (zxid >> 32, zxid), Seed::Restore)?;
        print_result("keeperd restore", &summary);
        Ok(())
    }
}

/// Shows progress. A closed stderr is no reason to give up.
fn report(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

fn summary(verb: &str, tree: &Tree, target: &Path) -> String {
    format!("{verb} {} znodes as of zxid {:#x} to {}\n", tree.len(), tree.last_zxid(), target.display())
}
