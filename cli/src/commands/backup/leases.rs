//! Grants the leases of a backup, and keeps them alive while their keys are written.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use quorumkv_client::{Client, Lease, LeaseId, Rejection};
use tokio::time::sleep;

use crate::commands::transfer;
use crate::exit::Failure;
use crate::warnings::warn;

/// A lease is renewed at least this many times per TTL.
const RENEWALS_PER_TTL: u32 = 3;

/// Grants the leases with their old ids, at most `window` at a time. A lease that exists is kept, so a restore
/// can be repeated.
pub(super) async fn grant(
    client: &Client,
    leases: &[Lease],
    window: usize,
    timeout: Duration,
) -> Result<(), Failure> {
    let grant = |&Lease { id, ttl_ms, .. }: &Lease| async move {
        let ttl = Duration::from_millis(ttl_ms);
        match transfer::request(client, timeout, |client| async move { client.grant_with_id(id, ttl).await })
            .await
        {
            Err(error) if error.rejection() != Some(Rejection::LeaseExists(id)) => {
                Err(Failure::from(error).context(&format!("cannot grant lease {id}")))
            }
            Err(_) => {
                if let Ok(Some(kept)) = client.time_to_live(id).await
                    && kept.ttl_ms != ttl_ms
                {
                    warn(&format!(
                        "lease {id} exists, and keeps its TTL of {} ms, not {ttl_ms} ms",
                        kept.ttl_ms
                    ));
                }
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    };
    stream::iter(leases).map(grant).buffer_unordered(window).try_collect().await
}

/// Renews the leases while `work` runs, and once more at its end, so that each then has its full TTL.
///
/// Failed renewals are ignored. If a lease expires because of them, `work` fails to write its keys.
pub(super) async fn keep_alive_during(
    client: &Client,
    leases: &[Lease],
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let groups = by_interval(leases);
    let renewing = async {
        join_all(groups.iter().map(|(&interval, ids)| renew_every(client, interval, ids))).await;
        pending::<Infallible>().await
    };
    tokio::select! {
        ended = work => ended?,
        never = renewing => match never {},
    }
    join_all(groups.values().map(|ids| client.renew(ids))).await;
    Ok(())
}

async fn renew_every(client: &Client, interval: Duration, ids: &[LeaseId]) {
    loop {
        let _ = tokio::join!(client.renew(ids), sleep(interval));
    }
}

/// Groups leases whose TTLs are within a factor of two, so that a short one does not set the pace for all.
fn by_interval(leases: &[Lease]) -> BTreeMap<Duration, Vec<LeaseId>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for lease in leases {
        let interval = Duration::from_millis(1 << lease.ttl_ms.ilog2()) / RENEWALS_PER_TTL;
        groups.entry(interval).or_default().push(lease.id);
    }
    groups
}
