//! Clients that grant leases, attach keys to them, renew them, and then revoke or abandon them.

use std::time::Duration;

use quorumkv_checker::transactional::{Call, Comparison, Field, Reply, Test, Transaction};

use crate::actor::Actor;
use crate::keyspace::LEASED;

/// The range of TTLs, in milliseconds. It begins at the shortest that a cluster permits.
const TTL_MS: std::ops::Range<u64> = 1000..2000;

/// The mean pause between two leases of one client, in pauses between transactions.
const PAUSE: u32 = 20;

pub(crate) async fn run(mut actor: Actor) {
    loop {
        // The id is not derived from the seed, since another run may have the same.
        let lease = fastrand::u64(1..);
        let ttl = actor.api.granted_ttl(Duration::from_millis(actor.random.u64(TTL_MS)));
        let call =
            Call::Grant { lease, ttl: u64::try_from(ttl.as_nanos()).expect("a TTL has a few seconds") };
        if matches!(actor.record(call, actor.api.grant(lease, ttl)).await, Reply::Done { .. }) {
            hold(&mut actor, lease, ttl).await;
        }
        if !actor.pause(PAUSE).await {
            return actor.client.close().await;
        }
    }
}

async fn hold(actor: &mut Actor, lease: u64, ttl: Duration) {
    let key = |name: &str| format!("{LEASED}{lease:x}/{name}");
    let then = vec![actor.put(key("b"), Some(lease)), actor.put(key("a"), Some(lease))];
    actor.write(Transaction { then, ..Transaction::default() }).await;
    for _ in 0..actor.random.u8(..3) {
        // Some renewals race with the expiry, or come after it.
        let fraction =
            if actor.random.u8(..3) == 0 { 0.9 + 0.4 * actor.random.f64() } else { 0.3 * actor.random.f64() };
        if !actor.rest(ttl.mul_f64(fraction)).await {
            return;
        }
        actor.record(Call::Renew { lease }, actor.api.renew(lease)).await;
    }
    let is_alive = Test { key: key("a"), comparison: Comparison::Equal, field: Field::Lease(Some(lease)) };
    let tests = actor.random.bool().then_some(is_alive).into_iter().collect();
    let then = vec![actor.put(key("late"), Some(lease))];
    actor.write(Transaction { tests, then, otherwise: Vec::new() }).await;
    if actor.random.u8(..3) == 0 {
        actor.record(Call::Revoke { lease }, actor.api.revoke(lease)).await;
    }
}
