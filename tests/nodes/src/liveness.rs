//! The two rules of liveness, which hold while faults last.
//!
//! - Each member of a healthy, connected majority serves a write within [`MAX_PAUSE`].
//! - Any member that keeps passing `/health` does so too.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::probes::MAX_PAUSE;

/// The time in which a member without faults becomes ready, even if it has to be restored.
const MAX_RECOVERY: Duration = Duration::from_secs(20);

/// The longest time between two answers of a member's liveness probe, which is sent every second.
const MAX_SILENCE: Duration = Duration::from_secs(3);

impl Cluster<'_> {
    /// Requires that these members serve writes for some time, and until each has served one after it. Returns the
    /// longest pause.
    pub(crate) fn demand_writes(&mut self, members: &[usize], time: Duration) -> Result<Duration> {
        // A member that cannot exchange connections with the leader may fail its health check instead, while the
        // leader serves a majority.
        let (members, needed) = match self.has_closed_links {
            true => (self.all(), self.nodes.len() / 2 + 1),
            false => (members.to_vec(), members.len()),
        };
        let (began, mut longest) = (self.kernel.now(), Duration::ZERO);
        self.run_until(Duration::MAX / 2, "the members serve", |cluster| {
            let mut writes = Vec::from_iter(members.iter().map(|&node| (cluster.probes.0[node].write, node)));
            writes.sort_unstable();
            let (last, node) = writes[writes.len() - needed];
            longest = longest.max(cluster.kernel.now() - last.max(began));
            ensure!(
                longest < MAX_PAUSE,
                "node {node} of a healthy majority has served no write for {MAX_PAUSE:?}"
            );
            Ok(last > began + time)
        })?;
        Ok(longest)
    }

    /// Requires that a member answers its liveness probe for some time.
    pub(crate) fn demand_answers(&mut self, node: usize, time: Duration) -> Result<()> {
        let began = self.kernel.now();
        self.run_until(Duration::MAX / 2, "it answers", |cluster| {
            let silence = cluster.kernel.now() - cluster.probes.0[node].live.max(began);
            ensure!(
                silence < MAX_SILENCE,
                "node {node} has not answered its liveness probe for {MAX_SILENCE:?}"
            );
            Ok(cluster.kernel.now() > began + time)
        })
    }

    /// Waits until a member passes `/health`, as an operator does between two steps.
    pub(crate) fn await_health(&mut self, node: usize) -> Result<()> {
        let began = self.kernel.now();
        self.run_until(MAX_RECOVERY, &format!("node {node} passes /health"), |cluster| {
            Ok(cluster.probes.0[node].health > began)
        })
    }

    /// Waits until each member is ready, and has served a write.
    pub(crate) fn await_all_ready(&mut self) -> Result<()> {
        let began = self.kernel.now();
        self.all().into_iter().try_for_each(|node| {
            let left = MAX_RECOVERY.saturating_sub(self.kernel.now() - began).max(MAX_PAUSE);
            self.run_until(
                left,
                &format!("node {node} is ready and serves writes, without any fault"),
                |cluster| {
                    let seen = cluster.probes.0[node];
                    Ok(seen.ready.min(seen.write) > began)
                },
            )
        })
    }
}
