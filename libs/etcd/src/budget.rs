//! Bounds on memory that calls share.
//!
//! The pools of `quorumkv_links::budget` do not fit here. They grant a size that is known in advance, whereas a
//! response grows while it is built: its charge must be able to grow, shrink and overdraw.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A number of bytes for a node, or for one of its connections.
///
/// One charge at a time may overdraw a budget, by any amount. So a message that is larger than the budget still
/// gets through, and the holders of charges cannot all wait for each other.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    overdrawn: AtomicBool,
    /// Charges wait in order, so that a release wakes only the first.
    queue: tokio::sync::Mutex<()>,
    awaited: AtomicBool,
    released: Notify,
    refused: Mutex<Option<Instant>>,
}

/// The budgets of a connection and of its node, from both of which each charge is taken.
#[derive(Debug)]
pub(crate) struct Account([Arc<Budget>; 2]);

/// Reserved memory. Dropping it releases it.
#[derive(Debug)]
pub struct Charge {
    account: Arc<Account>,
    parts: [Part; 2],
}

/// The part of a charge that is taken from one budget.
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
            queue: tokio::sync::Mutex::new(()),
            awaited: AtomicBool::new(false),
            released: Notify::new(),
            refused: Mutex::new(None),
        })
    }

    /// Whether a charge is waiting, or one was refused within this time.
    pub(crate) fn is_short(&self, within: Duration) -> bool {
        let refused = *self.refused.lock();
        self.awaited.load(SeqCst) || refused.is_some_and(|at| at.elapsed() < within)
    }

    /// Small charges have a quarter more, so that they do not queue behind large ones.
    const fn limit_for(&self, bytes: usize) -> usize {
        if bytes <= self.limit / 128 { self.limit.saturating_add(self.limit / 4) } else { self.limit }
    }

    fn try_add(&self, part: &mut Part, bytes: usize, limit: usize) -> bool {
        if part.overdraft || bytes <= part.bytes {
            return true;
        }
        let add = |used: usize| used.checked_add(bytes - part.bytes).filter(|&sum| sum <= limit);
        self.used.fetch_update(SeqCst, SeqCst, add).map(|_| part.bytes = bytes).is_ok()
    }

    fn try_overdraw(&self, part: &mut Part) -> bool {
        if self.overdrawn.swap(true, SeqCst) {
            return false;
        }
        // The overdraft covers the whole charge, which leaves the limit to smaller ones.
        self.lower(part, 0);
        part.overdraft = true;
        true
    }

    fn try_raise(&self, part: &mut Part, bytes: usize) -> bool {
        // The next overdraft belongs to the first in the queue, which could starve otherwise.
        if self.try_add(part, bytes, self.limit_for(bytes))
            || (!self.awaited.load(SeqCst) && self.try_overdraw(part))
        {
            return true;
        }
        *self.refused.lock() = Some(Instant::now());
        false
    }

    async fn raise(&self, part: &mut Part, bytes: usize) {
        struct Waiter<'a>(&'a AtomicBool);
        impl Drop for Waiter<'_> {
            fn drop(&mut self) {
                self.0.store(false, SeqCst);
            }
        }
        if self.try_raise(part, bytes) {
            return;
        }
        let _turn = self.queue.lock().await;
        self.awaited.store(true, SeqCst);
        let _waiter = Waiter(&self.awaited);
        while !(self.try_add(part, bytes, self.limit_for(bytes)) || self.try_overdraw(part)) {
            self.released.notified().await;
        }
    }

    /// An overdraft ends only when the charge is lowered to nothing.
    fn lower(&self, part: &mut Part, bytes: usize) {
        if part.overdraft && bytes == 0 {
            part.overdraft = false;
            self.overdrawn.store(false, SeqCst);
        } else if bytes < part.bytes {
            self.used.fetch_sub(part.bytes - bytes, SeqCst);
            part.bytes = bytes;
        } else {
            return;
        }
        if self.awaited.load(SeqCst) {
            self.released.notify_one();
        }
    }
}

impl Account {
    pub(crate) fn new(limit: usize, node: &Arc<Budget>) -> Arc<Self> {
        Arc::new(Self([Budget::new(limit), Arc::clone(node)]))
    }

    pub(crate) fn charge(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), parts: Default::default() }
    }

    /// Waits until the connection's own budget could give so many bytes.
    pub(crate) async fn room(&self, bytes: usize) {
        let (connection, mut part) = (&self.0[0], Part::default());
        connection.raise(&mut part, bytes).await;
        connection.lower(&mut part, 0);
    }
}

impl Charge {
    /// Raises the charge to `bytes` in all, unless other calls have the memory.
    #[must_use]
    pub fn try_raise(&mut self, bytes: usize) -> bool {
        self.parts().all(|(budget, part)| budget.try_raise(part, bytes))
    }

    /// Raises the charge to `bytes` in all. If it has to wait, it holds nothing of the node's budget meanwhile.
    pub(crate) async fn raise(&mut self, bytes: usize) {
        if self.try_raise(bytes) {
            return;
        }
        self.lower(0);
        for (budget, part) in self.account.0.iter().zip(&mut self.parts) {
            budget.raise(part, bytes).await;
        }
    }

    /// Sets the charge to the size of something that exists already, for which waiting would save nothing. To that
    /// end it may fill a budget to twice its limit.
    pub(crate) fn try_settle(&mut self, bytes: usize) -> bool {
        self.lower(bytes);
        self.parts().all(|(budget, part)| {
            budget.try_raise(part, bytes) || budget.try_add(part, bytes, budget.limit.saturating_mul(2))
        })
    }

    pub(crate) fn lower(&mut self, bytes: usize) {
        self.parts().for_each(|(budget, part)| budget.lower(part, bytes));
    }

    fn parts(&mut self) -> impl Iterator<Item = (&Arc<Budget>, &mut Part)> {
        self.account.0.iter().zip(&mut self.parts)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.lower(0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    fn take(account: &Arc<Account>, bytes: usize) -> Option<Charge> {
        let mut charge = account.charge();
        charge.try_raise(bytes).then_some(charge)
    }

    #[test]
    fn one_charge_may_have_any_size_and_leaves_the_limit_to_others() {
        let account = Account::new(10, &Budget::new(100));
        let mut large = take(&account, 8).unwrap();
        assert!(large.try_raise(1_000));
        let _small = take(&account, 10).unwrap();
        assert!(take(&account, 1).is_none());
        drop(large);
        assert!(take(&account, 1_000).is_some());
    }

    #[test]
    fn only_a_shortage_of_the_node_concerns_other_connections() {
        let (node, time) = (Budget::new(25), Duration::from_mins(1));
        let [first, second] = [(); 2].map(|()| Account::new(10, &node));
        let _held = [take(&first, 10).unwrap(), take(&first, 1_000).unwrap(), take(&second, 10).unwrap()];
        assert!(take(&first, 1).is_none() && !node.is_short(time));
        assert!(take(&second, 6).is_none() && node.is_short(time));
        assert!(take(&second, 5).is_some() && !node.is_short(Duration::ZERO));
    }

    #[test]
    fn small_charges_pass_when_large_ones_have_filled_the_budget() {
        let account = Account::new(usize::MAX, &Budget::new(1_280));
        let _large = [1_280, 5_000].map(|bytes| take(&account, bytes).unwrap());
        assert!(take(&account, 11).is_none());
        assert_eq!(std::iter::from_fn(|| take(&account, 10)).collect::<Vec<_>>().len(), 32);
    }

    #[test]
    fn a_waiting_charge_gets_the_next_overdraft() {
        let account = Account::new(10, &Budget::new(usize::MAX));
        let (held, mut charge) = (take(&account, 20), account.charge());
        let mut raised = pin!(charge.raise(30));
        assert!(raised.as_mut().now_or_never().is_none());
        drop(held);
        assert!(take(&account, 20).is_none());
        assert!(raised.now_or_never().is_some());
    }

    #[test]
    fn what_exists_already_may_fill_twice_the_limit() {
        let account = Account::new(10, &Budget::new(usize::MAX));
        let (_overdraft, mut charge) = (take(&account, 20), account.charge());
        assert!(charge.try_settle(20) && !charge.try_settle(21));
        assert!(charge.try_settle(4) && take(&account, 6).is_some() && take(&account, 7).is_none());
    }
}
