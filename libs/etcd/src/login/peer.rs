//! The client of one connection.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::token::Presented;
use super::user::User;
use crate::port::PortRules;
use crate::status::Status;

/// The calls that a connection may have in flight before its first login.
const CALLS_BEFORE_LOGIN: usize = 128;

/// The other side of a connection.
#[derive(Debug)]
pub struct Peer {
    address: SocketAddr,
    /// The rules of the address that it has connected to.
    pub(crate) rules: Arc<PortRules>,
    pub(crate) is_tls: bool,
    certified: Option<Arc<User>>,
    refusal: Option<Status>,
    logged_in: CancellationToken,
    /// The user of the last valid token. Most connections only ever have one.
    last: Mutex<Option<Arc<User>>>,
    login_permits: Arc<Semaphore>,
}

impl Peer {
    /// A client, with the user that its certificate names.
    #[must_use]
    pub fn new(address: SocketAddr, certified: Option<&str>) -> Arc<Self> {
        Arc::new(Self::with(address, certified, None))
    }

    /// The same at an address that has rules.
    #[must_use]
    pub fn at_port(
        address: SocketAddr,
        certified: Option<&str>,
        rules: Arc<PortRules>,
        is_tls: bool,
    ) -> Arc<Self> {
        Arc::new(Self { rules, is_tls, ..Self::with(address, certified, None) })
    }

    /// A client all of whose requests fail with this status.
    #[must_use]
    pub fn refused(address: SocketAddr, status: Status) -> Arc<Self> {
        Arc::new(Self::with(address, None, Some(status)))
    }

    fn with(address: SocketAddr, certified: Option<&str>, refusal: Option<Status>) -> Self {
        let peer = Self {
            address,
            certified: certified.map(|name| Arc::new(User::certified(name))),
            refusal,
            rules: Arc::default(),
            is_tls: false,
            logged_in: CancellationToken::new(),
            last: Mutex::new(None),
            login_permits: Arc::new(Semaphore::new(CALLS_BEFORE_LOGIN)),
        };
        if certified.is_some() {
            peer.note_login();
        }
        peer
    }

    /// Whether the client has shown a user's certificate, a correct password or a valid token.
    #[must_use]
    pub fn has_logged_in(&self) -> bool {
        self.logged_in.is_cancelled()
    }

    /// Waits until it [has logged in](Self::has_logged_in).
    pub async fn logged_in(&self) {
        self.logged_in.cancelled().await;
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) const fn certified(&self) -> Option<&Arc<User>> {
        self.certified.as_ref()
    }

    pub(crate) const fn refusal(&self) -> Option<&Status> {
        self.refusal.as_ref()
    }

    pub(crate) fn note_login(&self) {
        self.logged_in.cancel();
    }

    /// A permit for a call before the first login.
    pub(crate) fn take_login_permit(&self) -> Result<OwnedSemaphorePermit, Status> {
        Arc::clone(&self.login_permits).try_acquire_owned().map_err(|_| Status::TOO_MANY_REQUESTS)
    }

    /// The user of a token, if it is the last one that was valid on this connection.
    pub(crate) fn remembered(&self, token: &Presented) -> Option<Arc<User>> {
        let last = self.last.lock();
        last.as_ref().filter(|user| user.has_presented(token)).cloned()
    }

    pub(crate) fn remember(&self, user: &Arc<User>) {
        *self.last.lock() = Some(Arc::clone(user));
        self.note_login();
    }
}
