//! This workspace's own keeper in ZooKeeper's place: one `keeperd` process, or an ensemble of them.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use rustix::process::Signal;

use super::servers::Servers;
use crate::keeperd::Keeperd;

/// The servers' settings besides those of every test: the same as those in containers.
const SETTINGS: [&str; 3] = ["--tick-time=200ms", "--min-session-timeout=200ms", "--max-session-timeout=60s"];

/// Keepers, counted from 0.
#[derive(Debug)]
pub(super) struct Embedded {
    keepers: Vec<Mutex<Keeperd>>,
}

impl Embedded {
    /// Starts so many, with these further arguments, and waits until they serve.
    pub(super) fn start(count: usize, arguments: &[&str]) -> Result<Self> {
        let arguments = [&SETTINGS, arguments].concat();
        let keepers = match count {
            1 => vec![Keeperd::start(&arguments)?],
            count => Keeperd::start_ensemble(count, &arguments)?,
        };
        Ok(Self { keepers: keepers.into_iter().map(Mutex::new).collect() })
    }

    pub(super) fn connect_string(&self) -> String {
        let addresses: Vec<String> = (0..self.len()).map(|i| self.keepers[i].lock().address()).collect();
        addresses.join(",")
    }

    /// The directories that hold their data and their logs.
    pub(super) fn directories(&self) -> Vec<PathBuf> {
        (0..self.len()).map(|i| self.keepers[i].lock().directory().to_owned()).collect()
    }

    /// Applies an action to each of these servers.
    fn with(&self, servers: &[usize], action: impl Fn(&mut Keeperd) -> Result<()>) -> Result<()> {
        ensure!(
            servers.iter().all(|&server| server < self.len()),
            "this test needs the servers {servers:?}: set KV_TEST_ZOOKEEPER to `ensemble`, or use ZooKeeper::in_docker"
        );
        servers.iter().try_for_each(|&server| action(&mut self.keepers[server].lock()))
    }
}

impl Servers for Embedded {
    fn len(&self) -> usize {
        self.keepers.len()
    }

    fn running(&self) -> Result<Vec<usize>> {
        // A server that has crashed is included, so that the next operation on it reports the crash.
        Ok((0..self.len()).filter(|&i| self.keepers[i].lock().process.check_stopped().is_err()).collect())
    }

    fn leader(&self) -> Result<Option<usize>> {
        let leads = |i: &usize| {
            // One that does not run answers nothing, which is no error here.
            let answer = self.keepers[*i].lock().ask("srvr").unwrap_or_default();
            answer.lines().any(|line| line == "Mode: standalone" || line == "Mode: leader")
        };
        Ok(self.running()?.into_iter().find(leads))
    }

    fn stop(&self, servers: &[usize]) -> Result<()> {
        self.with(servers, |keeperd| {
            // A stopped process cannot handle SIGTERM.
            keeperd.process.signal(Signal::CONT)?;
            let status = keeperd.stop()?;
            ensure!(status.success(), "keeperd exited with {status}:\n{}", keeperd.log());
            Ok(())
        })
    }

    fn kill(&self, servers: &[usize]) -> Result<()> {
        self.with(servers, Keeperd::kill)
    }

    fn pause(&self, server: usize) -> Result<()> {
        self.with(&[server], |keeperd| keeperd.process.signal(Signal::STOP))
    }

    fn unpause(&self, server: usize) -> Result<()> {
        self.with(&[server], |keeperd| keeperd.process.signal(Signal::CONT))
    }

    fn restart(&self, servers: &[usize]) -> Result<()> {
        self.with(servers, Keeperd::restart)?;
        let running = self.running()?;
        if running.len() * 2 > self.len() { self.with(&running, Keeperd::wait_for_leader) } else { Ok(()) }
    }
}
