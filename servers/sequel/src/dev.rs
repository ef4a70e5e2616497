//! `sequeld dev`: a keeper and some servers with SQLite, in this process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use futures::future::select_all;
use quorumkv_files::create_directory;
use quorumkv_keeper::server as keeper;
use quorumkv_secure::certs::{LocalFolders, ensure_local};
use quorumkv_secure::{Security, Settings};
use quorumkv_server::dev::{Workspace, free_port};
use quorumkv_server::logging::{self, LogFormat, log_to_stderr};
use quorumkv_server::signals::StopSignals;

use crate::commands::{CommandError, io};
use crate::config::{COMPARE_EVERY, connect_string};
use crate::server::front::{Readers, TurnLimits};
use crate::server::{Config, DatabaseLocation, Server};

/// Runs a keeper and several SQLite-backed servers in this process, for development. Ctrl-C stops them.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "sequeld dev",
    max_term_width = 110,
    after_help = "Example:\n  sequeld dev                       three servers, whose data is deleted on exit\n  sequeld dev --data-dir shop       the same with persistent data"
)]
pub struct Dev {
    /// Number of servers: 1 to 9
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub servers: u8,
    /// Data directory [default: a temporary one, deleted on exit]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Port of the first server; the others use the following ones. A port in use is replaced by a free one
    #[arg(long, default_value_t = 6_432)]
    pub port: u16,
    /// Require TLS and logins, with certificates that are created in the data directory
    #[arg(long)]
    pub secure: bool,
}

/// The timeout for all servers to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Prints a line without blocking, since the servers run in this process.
fn print_line(line: impl AsRef<str>) {
    logging::print(&format!("{}\n", line.as_ref()));
}

/// The command that connects to a server, as the administrator if there are certificates.
fn psql(port: u16, folders: Option<&LocalFolders>) -> String {
    let Some(folders) = folders else { return format!("psql -h localhost -p {port} dev") };
    let file = |name| {
        let path = folders.admin.join(name).display().to_string();
        path.replace('\\', r"\\").replace('\'', r"\'").replace(' ', r"\ ")
    };
    let address = format!(
        "host=localhost port={port} dbname=dev user=admin sslmode=verify-full sslrootcert={} sslcert={} sslkey={}",
        file("ca.pem"),
        file("cert.pem"),
        file("key.pem")
    );
    format!("psql {}", quoted(&address))
}

/// A text as one word of a shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

impl Dev {
    /// Runs until a signal arrives.
    ///
    /// # Errors
    ///
    /// The keeper or a server did not start, or failed later.
    pub async fn run(self) -> Result<(), CommandError> {
        let mut signals = StopSignals::new().map_err(io("wait for signals"))?;
        log_to_stderr("sequeld", "warn", LogFormat::Human).map_err(CommandError::Other)?;
        let workspace = Workspace::create("sequeld", self.data_dir.as_deref())
            .map_err(io("create the data directory"))?;
        self.serve(workspace.path(), &mut signals).await
    }

    async fn serve(&self, home: &Path, signals: &mut StopSignals) -> Result<(), CommandError> {
        let folders = self.secure.then(|| ensure_local(home.join("certs"))).transpose();
        let folders = folders.map_err(|error| CommandError::Other(error.to_string()))?;
        let settings = folders.as_ref().map(|folders| Settings::from_folder(&folders.node));
        let security = Security::open(settings.unwrap_or_default())?;
        let settings = keeper::Config {
            port: 0,
            security: security.clone(),
            ..keeper::Config::new(home.join("keeper"))
        };
        let keeper =
            keeper::Server::start(settings).await.map_err(|error| CommandError::Other(error.to_string()))?;
        let keeper_port = keeper.address().port();
        let mut servers = Vec::new();
        for number in 1..=self.servers {
            let folder = home.join(format!("server{number}"));
            create_directory(&folder).map_err(io(format!("create {}", folder.display())))?;
            let port =
                free_port(self.port.saturating_add(u16::from(number) - 1)).map_err(io("find a free port"))?;
            let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let config = Config {
                listen,
                database: DatabaseLocation::Sqlite(folder.join("dev.db")),
                zookeeper: connect_string(&format!("127.0.0.1:{keeper_port}"))?,
                name: format!("server{number}"),
                advertised: listen.to_string(),
                security: security.clone(),
                readers: Readers::default(),
                max_connections: 100,
                admin_host: listen.ip(),
                admin_port: None,
                max_cost: None,
                turn_limits: Some(TurnLimits::default()),
                compare_every: COMPARE_EVERY,
            };
            servers.push(Server::start(config).await?);
        }
        let all_serve = async {
            for server in &servers {
                server.serves().await;
            }
        };
        tokio::select! {
            begun = tokio::time::timeout(START_TIMEOUT, all_serve) => {
                begun.map_err(|_| CommandError::Other(format!("the servers did not start within {START_TIMEOUT:?}")))?;
            }
            _ = signals.next() => return Ok(()),
        }
        self.describe(home, &servers, keeper_port, folders.as_ref());
        let failed = select_all(servers.iter_mut().map(|server| Box::pin(server.failed())));
        let ended = tokio::select! {
            _ = signals.next() => Ok(()),
            (reason, ..) = failed => Err(CommandError::Other(reason)),
            reason = keeper.failed() => Err(CommandError::Other(reason)),
        };
        futures::future::join_all(servers.into_iter().map(Server::stop)).await;
        keeper.stop().await.map_err(CommandError::Other)?;
        ended
    }

    fn describe(&self, home: &Path, servers: &[Server], keeper_port: u16, folders: Option<&LocalFolders>) {
        let [first, last] = [0, servers.len() - 1].map(|at| psql(servers[at].address().port(), folders));
        print_line(format!(
            "{} servers, each with a database of its own. Write to any, and read from any:\n",
            servers.len()
        ));
        print_line(format!(
            "  {first} -c \"CREATE TABLE goals (id INTEGER PRIMARY KEY, player TEXT, at TEXT DEFAULT CURRENT_TIMESTAMP)\""
        ));
        print_line(format!("  {first} -c \"INSERT INTO goals (player) VALUES ('Ada')\""));
        print_line(format!("  {last} -c \"SELECT * FROM goals\"\n"));
        // Lines to paste, however sequeld was started.
        let program = std::env::args().next().unwrap_or_default();
        let program = program.split_whitespace().next().unwrap_or("sequeld");
        let secure =
            folders.map(|folders| format!(" --secure {}", quoted(&folders.node.display().to_string())));
        let secure = secure.unwrap_or_default();
        print_line(format!("  {program} status --zookeeper localhost:{keeper_port}{secure}"));
        print_line(format!("  {program} compare --zookeeper localhost:{keeper_port}{secure}\n"));
        match &self.data_dir {
            Some(_) => {
                print_line(format!("The data is kept in {}. Ctrl-C stops the servers.", home.display()));
            }
            None => print_line("Ctrl-C stops the servers and deletes their data."),
        }
    }
}
