//! `sequeld copy`: a copy of another server's database.

use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use bytes::BytesMut;
use clap::Parser;
use quorumkv_secure::{Mode, Secret, Security};
use quorumkv_zookeeper::Session;
use tokio::process::Command;

use super::partial_file::{PartialFile, expect_absent};
use super::{CommandError, SecurityFlags, close, io, print_line, session};
use crate::config::{connect_string, database_location};
use crate::server::DatabaseLocation;
use crate::server::servers::{ServerInfo, list};
use crate::storage::postgres::{Address, ConnectError, Exclusion, column, connect, variable};
use crate::wire::{Frame, error_field, frame, put_text};

/// A path that cannot exist. libpq before version 16 has no other way to ignore its default certificate.
const NO_FILE: &str = "/dev/null/none";

/// Copies the database of another server of the log, which keeps serving. Use it for a new server, or for one
/// that was offline until requests that it needs were trimmed.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "sequeld copy",
    max_term_width = 110,
    after_help = "Examples:\n  sequeld copy --from db1:6432 --database /var/lib/shop.db --zookeeper zoo1:2181 --name db3\n  \
        sequeld copy --from db1:6432 --database postgres://localhost/shop --zookeeper zoo1:2181 --name db3\n\n\
        For PostgreSQL, this requires pg_dump and pg_restore. The database must exist and be empty."
)]
pub struct Copy {
    /// The server to copy from: HOST:PORT, or postgres://USER@HOST:PORT/NAME if it requires a login
    #[arg(long, value_name = "HOST:PORT")]
    pub from: String,
    /// File with the password of the user in --from
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The target database, as for the server
    #[arg(long, env = "SEQUELD_DATABASE", value_name = "URL|FILE", hide_env_values = true)]
    pub database: String,
    /// ZooKeeper or keeperd, as for the server: later requests are retained until the copy joins the log
    #[arg(long, env = "SEQUELD_ZOOKEEPER", value_name = "HOST:PORT")]
    pub zookeeper: String,
    /// The name of the server that will use the copy
    #[arg(long, env = "SEQUELD_NAME")]
    pub name: String,
    /// The security flags of a server of the log.
    #[command(flatten)]
    pub security: SecurityFlags,
}

impl Copy {
    /// Makes the copy.
    ///
    /// # Errors
    ///
    /// A step of the copy failed.
    pub async fn run(self) -> Result<ExitCode, CommandError> {
        let target = database_location(&self.database)?;
        let security = &self.security.open()?;
        let source = self.source(security)?;
        // First, so that a mistake in --from does not leave the log retaining requests.
        connect(&source, &[]).await.map_err(|error| {
            CommandError::Other(format!(
                "{error}\nThe server of --from must be serving (`sequeld status`), and a login needs \
                 postgres://USER@HOST:PORT/NAME with --secret-file"
            ))
        })?;
        let about = self.retain_requests(&target, security).await?;
        let copied = match &target {
            DatabaseLocation::Sqlite(path) => copy_file(&source, path).await.map(|()| None),
            DatabaseLocation::Postgres(target) => dump(&source, target).await.map(Some),
        };
        // A server that waits for the lock must not find the verdict about its old database.
        let _exclusion = copied.map_err(|error| {
            CommandError::Other(format!(
                "{error}\nRequests are retained for {}: if you give up, run `sequeld forget`",
                self.name
            ))
        })?;
        if about.outvoted || about.difference.is_some() {
            let connect = connect_string(&self.zookeeper)?;
            let session = session(&connect, security).await?;
            let published = self
                .publish(&session, connect.root(), &ServerInfo { outvoted: false, difference: None, ..about })
                .await;
            close(session).await;
            published?;
        }
        print_line("The copy is complete. Start the server: it catches up, and then accepts clients.");
        Ok(ExitCode::SUCCESS)
    }

    /// The address of `--from`.
    fn source(&self, security: &Security) -> Result<Address, CommandError> {
        let text =
            if self.from.contains("://") { self.from.clone() } else { format!("postgres://{}", self.from) };
        let authority = security.settings().ca.as_ref().filter(|_| security.tls() == Mode::Require);
        let default =
            |name: &str| source_default(name, authority.map(PathBuf::as_path)).or_else(|| variable(name));
        let address = Address::read(&text, default)
            .map_err(|reason| CommandError::Other(format!("--from: {reason}")))?;
        Ok(match &self.secret_file {
            Some(path) => address.with_password(&Secret::read(path)?),
            None => address,
        })
    }

    async fn publish(&self, session: &Session, root: &str, about: &ServerInfo) -> Result<(), CommandError> {
        let text = serde_json::to_vec(about).unwrap_or_default();
        Ok(session.write(&format!("{root}/servers/{}", self.name), &text).await?)
    }

    /// Registers the target as an offline server, so that the log retains all later requests.
    async fn retain_requests(
        &self,
        target: &DatabaseLocation,
        security: &Security,
    ) -> Result<ServerInfo, CommandError> {
        let connect = connect_string(&self.zookeeper)?;
        let session = session(&connect, security).await?;
        let root = connect.root();
        let kept = async {
            let servers = list(&session, root).await?;
            if servers.get(&self.name).is_some_and(|(_, runs)| *runs) {
                return Err(CommandError::Other(format!("server {} is running: stop it first", self.name)));
            }
            expect_empty(target).await?;
            let positions = servers.values().filter(|(_, runs)| *runs).map(|(about, _)| about.durable);
            let Some(durable) = positions.min() else {
                return Err(CommandError::Other(format!("no server of the log at {connect} is running")));
            };
            // A diverged database stays marked as such until the copy is complete.
            let known = servers.get(&self.name).map(|(about, _)| about.clone()).unwrap_or_default();
            let about = ServerInfo { position: durable, durable, serving: false, diverged: None, ..known };
            self.publish(&session, root, &about).await.map(|()| about)
        };
        let kept = kept.await;
        close(session).await;
        kept
    }
}

/// What replaces a variable of libpq for `--from`, here and in `pg_dump`, because it describes the target. The
/// target's client certificate is never sent. If TLS is required, the server has to be a node of `authority`.
fn source_default(name: &str, authority: Option<&Path>) -> Option<String> {
    let value = match (name, authority) {
        ("PGSSLCERT" | "PGSSLKEY", _) => NO_FILE,
        ("PGSSLCERTMODE", _) => "allow",
        ("PGSSLMODE", Some(_)) => "verify-full",
        ("PGCHANNELBINDING", Some(_)) => "prefer",
        ("PGSSLNEGOTIATION", Some(_)) => "postgres",
        ("PGSSLROOTCERT", Some(authority)) => return Some(authority.display().to_string()),
        _ => return None,
    };
    Some(value.to_owned())
}

async fn query_column(address: &Address, sql: &str) -> Result<Vec<String>, CommandError> {
    column(address, sql).await.map_err(|error| CommandError::Other(error.to_string()))
}

async fn expect_empty(target: &DatabaseLocation) -> Result<(), CommandError> {
    match target {
        DatabaseLocation::Sqlite(path) => expect_absent(path)?,
        DatabaseLocation::Postgres(address) => {
            if !query_column(address, "SELECT 1 FROM pg_namespace WHERE nspname = 'sequel'").await?.is_empty()
            {
                return Err(CommandError::Other(format!(
                    "the database {} is not empty: stop its server, rename or drop it, and create it again",
                    address.database
                )));
            }
        }
    }
    Ok(())
}

/// Arguments that make `pg_dump` exclude the extensions which a superuser has installed in the target: an
/// ordinary role may not even comment on them.
async fn extensions(source: &Address, target: &Address) -> Result<Vec<String>, CommandError> {
    let all = "SELECT quote_ident(extname) FROM pg_extension";
    let foreign = query_column(
        target,
        &format!("{all} WHERE extname <> 'plpgsql' AND NOT pg_has_role(extowner, 'USAGE')"),
    )
    .await?;
    if foreign.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = query_column(source, all).await?.into_iter().filter(|name| !foreign.contains(name));
    Ok(wanted.map(|name| format!("--extension={name}")).collect())
}

/// Downloads a SQLite database.
async fn copy_file(source: &Address, path: &Path) -> Result<(), CommandError> {
    let mut stream = connect(source, &[]).await?.stream;
    let mut file = PartialFile::create(path)?;
    let mut buffer = BytesMut::new();
    frame(&mut buffer, b'Q', |out| put_text(out, "COPY sequel.backup TO STDOUT"));
    stream.write.send(&mut buffer).await.map_err(io("request the copy"))?;
    let mut copied: u64 = 0;
    loop {
        match Frame::take(&mut buffer).map_err(ConnectError::Wire)? {
            Some(frame) if frame.tag() == b'd' => {
                file.write(frame.body()).await?;
                copied += frame.body().len() as u64;
            }
            Some(frame) if frame.tag() == b'E' => {
                let reason = error_field(frame.body(), b'M').unwrap_or_default();
                return Err(CommandError::Other(format!("the server refuses the copy: {reason}")));
            }
            Some(frame) if frame.tag() == b'Z' => break,
            None if stream.read.receive(&mut buffer).await.map_err(io("receive the copy"))? == 0 => {
                return Err(CommandError::Other("the server has closed the connection".to_owned()));
            }
            Some(_) | None => {}
        }
    }
    file.install().await?;
    print_line(format!("copied {copied} bytes"));
    Ok(())
}

/// Copies the settings of `ALTER DATABASE`, which are the defaults of client sessions.
async fn copy_settings(source: &Address, target: &Address) -> Result<(), CommandError> {
    let database = format!("\"{}\"", target.database.replace('"', "\"\""));
    for statement in query_column(source, include_str!("copy_settings.sql")).await? {
        if let Err(error) = query_column(target, &statement.replacen("$database", &database, 1)).await {
            print_line(format!("warning: a superuser has to copy a setting of ALTER DATABASE: {error}"));
        }
    }
    Ok(())
}

/// Copies a database with `pg_dump` and `pg_restore`. Returns the lock that keeps servers out of the copy.
async fn dump(source: &Address, target: &Address) -> Result<Exclusion, CommandError> {
    // A server could otherwise start after `pg_restore`, before the keys and settings are copied.
    let exclusion = Exclusion::for_copy(target).await;
    let exclusion = exclusion.map_err(|error| CommandError::Other(error.to_string()))?;
    // Ownership determines who may alter a table, and the privileges of a function. If the source's role owns
    // everything, the target's role replaces it.
    let has_other_owners = !query_column(source, include_str!("copy_owners.sql")).await?.is_empty();
    // Keys that are created between this and the dump are the newest ones.
    let key_order = query_column(source, include_str!("copy_key_order.sql")).await?.concat();
    print_line("Copying the database with pg_dump and pg_restore …");
    // PGHOSTADDR would take precedence over the host in the arguments.
    let mut dump = Command::new("pg_dump")
        .args(["--format=custom", "--no-owner", "--compress=0", "--no-password"])
        .args(extensions(source, target).await?)
        .args(source.arguments())
        .env_remove("PGHOSTADDR")
        .envs(source.environment())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(io("run pg_dump (Debian's package postgresql-client has it)"))?;
    let output = dump.stdout.take().map(tokio::process::ChildStdout::into_owned_fd).transpose();
    let output = output.map_err(io("read the output of pg_dump"))?.map_or_else(Stdio::null, Stdio::from);
    let restored = Command::new("pg_restore")
        .args(["--exit-on-error", "--single-transaction"])
        .args((!has_other_owners).then_some("--no-owner"))
        .args(target.arguments())
        .env_remove("PGHOSTADDR")
        .envs(target.environment())
        .stdin(output)
        .status()
        .await
        .map_err(io("run pg_restore"))?;
    let dumped = dump.wait().await.map_err(io("wait for pg_dump"))?;
    if dumped.success() && restored.success() {
        let block = include_str!("copy_keys.sql").replacen("$order", &key_order, 1);
        query_column(target, &format!("DO E'{}'", block.replace('\\', r"\\").replace('\'', "''"))).await?;
        return copy_settings(source, target).await.map(|()| exclusion);
    }
    Err(CommandError::Other(
        "the database was not copied; see the errors of pg_dump and pg_restore above".to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_gets_the_password_of_the_environment_but_not_its_certificate() {
        let target =
            |name: &str| ["PGPASSWORD", "PGSSLCERT", "PGSSLKEY"].contains(&name).then(|| "target".to_owned());
        for authority in [None, Some(Path::new("ca.pem"))] {
            let value = |text: &str, wanted: &str| {
                let address =
                    Address::read(text, |name| source_default(name, authority).or_else(|| target(name)));
                address.expect(text).environment().find(|(name, _)| *name == wanted).expect(wanted).1
            };
            assert_eq!(value("postgres://db1", "PGPASSWORD"), "target");
            assert_eq!(value("postgres://db1", "PGSSLCERT"), NO_FILE);
            assert_eq!(value("postgres://db1", "PGSSLKEY"), NO_FILE);
            assert_eq!(value("postgres://db1/shop?sslcert=own", "PGSSLCERT"), "own");
        }
    }
}
