//! Clients that grant leases, attach keys to them, renew them, and then revoke or abandon them.

use std::time::Duration;

use quorumkv_client::LeaseId;
use quorumkv_history::transactional::{Call, Comparison, Field, Reply, Test, Transaction};

use crate::actor::Actor;
use crate::keyspace::{LEASED, committed, refused};

/// The range of TTLs, in milliseconds. It begins at the shortest that a cluster permits.
const TTL_MS: std::ops::Range<u64> = 1000..2000;

/// The mean pause between two leases of one client, in pauses between transactions.
const PAUSE: u32 = 20;

pub(crate) async fn run(mut actor: Actor) {
    while actor.pause(PAUSE).await {
        // The id is not derived from the seed, since another run may have the same.
        let (lease, ttl_ms) = (fastrand::u64(1..), actor.random.u64(TTL_MS));
        let (ttl, id) = (Duration::from_millis(ttl_ms), LeaseId::new(lease));
        let response = async { actor.client.grant_with_id(id, ttl).await.map_or_else(refused, committed) };
        if matches!(
            actor.record(Call::Grant { lease, ttl: ttl_ms * 1_000_000 }, response).await,
            Reply::Done { .. }
        ) {
            hold(&mut actor, lease, ttl).await;
        }
    }
    actor.client.close().await;
}

async fn hold(actor: &mut Actor, lease: u64, ttl: Duration) {
    let (id, key) = (LeaseId::new(lease), |name: &str| format!("{LEASED}{lease:x}/{name}"));
    let then = vec![actor.put(key("b"), Some(lease)), actor.put(key("a"), Some(lease))];
    actor.write(Transaction { then, ..Transaction::default() }).await;
    for _ in 0..actor.random.u8(..3) {
        // Some renewals race with the expiry, or come after it.
        let fraction =
            if actor.random.u8(..3) == 0 { 0.9 + 0.4 * actor.random.f64() } else { 0.3 * actor.random.f64() };
        if !actor.rest(ttl.mul_f64(fraction)).await {
            return;
        }
        let renewed =
            |alive: Vec<_>| if alive.is_empty() { Reply::LeaseNotFound { lease } } else { Reply::Renewed };
        actor
            .record(Call::Renew { lease }, async {
                actor.client.renew(&[id]).await.map_or_else(refused, renewed)
            })
            .await;
    }
    let is_alive = Test { key: key("a"), comparison: Comparison::Equal, field: Field::Lease(Some(lease)) };
    let tests = actor.random.bool().then_some(is_alive).into_iter().collect();
    let then = vec![actor.put(key("late"), Some(lease))];
    actor.write(Transaction { tests, then, otherwise: Vec::new() }).await;
    if actor.random.u8(..3) == 0 {
        let response = async {
            actor.client.revoke(id).await.map_or_else(refused, |revoked| committed(revoked.version))
        };
        actor.record(Call::Revoke { lease }, response).await;
    }
}
