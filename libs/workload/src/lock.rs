//! Clients that compete for one lock, and write under its fence, also after they have lost it.

use std::time::Duration;

use quorumkv_client::{Lock, Op, Session, Test, Txn};
use quorumkv_history::transactional::{Call, Reply};
use tokio::time::timeout;

use crate::actor::{Actor, RETRY_PAUSE};
use crate::keyspace::refused;

/// The TTL of the sessions.
const TTL: Duration = Duration::from_secs(2);

/// A client that has not got the lock within this time starts again with a new session.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// The mean time for which the lock is held, and between two attempts, in pauses between transactions.
const PAUSE: u32 = 10;

pub(crate) async fn run(mut actor: Actor) {
    while actor.pause(PAUSE).await {
        match actor.client.session(TTL).await {
            Ok(session) => compete(&mut actor, session).await,
            Err(_) => drop(actor.rest(RETRY_PAUSE).await),
        }
    }
    actor.client.close().await;
}

/// Errors are ignored: the session expires in any case, and the fence must hold whatever the client believes.
async fn compete(actor: &mut Actor, session: Session) {
    let mut acquired = None;
    let response = async {
        let acquiring = timeout(ACQUIRE_TIMEOUT, Lock::acquire(&session, actor.shared.keyspace.lock.clone()));
        let Some(Ok(Ok(lock))) = actor.shared.stopping.run_until_cancelled(acquiring).await else {
            return Reply::Failed;
        };
        Reply::Locked { token: acquired.insert(lock).fencing_version().get() }
    };
    actor.record(Call::Lock, response).await;
    let Some(lock) = acquired else { return drop(session.close().await) };
    let (token, fence) = (lock.fencing_version().get(), lock.test());
    write(actor, token, &fence).await;
    actor.pause(PAUSE).await;
    write(actor, token, &fence).await;
    if actor.random.u8(..16) == 0 {
        // The renewals end, as if the process had been paused, and the next holder has to wait for the expiry.
        drop((lock, session));
        actor.rest(TTL.mul_f64(1.2)).await;
    } else {
        let _ = lock.release().await;
        let _ = session.close().await;
        actor.pause(PAUSE).await;
    }
    write(actor, token, &fence).await;
}

async fn write(actor: &Actor, token: u64, fence: &Test) {
    let keyspace = &actor.shared.keyspace;
    let txn = Txn::new().when([fence.clone()]).then([Op::put(keyspace.fenced.clone(), token.to_string())]);
    let response =
        async { actor.client.txn(txn).await.map_or_else(refused, |response| keyspace.reply(&response)) };
    actor.record(Call::FencedWrite { token }, response).await;
}
