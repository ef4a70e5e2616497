//! TLS, logins and rights, with real certificates and real clients.

mod database;
mod drivers;
mod logins;
mod readers;
mod switch;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorumkv_sequel::config::connect_string;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::command::KillOnDrop;
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::secrets::ensure_no_secrets;
use quorumkv_tests::sequeld::{Kind, Servers, WAIT_TIMEOUT};
use quorumkv_tests::zookeeper::ReservedPort;
use quorumkv_zookeeper::{Access, Config, establish};
use tempfile::TempDir;

use super::operator::text;

/// The password of all users, here and in PostgreSQL. It has no character that a URL would have to escape.
const PASSWORD: &str = "correct-horse-4711";

/// One server with `--secure`. `ann` may write, and `rita` may only read.
struct Closed {
    servers: Servers,
    /// It admits strangers, as a shared ZooKeeper does.
    keeper: Keeperd,
    certs: Certs,
    /// The files that contain secrets.
    private: TempDir,
    /// The audit log, and copies of the database.
    public: TempDir,
    admin_port: ReservedPort,
}

impl Closed {
    /// Starts it without readers, which need a role in PostgreSQL.
    fn start(kind: Kind) -> Result<Self> {
        let (certs, admin_port) = (Certs::new()?, ReservedPort::reserve()?);
        let (private, public) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let keeper = Keeperd::start(&[&certs.flag(), "--tls=allow", "--login=allow"])?;
        let file = |name| private.path().join(name);
        write_users(&file("users"), &["ann", "bob", "carl", "rita", "web"])?;
        fs::write(file("password"), format!("{PASSWORD}\n"))?;
        fs::write(file("settings.toml"), if kind == Kind::Sqlite { "readers = ['rita']" } else { "" })?;
        let arguments = [
            certs.flag(),
            format!("--users={}", file("users").display()),
            format!("--config={}", file("settings.toml").display()),
            format!("--audit-log={}", public.path().join("audit").display()),
            format!("--admin-port={}", admin_port.port()),
            "--log=info,quorumkv_sequel=trace,quorumkv_secure=trace".to_owned(),
        ];
        let servers =
            Servers::start_at(1, kind, &arguments.each_ref().map(String::as_str), keeper.address())?;
        Ok(Self { servers, keeper, certs, private, public, admin_port })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.private.path().join(name)
    }

    /// The connection string of a user, without any proof.
    fn address(&self, user: &str) -> String {
        let (port, ca) = (self.servers.port(0), self.certs.ca());
        format!(
            "host=localhost port={port} dbname=shop user={user} sslmode=verify-full sslrootcert={}",
            ca.display()
        )
    }

    /// The same with the password.
    fn login(&self, user: &str) -> String {
        format!("{} password={PASSWORD}", self.address(user))
    }

    fn audit_log(&self) -> Result<String> {
        Ok(fs::read_to_string(self.public.path().join("audit"))?)
    }

    /// Copies the database as `ann`.
    fn copy_to(&self, database: &str) -> Result<()> {
        let mut copy = Command::new(quorumkv_tests::cluster::sequeld_binary()?);
        copy.args(["copy", "--name=copy", &self.certs.flag(), "--zookeeper", &self.keeper.address()]);
        copy.arg(format!("--from=postgres://ann@localhost:{}/shop", self.servers.port(0)));
        copy.arg("--secret-file").arg(self.file("password")).env("SEQUELD_DATABASE", database);
        let printed = quorumkv_tests::command::run(&mut copy)?;
        ensure!(!printed.contains(PASSWORD), "{printed}");
        Ok(())
    }

    /// Stops the server, and searches everything that was written for secrets.
    fn end(mut self) -> Result<()> {
        self.servers.stop(0)?;
        let known = self.certs.secrets()?;
        let secrets: Vec<&str> = known.iter().map(String::as_str).chain([PASSWORD]).collect();
        fs::write(self.public.path().join("keeper.log"), self.keeper.log())?;
        ensure_no_secrets(self.servers.directory(), &secrets)?;
        ensure_no_secrets(self.public.path(), &secrets)
    }
}

fn write_users(path: &Path, names: &[&str]) -> Result<()> {
    let lines: Vec<String> = names.iter().map(|name| format!("\"{name}\" \"{PASSWORD}\"\n")).collect();
    Ok(fs::write(path, lines.concat())?)
}

/// The parameters for the certificate in a folder.
fn certificate(folder: &Path) -> String {
    format!("sslcert={0}/cert.pem sslkey={0}/key.pem", folder.display())
}

fn psql_command(address: &str) -> Command {
    // Debian's psql on the search path is a script, which takes longer than the connection.
    let mut command = Command::new(quorumkv_tests::postgres::binaries().unwrap_or_default().join("psql"));
    command.args(["-XAtqw", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose", "-d", address]);
    command
}

/// Sends each text as a message of its own. Returns the rows, or all that psql has printed as the error.
fn psql(address: &str, messages: &[&str]) -> Result<String> {
    let mut command = psql_command(address);
    let output = command.args(messages.iter().flat_map(|sql| ["-c", sql])).stdin(Stdio::null()).output()?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Fails unless psql fails with these words.
fn expect_error(address: &str, messages: &[&str], words: &str) -> Result<()> {
    match psql(address, messages) {
        Err(error) if error.to_string().contains(words) => Ok(()),
        other => bail!("{address}, {messages:?}: expected {words:?}, found {other:?}"),
    }
}

/// A psql that has logged in, and waits for statements on its standard input.
fn open_session(address: &str) -> Result<KillOnDrop> {
    let mut command = psql_command(address);
    command.args(["-c", "SELECT 1", "-f", "-"]);
    let mut psql =
        KillOnDrop(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?);
    let mut line = String::new();
    BufReader::new(psql.0.stdout.as_mut().context("a pipe")?).read_line(&mut line)?;
    ensure!(line == "1\n", "{address}: {line:?}");
    Ok(psql)
}

/// Ends the input of a session with a statement, and returns its errors.
fn finish_session(psql: &mut Child, sql: &str) -> Result<String> {
    std::io::Write::write_all(&mut psql.stdin.take().context("a pipe")?, sql.as_bytes())?;
    Ok(std::io::read_to_string(psql.stderr.take().context("a pipe")?)?)
}

/// The operations on the log that ZooKeeper permits to a client without the secret.
fn permitted_to_strangers(keeper: &Keeperd) -> Result<Vec<String>> {
    let connect = connect_string(&keeper.address())?;
    let config = Config {
        connect,
        session_timeout: WAIT_TIMEOUT,
        operation_timeout: WAIT_TIMEOUT,
        access: Access::default(),
    };
    tokio::runtime::Runtime::new()?.block_on(async {
        let session = establish(&config, &std::sync::Arc::default(), None).await;
        let session = session.map_err(|_| anyhow!("a new session cannot have expired"))?;
        let mut permitted = Vec::new();
        for path in
            ["", "/log", "/requests", "/requests/r-0000000000", "/outcomes", "/servers/server0", "/up"]
        {
            match session.children(&format!("/sequel{path}")).await {
                Err(error) if error.is_no_auth() => {}
                other => permitted.push(format!("read {path}: {other:?}")),
            }
        }
        // An open log is not written to, since the servers would execute that.
        if permitted.is_empty() {
            for path in ["/hold", "/requests/r-0000000000", "/requests/r-0000099999", "/outcomes/a"] {
                match session.write(&format!("/sequel{path}"), b"forged").await {
                    Err(error) if error.is_no_auth() => {}
                    other => permitted.push(format!("write {path}: {other:?}")),
                }
            }
        }
        Ok(permitted)
    })
}

#[test]
fn a_closed_server_on_sqlite() -> Result<()> {
    let closed = Closed::start(Kind::Sqlite)?;
    psql(&closed.login("ann"), &["CREATE TABLE t (a int)", "INSERT INTO t VALUES (1)"])?;
    logins::only_proven_users_get_in(&closed)?;
    logins::bytes_before_the_handshake_end_the_connection(&closed)?;
    logins::the_admin_port_needs_a_login(&closed)?;
    readers::no_write_is_executed(&closed, readers::SQLITE)?;
    assert_eq!(permitted_to_strangers(&closed.keeper)?, Vec::<String>::new());
    logins::commands_need_the_secret(&closed)?;
    logins::a_removed_user_loses_its_sessions(&closed)?;
    let copy = closed.public.path().join("copy.db");
    closed.copy_to(&copy.display().to_string())?;
    let count = rusqlite::Connection::open(copy)?.query_row("SELECT count(*) FROM t", [], |row| row.get(0));
    assert_eq!(count, Ok(1));
    closed.end()
}

#[test]
fn a_closed_server_on_postgresql_with_tls() -> Result<()> {
    let mut closed = Closed::start(Kind::Postgres)?;
    database::require_tls(&mut closed)?;
    database::connections_succeed_where_those_of_libpq_do(&closed)?;
    psql(&closed.login("ann"), &[readers::POSTGRESQL_SCHEMA])?;
    readers::no_write_is_executed(&closed, readers::POSTGRESQL)?;
    readers::the_role_cannot_be_left(&closed)?;
    drivers::all_log_in_and_are_denied_writes(&closed)?;
    database::everything_is_encrypted(&closed)?;
    closed.end()
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_prints_commands_that_work() -> Result<()> {
    let folder = tempfile::Builder::new().prefix("it's a folder").tempdir()?;
    let mut command = Command::new(quorumkv_tests::cluster::sequeld_binary()?);
    command.args(["dev", "--secure", "--servers=1", "--port=0", "--data-dir"]).arg(folder.path());
    let dev = quorumkv_tests::dev::Dev::spawn(command)?;
    dev.until("Ctrl-C").await?;
    let printed = dev.printed();
    let mut answers = String::new();
    for line in printed.lines().filter(|line| line.starts_with("  ")) {
        answers += &text(&quorumkv_tests::dev::paste(line)?);
    }
    ensure!(answers.contains("Ada") && answers.contains("server1"), "{printed}\n{answers}");
    let port = printed.split("port=").nth(1).and_then(|rest| rest.split(' ').next()).context("a port")?;
    expect_error(&format!("host=localhost port={port} user=admin dbname=dev"), &["SELECT 1"], "password")
}
