//! Sessions: leases that the client renews in the background.

pub(crate) mod renewer;

use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::{LeaseId, Rejection};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::client::Client;
use crate::client::request::RequestError;
use crate::client::session::renewer::{SessionId, Validity};

/// A lease that is renewed until the session is closed, lost, or dropped with all its clones.
///
/// The lease is renewed after a third of its TTL, at any node, so a session survives a change of the leader that
/// takes less than the rest. All sessions of a client share their requests.
///
/// The cluster keeps a lease for at least its TTL from the moment at which the last answered renewal was first
/// sent. The session is [lost](Self::lost) at that time, so its holder learns of the loss before anybody else can,
/// unless the lease is revoked or the holder's process or machine is suspended.
#[derive(Clone, Debug)]
pub struct Session {
    registration: Arc<Registration>,
    validity: watch::Receiver<Validity>,
}

/// Why a session is over. The state is final, and the lease is no longer renewed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum LeaseLost {
    /// The lease has expired, or was revoked.
    #[error("the lease has expired or was revoked")]
    Ended,
    /// No renewal was answered within the TTL, so the lease may have expired.
    #[error("the lease may have expired: no renewal was answered within its TTL")]
    Unconfirmed,
}

/// A session's entry in the renewer, which is removed on drop.
#[derive(Debug)]
struct Registration {
    client: Client,
    id: SessionId,
    lease: LeaseId,
    ttl: Duration,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.client.renewer.remove(self.id);
    }
}

impl Client {
    /// Grants a lease, and keeps it alive.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn session(&self, ttl: Duration) -> Result<Session, RequestError> {
        let sent = Instant::now();
        let lease = self.grant(ttl).await?;
        // A grant that had to wait for a leader has used up much of the time that it guarantees.
        if sent.elapsed() > ttl / 3 {
            return self.keep_alive(lease).await;
        }
        Ok(Session::start(self, lease, ttl, sent))
    }

    /// Renews an existing lease, and keeps it alive.
    ///
    /// # Errors
    /// See [`RequestError`]. It is rejected if the lease has ended.
    pub async fn keep_alive(&self, lease: LeaseId) -> Result<Session, RequestError> {
        let sent = Instant::now();
        let status = self.renew(&[lease]).await?.pop().ok_or(Rejection::LeaseNotFound(lease))?;
        Ok(Session::start(self, lease, Duration::from_millis(status.ttl_ms), sent))
    }
}

impl Session {
    fn start(client: &Client, lease: LeaseId, ttl: Duration, sent: Instant) -> Self {
        let (id, validity) = client.renewer.add(client, lease, ttl, sent);
        Self { registration: Arc::new(Registration { client: client.clone(), id, lease, ttl }), validity }
    }

    /// The lease.
    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.registration.lease
    }

    /// The lease's time to live.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.registration.ttl
    }

    /// The client that renews the lease.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.registration.client
    }

    /// The time before which the lease does not expire. Each renewal advances it.
    ///
    /// # Errors
    /// The session is lost.
    pub fn valid_until(&self) -> Result<std::time::Instant, LeaseLost> {
        self.validity.borrow().check().map(Instant::into_std)
    }

    /// Waits until the lease has ended, or may have. Cancel safe.
    pub async fn lost(&self) -> LeaseLost {
        loop {
            if let Err(lost) = self.renewed().await {
                return lost;
            }
        }
    }

    /// Waits for the next renewal. Cancel safe.
    ///
    /// # Errors
    /// The session is lost.
    pub async fn renewed(&self) -> Result<(), LeaseLost> {
        let mut validity = self.validity.clone();
        let before = validity.borrow_and_update().check()?;
        tokio::select! {
            Ok(()) = validity.changed() => {}
            () = sleep_until(before) => {}
        }
        validity.borrow().check().map(drop)
    }

    /// Ends the session, also for its clones, and revokes the lease. That deletes its keys and releases its locks
    /// at once, whereas the lease of a dropped session lasts until it expires.
    ///
    /// # Errors
    /// See [`RequestError`]. A lease that has already ended is not an error.
    pub async fn close(self) -> Result<(), RequestError> {
        self.client().renewer.remove(self.registration.id);
        match self.client().revoke(self.lease()).await {
            Err(error) if error.rejection() != Some(Rejection::LeaseNotFound(self.lease())) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
