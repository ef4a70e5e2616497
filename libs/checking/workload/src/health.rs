//! Finds the periods in which the cluster is healthy: one leader keeps committing.

use std::time::Duration;

use futures::future::join_all;
use quorumkv_checker::transactional::Period;
use quorumkv_client::{NodeRole, NodeStatus};
use tokio::time::sleep;

use crate::actor::Actor;

/// The time between two samples, and the timeout of each.
const INTERVAL: Duration = Duration::from_millis(250);

/// A longer time without a commit ends a healthy period, in nanoseconds.
const MAX_STALL: u64 = 1_000_000_000;

pub(crate) async fn monitor(actor: Actor) {
    let (client, recorder) = (actor.client.with_timeout(INTERVAL), &actor.shared.recorder);
    let mut last: Option<(u64, NodeStatus)> = None;
    loop {
        sleep(INTERVAL).await;
        let statuses =
            join_all(client.endpoints().iter().map(|endpoint| client.status(endpoint.as_str()))).await;
        let leaders =
            statuses.into_iter().flatten().filter(|status| status.role == NodeRole::Leader && status.ready);
        let (Some(status), now) = (leaders.max_by_key(|status| status.epoch), recorder.now()) else {
            continue;
        };
        match &last {
            Some((_, before)) if before.epoch == status.epoch && before.committed == status.committed => {
                continue;
            }
            Some((from, before)) if before.epoch == status.epoch && now - from <= MAX_STALL => {
                recorder.healthy(Period { from: *from, to: now });
            }
            _ => {}
        }
        last = Some((now, status));
    }
}
