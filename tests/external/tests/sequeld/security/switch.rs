//! A running log is closed by rolling restarts.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::secrets::ensure_no_secrets;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::super::operator::until;
use super::{PASSWORD, expect_error, permitted_to_strangers, psql, write_users};

/// A client that retries named writes, as one must whose server may be restarted.
#[derive(Default)]
struct Load {
    address: Mutex<String>,
    written: AtomicU32,
    is_over: AtomicBool,
}

impl Load {
    fn address(&self) -> String {
        self.address.lock().clone()
    }

    fn add_parameters(&self, parameters: &str) {
        self.address.lock().push_str(parameters);
    }

    fn run(&self) -> Result<()> {
        while !self.is_over.load(SeqCst) {
            let number = self.written.load(SeqCst);
            let (name, insert) =
                (format!("SET sequel.request = '{number}'"), format!("INSERT INTO t VALUES ({number})"));
            until("a write succeeds", || match psql(&self.address(), &[&name, &insert]) {
                Err(error)
                    if ["only TLS", "password"].iter().any(|words| error.to_string().contains(words)) =>
                {
                    Err(error)
                }
                other => Ok(other.is_ok()),
            })?;
            self.written.fetch_add(1, SeqCst);
        }
        Ok(())
    }

    /// Waits for a write that has begun after this call.
    fn advances(&self) -> Result<()> {
        let before = self.written.load(SeqCst);
        until("writes continue", || Ok(self.written.load(SeqCst) > before + 1))
    }
}

#[test]
fn rolling_restarts_close_a_log_under_load() -> Result<()> {
    let (certs, folder) = (Certs::new()?, tempfile::tempdir()?);
    let [of_keeper, of_servers, users] =
        ["keeper.toml", "servers.toml", "users"].map(|name| folder.path().join(name));
    [&of_keeper, &of_servers].into_iter().try_for_each(|path| fs::write(path, ""))?;
    write_users(&users, &["ann"])?;
    let mut keeper = Keeperd::start(&["--tick-time=500ms", &format!("--config={}", of_keeper.display())])?;
    let arguments = format!("--config={}", of_servers.display());
    let mut servers = Servers::start_at(2, Kind::Sqlite, &[&arguments], keeper.address())?;
    let load = Load::default();
    let anonymous =
        format!("host=localhost,localhost port={},{} dbname=shop user=old", servers.port(0), servers.port(1));
    load.add_parameters(&anonymous);
    psql(&anonymous, &["CREATE TABLE t (a int)"])?;
    ensure!(!permitted_to_strangers(&keeper)?.is_empty());

    let require = format!("secure = '{}'\n", certs.node().display());
    let allow = format!("{require}tls = 'allow'\nlogin = 'allow'\n");
    let restart_keeper = |keeper: &mut Keeperd, settings: &str| {
        fs::write(&of_keeper, settings)?;
        keeper.stop()?;
        keeper.restart()?;
        load.advances()
    };
    let mut restart_servers = |settings: &str| {
        fs::write(&of_servers, format!("{settings}users = '{}'", users.display()))?;
        (0..2).try_for_each(|at| {
            servers.stop(at)?;
            servers.restart(at)?;
            load.advances()
        })
    };
    let mut switch = || {
        restart_keeper(&mut keeper, &allow)?;
        restart_servers(&allow)?;
        psql(&format!("{anonymous} sslmode=disable"), &["SELECT 1"])?;
        expect_error(&format!("{anonymous} user=ann"), &["SELECT 1"], "no password supplied")?;
        load.add_parameters(&format!(
            " user=ann password={PASSWORD} sslmode=verify-full sslrootcert={}",
            certs.ca().display()
        ));
        load.advances()?;
        restart_servers(&require)?;
        until("the old znodes are private", || Ok(permitted_to_strangers(&keeper)?.is_empty()))?;
        restart_keeper(&mut keeper, &require)
    };
    thread::scope(|scope| {
        let writer = scope.spawn(|| load.run());
        let switched = switch();
        load.is_over.store(true, SeqCst);
        writer.join().expect("the writer does not panic").and(switched)
    })?;

    let count =
        psql(&load.address(), &["SET sequel.reads = 'sync'", "SELECT count(*), count(DISTINCT a) FROM t"])?;
    assert_eq!(count, format!("{0}|{0}", load.written.load(SeqCst)));
    expect_error(&anonymous, &["SELECT 1"], "no password supplied")?;
    let known = certs.secrets()?;
    ensure_no_secrets(
        servers.directory(),
        &known.iter().map(String::as_str).chain([PASSWORD]).collect::<Vec<_>>(),
    )
}
