//! Repeatedly kills the leader of an ensemble, while clients use another server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::keeperd::Keeperd;

/// How long a leader may serve.
const LEADER_LIFETIME: Duration = Duration::from_millis(300);

/// How many leaders were killed, and the servers.
type Killed = Result<(u32, Vec<Keeperd>)>;

/// A thread that kills leaders.
#[derive(Debug)]
pub struct Killer {
    stop: Arc<AtomicBool>,
    killed: Arc<AtomicU32>,
    running: Option<JoinHandle<Killed>>,
}

impl Killer {
    /// Starts killing a bounded number of leaders. The server with the index `spared` is never killed.
    pub fn start(servers: Vec<Keeperd>, spared: Option<usize>, most: u32) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let killed = Arc::new(AtomicU32::new(0));
        let (stops, count) = (Arc::clone(&stop), Arc::clone(&killed));
        let running = thread::spawn(move || kill_leaders(servers, spared, most, &stops, &count));
        Self { stop, killed, running: Some(running) }
    }

    /// The number of leaders that were killed so far.
    pub fn killed(&self) -> u32 {
        self.killed.load(Ordering::Relaxed)
    }

    /// Stops killing, and returns once all servers serve.
    pub fn stop(&mut self) -> Killed {
        self.stop.store(true, Ordering::Relaxed);
        let running = self.running.take().context("it runs")?;
        running.join().map_err(|_| anyhow::anyhow!("the thread that kills leaders has panicked"))?
    }
}

impl Drop for Killer {
    fn drop(&mut self) {
        if self.running.is_some() {
            // A test that needs the result has stopped it before.
            let _ = self.stop();
        }
    }
}

fn kill_leaders(
    mut servers: Vec<Keeperd>,
    spared: Option<usize>,
    most: u32,
    stop: &AtomicBool,
    count: &AtomicU32,
) -> Killed {
    let mut killed = 0;
    while killed < most && !stop.load(Ordering::Relaxed) {
        thread::sleep(LEADER_LIFETIME);
        let Some(leader) = servers.iter().position(Keeperd::is_leader) else { continue };
        // If the spared server leads, a follower is killed instead, which causes no election.
        let victim = if Some(leader) == spared { (leader + 1) % servers.len() } else { leader };
        servers[victim].kill()?;
        killed += u32::from(victim == leader);
        count.store(killed, Ordering::Relaxed);
        servers[victim].restart()?;
        servers[victim].wait_for_leader()?;
    }
    Ok((killed, servers))
}
