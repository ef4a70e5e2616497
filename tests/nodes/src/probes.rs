//! What the probes see of each member.

use std::time::Duration;

use anyhow::{Result, ensure};

/// The longest time in which a member may serve no write. It covers a session timeout and a takeover.
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct Probes(pub(crate) Vec<Seen>);

/// When a member has last passed each probe.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seen {
    pub(crate) write: Duration,
    pub(crate) live: Duration,
    pub(crate) ready: Duration,
    pub(crate) health: Duration,
    /// Since when it has failed no check of its health.
    healthy_since: Option<Duration>,
}

impl Probes {
    pub(crate) fn new(size: usize) -> Self {
        Self(vec![Seen::default(); size])
    }

    /// Takes a line if it is one of the [probes](crate::clients::Client::Probe).
    pub(crate) fn hear(&mut self, line: &str, now: Duration) -> bool {
        let ["probe", node, kind, outcome] = Vec::from_iter(line.split(' '))[..] else { return false };
        let seen = &mut self.0[node.parse::<usize>().expect("a probe names a node")];
        match (kind, outcome == "true") {
            ("write", true) => seen.write = now,
            ("live", true) => seen.live = now,
            ("ready", true) => seen.ready = now,
            ("health", true) => (seen.health, seen.healthy_since) = (now, seen.healthy_since.or(Some(now))),
            ("health", false) => seen.healthy_since = None,
            _ => {}
        }
        true
    }

    /// The node has ended.
    pub(crate) fn forget(&mut self, node: usize) {
        self.0[node].healthy_since = None;
    }

    pub(crate) fn check_health(&self, now: Duration) -> Result<()> {
        for (node, seen) in self.0.iter().enumerate() {
            let since = seen.healthy_since.map_or(now, |since| since.max(seen.write));
            ensure!(
                seen.health.saturating_sub(since) < MAX_PAUSE,
                "node {node} has passed /health for {MAX_PAUSE:?} without serving a write"
            );
        }
        Ok(())
    }
}
