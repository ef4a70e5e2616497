//! The figures behind the security metrics of a server.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

/// The security figures of a server at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Statistics {
    /// Open connections without TLS.
    pub plain_connections: u64,
    /// Open connections without a login.
    pub anonymous_connections: u64,
    /// TLS handshakes in progress.
    pub open_handshakes: u64,
    /// TLS handshakes that have failed.
    pub failed_handshakes: u64,
    /// Logins that have failed.
    pub failed_logins: u64,
    /// Connections and requests that were refused for lack of a right.
    pub refusals: u64,
    /// Changes of files that could not be loaded.
    pub failed_reloads: u64,
    /// Audit records that were not written.
    pub dropped_audit_records: u64,
    /// When this server's certificate expires, or its authority if that is earlier.
    pub certificate_expiry: Option<SystemTime>,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    plain_connections: AtomicU64,
    anonymous_connections: AtomicU64,
    pub(crate) open_handshakes: AtomicU64,
    pub(crate) failed_handshakes: AtomicU64,
    pub(crate) failed_logins: AtomicU64,
    pub(crate) refusals: AtomicU64,
    pub(crate) failed_reloads: AtomicU64,
    dropped_audit_records: AtomicU64,
}

impl Counters {
    pub(crate) fn drop_audit_record(&self) {
        self.dropped_audit_records.fetch_add(1, Relaxed);
    }

    pub(crate) fn read(&self, certificate_expiry: Option<SystemTime>) -> Statistics {
        Statistics {
            plain_connections: self.plain_connections.load(Relaxed),
            anonymous_connections: self.anonymous_connections.load(Relaxed),
            open_handshakes: self.open_handshakes.load(Relaxed),
            failed_handshakes: self.failed_handshakes.load(Relaxed),
            failed_logins: self.failed_logins.load(Relaxed),
            refusals: self.refusals.load(Relaxed),
            failed_reloads: self.failed_reloads.load(Relaxed),
            dropped_audit_records: self.dropped_audit_records.load(Relaxed),
            certificate_expiry,
        }
    }
}

/// Counts a connection as plain or anonymous until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct ConnectionGuard {
    counters: Arc<Counters>,
    plain: u64,
    anonymous: u64,
}

impl ConnectionGuard {
    pub(crate) fn new(counters: Arc<Counters>, is_plain: bool, is_anonymous: bool) -> Self {
        let (plain, anonymous) = (u64::from(is_plain), u64::from(is_anonymous));
        counters.plain_connections.fetch_add(plain, Relaxed);
        counters.anonymous_connections.fetch_add(anonymous, Relaxed);
        Self { counters, plain, anonymous }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.counters.plain_connections.fetch_sub(self.plain, Relaxed);
        self.counters.anonymous_connections.fetch_sub(self.anonymous, Relaxed);
    }
}

/// Counts a handshake as in progress until it is dropped.
pub(crate) struct HandshakeGuard<'a>(&'a Counters);

impl<'a> HandshakeGuard<'a> {
    pub(crate) fn new(counters: &'a Counters) -> Self {
        counters.open_handshakes.fetch_add(1, Relaxed);
        Self(counters)
    }
}

impl Drop for HandshakeGuard<'_> {
    fn drop(&mut self) {
        self.0.open_handshakes.fetch_sub(1, Relaxed);
    }
}
