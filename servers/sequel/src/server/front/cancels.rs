//! Decides which cancel requests reach the database. They need no login, and each costs a connection there.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::rights::Rights;

/// The length and the code of a `CancelRequest`. The key of the session follows.
const HEADER: usize = 8;

/// The keys of the open sessions.
#[derive(Debug)]
pub struct Cancels {
    /// The hash is keyed at random, so the time of a lookup does not help to guess a key.
    sessions: Mutex<HashMap<Key, (Rights, Arc<Notify>)>>,
    turns: Semaphore,
}

/// The body of a `BackendKeyData`.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key(Vec<u8>);

impl std::fmt::Debug for Key {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Key(..)")
    }
}

impl Default for Cancels {
    fn default() -> Self {
        Self { sessions: Mutex::default(), turns: Semaphore::new(Self::MAX_FORWARDED) }
    }
}

impl Cancels {
    /// The number of requests that are forwarded at once. Further ones wait.
    pub const MAX_FORWARDED: usize = 4;

    /// Accepts requests with this key until the result is dropped.
    pub(super) fn register(&self, key: &[u8], rights: Rights) -> Registration<'_> {
        let key = Key(key.to_vec());
        let cancelled = Arc::default();
        self.sessions.lock().insert(key.clone(), (rights, Arc::clone(&cancelled)));
        Registration { cancels: self, key, cancelled }
    }

    /// Waits for the turn of a request, and returns the rights of its session. `None` at once if it names no
    /// open session.
    pub(super) async fn admit(&self, request: &[u8]) -> Option<(Rights, SemaphorePermit<'_>)> {
        let (rights, cancelled) = self.sessions.lock().get(&Key(request.get(HEADER..)?.to_vec()))?.clone();
        cancelled.notify_waiters();
        Some((rights, self.turns.acquire().await.ok()?))
    }
}

/// Keeps the key of a session valid.
pub(super) struct Registration<'a> {
    cancels: &'a Cancels,
    key: Key,
    cancelled: Arc<Notify>,
}

impl Registration<'_> {
    /// Notifies a session that waits for something other than its database.
    pub(super) fn cancelled(&self) -> Arc<Notify> {
        Arc::clone(&self.cancelled)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.cancels.sessions.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_keys_of_open_sessions_are_forwarded_and_few_at_once() {
        let cancels = Cancels::default();
        let admit = |key: &[u8]| cancels.admit(&[&[0; HEADER], key].concat()).now_or_never();
        let session = cancels.register(b"12345678", Rights::Read);
        let mut turns: Vec<_> =
            (0..Cancels::MAX_FORWARDED).map(|_| admit(b"12345678").flatten().expect("a turn")).collect();
        assert!(admit(b"12345678").is_none(), "it waits");
        for key in ["", "1234", "12345679", "123456789"] {
            assert!(matches!(admit(key.as_bytes()), Some(None)), "{key}");
        }
        turns.pop();
        assert!(matches!(admit(b"12345678"), Some(Some((Rights::Read, _)))));
        drop(session);
        assert!(matches!(admit(b"12345678"), Some(None)));
    }
}
