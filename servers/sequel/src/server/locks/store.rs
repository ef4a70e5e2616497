//! Keeps the lock table in the znode `locks`, which servers replace by its version. A server that has claims
//! also has the ephemeral znode `locks/<session>`.

use std::collections::BTreeSet;
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session, Watch};
use thiserror::Error;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::{Holdings, Locks};
use crate::core::Answer;
use crate::core::locks::{Denial, Lock, LockOwner, LockTable};
use crate::core::request::Request;

/// How long locks stay valid after the connection to ZooKeeper has broken.
const LEASE: Duration = Duration::from_secs(4);

/// How long the locks of an expired session remain. With the session timeout, this exceeds the time in which its
/// server notices the broken connection and lets its lease end.
const GRACE: Duration = Duration::from_secs(3);

/// The interval between looks for servers that are gone.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

const RETRY_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug, Error)]
enum StoreError {
    #[error(transparent)]
    Operation(#[from] OperationError),
    #[error("the lock table is missing or has an unknown format")]
    Format(#[from] postcard::Error),
}

/// The answer to a client's request for a lock, with whether that request waits.
type Decided = ((u64, Lock, bool), Result<u64, Denial>);

impl Locks {
    /// Runs until the server stops.
    pub(in crate::server) async fn run(&self) -> Option<()> {
        self.orderer.status.clone().wait_for(|status| status.admitted).await.ok()?;
        tokio::select! {
            biased;
            ended = self.renew_lease() => ended,
            ended = self.serve_clients() => ended,
            ended = self.sweep() => ended,
        }
    }

    /// Waits for a connection to ZooKeeper.
    pub(super) async fn session(&self) -> Option<Session> {
        self.orderer.session.clone().wait_for(Option::is_some).await.ok()?.clone()
    }

    async fn renew_lease(&self) -> Option<()> {
        let mut sessions = self.orderer.session.clone();
        loop {
            let id = sessions.borrow_and_update().as_ref().map(Session::id);
            if id.is_some() || timeout(LEASE, self.session()).await.is_err() {
                self.lease.send_replace(id);
            }
            sessions.changed().await.ok()?;
        }
    }

    async fn serve_clients(&self) -> Option<()> {
        let (mut registered, mut watch) = (None, None::<Watch>);
        loop {
            match watch {
                Some(watch) => tokio::select! {
                    _ = watch.changed() => {}
                    () = self.demand_changed.notified() => {}
                },
                None => self.demand_changed.notified().await,
            }
            let releases = std::mem::take(&mut self.demand.lock().releases);
            watch = loop {
                match self.reconcile(&self.session().await?, &mut registered).await {
                    Ok(watch) => break watch,
                    Err(error) => debug!(%error, "cannot update the lock table"),
                }
                sleep(RETRY_AFTER).await;
            };
            for release in releases {
                // The client may have gone.
                let _ = release.send(());
            }
        }
    }

    /// Stores what the clients want, and answers them. Returns a watch if some of them wait.
    async fn reconcile(
        &self,
        session: &Session,
        registered: &mut Option<i64>,
    ) -> Result<Option<Watch>, StoreError> {
        let (path, server) = (self.path(), session.id());
        if *registered != Some(server) {
            session.create_ephemeral(&format!("{path}/{server}"), b"").await?;
            *registered = Some(server);
        }
        let mut watch = None;
        loop {
            // A later request must not be refused because of a table that was read before it.
            let requests: Vec<_> =
                self.demand.lock().requests.iter().map(super::LockRequest::subject).collect();
            let decided = self.update(session, |table| self.apply(table, server, &requests)).await?;
            let has_waiters = decided.len() < requests.len();
            self.answer(server, decided);
            if !has_waiters || watch.is_some() {
                return Ok(watch);
            }
            // The next pass sees the changes that precede the watch.
            watch = session.watch(&path).await?;
        }
    }

    fn apply(&self, table: &mut LockTable, server: i64, requests: &[(u64, Lock, bool)]) -> Vec<Decided> {
        let demand = self.demand.lock();
        table.retain(self.orderer.position().max(demand.position), |claim| {
            let client = claim.owner.client;
            claim.owner.server != server
                || demand.clients.get(&client).is_some_and(|holdings| holdings.locks.contains(&claim.lock))
                || requests.iter().any(|&(requester, lock, _)| (requester, lock) == (client, claim.lock))
        });
        drop(demand);
        let decide = |&(client, lock, waits)| {
            let result = table.request(LockOwner { server, client }, lock, waits)?;
            Some(((client, lock, waits), result.map(|()| table.position)))
        };
        requests.iter().filter_map(decide).collect()
    }

    /// A client that has withdrawn its request has also asked for another pass, which removes its claim.
    fn answer(&self, lease: i64, decided: Vec<Decided>) {
        let mut demand = self.demand.lock();
        for (subject, result) in decided {
            let Some(at) = demand.requests.iter().position(|request| request.subject() == subject) else {
                continue;
            };
            let request = demand.requests.remove(at);
            if result.is_ok() {
                let holdings = demand.clients.entry(request.client);
                holdings.or_insert(Holdings { lease, locks: BTreeSet::new() }).locks.insert(request.lock);
            }
            // A client that no longer waits releases the lock at the end of its statement.
            let _ = request.reply.send(result);
        }
    }

    async fn sweep(&self) -> Option<()> {
        while let Err(error) = self.create_table(&self.session().await?).await {
            debug!(%error, "cannot create the lock table");
            sleep(RETRY_AFTER).await;
        }
        loop {
            if let Err(error) = self.purge(&self.session().await?).await {
                debug!(%error, "maintenance of the lock table postponed");
            }
            sleep(SWEEP_EVERY).await;
        }
    }

    /// Creates the table unless it exists. Requests for locks are retried until then.
    async fn create_table(&self, session: &Session) -> Result<(), StoreError> {
        session.create(&self.path(), &postcard::to_allocvec(&LockTable::default())?).await?;
        Ok(())
    }

    /// Removes the claims of servers whose sessions have ended.
    async fn purge(&self, session: &Session) -> Result<(), StoreError> {
        let mut gone = self.read(session).await?.0.servers();
        if !gone.is_empty() {
            let running = session.children(&self.path()).await?.unwrap_or_default();
            gone.retain(|server| !running.contains(&server.to_string()));
        }
        if gone.is_empty() {
            return Ok(());
        }
        sleep(GRACE).await;
        // The barrier follows everything that those sessions have appended.
        if let Answer::Reply(_) = self.orderer.order(Request::barrier()).await {
            let position = self.orderer.position();
            self.update(session, |table| table.retain(position, |claim| !gone.contains(&claim.owner.server)))
                .await?;
            info!(servers = gone.len(), "released the advisory locks of servers that are gone");
        }
        Ok(())
    }

    /// Changes the current table atomically.
    async fn update<T>(
        &self,
        session: &Session,
        change: impl Fn(&mut LockTable) -> T,
    ) -> Result<T, StoreError> {
        loop {
            session.sync(&self.path()).await?;
            let (before, version) = self.read(session).await?;
            let mut table = before.clone();
            let result = change(&mut table);
            if table == before
                || session.replace(&self.path(), &postcard::to_allocvec(&table)?, version).await?
            {
                return Ok(result);
            }
        }
    }

    async fn read(&self, session: &Session) -> Result<(LockTable, i32), StoreError> {
        let (data, version) = session.read(&self.path()).await?.unwrap_or_default();
        Ok((postcard::from_bytes(&data)?, version))
    }

    fn path(&self) -> String {
        format!("{}/locks", self.orderer.root)
    }
}

impl super::LockRequest {
    const fn subject(&self) -> (u64, Lock, bool) {
        (self.client, self.lock, self.waits)
    }
}
