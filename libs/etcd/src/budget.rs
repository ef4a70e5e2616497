//! Bounds on memory that calls share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;

/// A number of bytes for a node, or for one of its connections.
///
/// One share at a time may overdraw a budget, by any amount. So a message that is larger than the budget still
/// gets through, and the holders of shares cannot all wait for each other.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    overdrawn: AtomicBool,
    waiters: AtomicUsize,
    released: Notify,
}

/// The budgets of a connection and of its node, from both of which each share is taken.
#[derive(Debug)]
pub(crate) struct Account([Arc<Budget>; 2]);

/// Reserved memory. Dropping it releases it.
#[derive(Debug)]
pub struct Share {
    account: Arc<Account>,
    parts: [Part; 2],
}

/// What a share holds of one budget.
#[derive(Debug, Default)]
struct Part {
    /// The bytes within the limit.
    bytes: usize,
    overdraft: bool,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            overdrawn: AtomicBool::new(false),
            waiters: AtomicUsize::new(0),
            released: Notify::new(),
        })
    }

    fn try_raise(&self, part: &mut Part, bytes: usize) -> bool {
        if part.overdraft || bytes <= part.bytes {
            return true;
        }
        let add = |used: usize| used.checked_add(bytes - part.bytes).filter(|&sum| sum <= self.limit);
        if self.used.fetch_update(SeqCst, SeqCst, add).is_ok() {
            part.bytes = bytes;
            return true;
        }
        if self.overdrawn.swap(true, SeqCst) {
            return false;
        }
        // The overdraft covers the whole share, which leaves the limit to smaller ones.
        self.release(part);
        part.overdraft = true;
        true
    }

    async fn raise(&self, part: &mut Part, bytes: usize) {
        struct Waiter<'a>(&'a AtomicUsize);
        impl Drop for Waiter<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        if self.try_raise(part, bytes) {
            return;
        }
        self.waiters.fetch_add(1, SeqCst);
        let _waiter = Waiter(&self.waiters);
        loop {
            let released = self.released.notified();
            if self.try_raise(part, bytes) {
                return;
            }
            released.await;
        }
    }

    fn release(&self, part: &mut Part) {
        match std::mem::take(part) {
            Part { overdraft: true, .. } => self.overdrawn.store(false, SeqCst),
            Part { bytes: 0, .. } => return,
            Part { bytes, .. } => drop(self.used.fetch_sub(bytes, SeqCst)),
        }
        if self.waiters.load(SeqCst) > 0 {
            self.released.notify_waiters();
        }
    }
}

impl Account {
    pub(crate) fn new(limit: usize, node: &Arc<Budget>) -> Arc<Self> {
        Arc::new(Self([Budget::new(limit), Arc::clone(node)]))
    }

    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share { account: Arc::clone(self), parts: Default::default() }
    }
}

impl Share {
    /// Raises the share to `bytes` in all, unless other calls have the memory.
    #[must_use]
    pub fn try_raise(&mut self, bytes: usize) -> bool {
        self.account.0.iter().zip(&mut self.parts).all(|(budget, part)| budget.try_raise(part, bytes))
    }

    /// Raises the share to `bytes` in all. If it has to wait, it holds nothing of the node's budget meanwhile.
    pub(crate) async fn raise(&mut self, bytes: usize) {
        if self.try_raise(bytes) {
            return;
        }
        self.release();
        for (budget, part) in self.account.0.iter().zip(&mut self.parts) {
            budget.raise(part, bytes).await;
        }
    }

    pub(crate) fn release(&mut self) {
        for (budget, part) in self.account.0.iter().zip(&mut self.parts) {
            budget.release(part);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.release();
    }
}
