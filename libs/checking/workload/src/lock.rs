//! Clients that compete for one lock, and write under its fence, also after they have lost it.

use std::time::Duration;

use quorumkv_checker::transactional::{Call, Reply};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::actor::{Actor, RETRY_PAUSE};
use crate::api::Contender;

/// The TTL of the sessions.
const TTL: Duration = Duration::from_secs(2);

/// A client that has not got the lock within this time starts again with a new session.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// The mean time for which the lock is held, and between two attempts, in pauses between transactions.
const PAUSE: u32 = 10;

pub(crate) async fn run(mut actor: Actor) {
    // The end of the run does not cancel the first attempt, or a short run would check no lock.
    attempt(&mut actor, &CancellationToken::new()).await;
    let stopping = actor.shared.stopping.clone();
    while actor.pause(PAUSE).await {
        attempt(&mut actor, &stopping).await;
    }
    actor.client.close().await;
}

async fn attempt(actor: &mut Actor, stopping: &CancellationToken) {
    match actor.api.contender(TTL).await {
        Some(mut contender) => compete(actor, &mut *contender, stopping).await,
        None => drop(actor.rest(RETRY_PAUSE).await),
    }
}

/// Errors are ignored: the session expires in any case, and the fence must hold whatever the client believes.
async fn compete(actor: &mut Actor, contender: &mut dyn Contender, stopping: &CancellationToken) {
    let response = async {
        match stopping.run_until_cancelled(timeout(ACQUIRE_TIMEOUT, contender.acquire())).await {
            Some(Ok(Some(token))) => Reply::Locked { token },
            _ => Reply::Failed,
        }
    };
    let Reply::Locked { token } = actor.record(Call::Lock, response).await else {
        return contender.release().await;
    };
    write(actor, contender, token).await;
    actor.pause(PAUSE).await;
    write(actor, contender, token).await;
    if actor.random.u8(..16) == 0 {
        // As if the process had been paused: the next holder has to wait for the expiry.
        contender.abandon();
        actor.rest(TTL.mul_f64(1.2)).await;
    } else {
        contender.release().await;
        actor.pause(PAUSE).await;
    }
    write(actor, contender, token).await;
}

async fn write(actor: &Actor, contender: &dyn Contender, token: u64) {
    actor.record(Call::FencedWrite { token }, contender.write(token)).await;
}
