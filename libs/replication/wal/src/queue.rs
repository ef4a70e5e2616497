//! The bounded queue between the submitting thread and the writing thread.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

/// An item with its size in bytes.
#[derive(Debug)]
struct SizedItem<I> {
    item: I,
    bytes: usize,
}

#[derive(Debug)]
struct State<I> {
    items: VecDeque<SizedItem<I>>,
    bytes: usize,
    closed: bool,
    /// Whether the consumer waits for items. Waking it costs a system call even if it does not wait.
    consumer_waits: bool,
    /// Whether the producer waits for space.
    producer_waits: bool,
}

/// A queue that is bounded both in items and in bytes. An empty queue accepts any item, so that none is
/// permanently too large.
#[derive(Debug)]
pub(crate) struct Queue<I> {
    max_items: usize,
    max_bytes: usize,
    state: Mutex<State<I>>,
    changed: Condvar,
}

/// Whether the queue would accept an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    Free,
    Full,
    Closed,
}

impl<I> State<I> {
    fn capacity(&self, bytes: usize, max_items: usize, max_bytes: usize) -> Capacity {
        if self.closed {
            Capacity::Closed
        } else if self.items.is_empty()
            || (self.items.len() < max_items && self.bytes.saturating_add(bytes) <= max_bytes)
        {
            Capacity::Free
        } else {
            Capacity::Full
        }
    }
}

impl<I> Queue<I> {
    pub(crate) fn new(max_items: usize, max_bytes: usize) -> Queue<I> {
        let state = State {
            items: VecDeque::new(),
            bytes: 0,
            closed: false,
            consumer_waits: false,
            producer_waits: false,
        };
        Queue { max_items, max_bytes, state: Mutex::new(state), changed: Condvar::new() }
    }

    pub(crate) fn capacity(&self, bytes: usize) -> Capacity {
        self.state.lock().capacity(bytes, self.max_items, self.max_bytes)
    }

    /// Like [`Queue::capacity`], but waits while the queue is full.
    pub(crate) fn wait_for_capacity(&self, bytes: usize) -> Capacity {
        let mut state = self.state.lock();
        loop {
            match state.capacity(bytes, self.max_items, self.max_bytes) {
                Capacity::Full => {
                    state.producer_waits = true;
                    self.changed.wait(&mut state);
                }
                capacity => return capacity,
            }
        }
    }

    /// Adds an item that fits. With a single producer, space that was seen before is still available. A
    /// closed queue drops the item.
    pub(crate) fn push(&self, item: I, bytes: usize) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        state.bytes += bytes;
        state.items.push_back(SizedItem { item, bytes });
        let is_awaited = std::mem::take(&mut state.consumer_waits);
        // The woken thread needs the lock first.
        drop(state);
        if is_awaited {
            self.changed.notify_all();
        }
    }

    /// Waits for items and takes them in order: at least one, and more as long as their total size is at most
    /// `max_bytes`. `None` once the queue is closed and empty.
    pub(crate) fn take(&self, max_bytes: usize) -> Option<Vec<I>> {
        let mut state = self.state.lock();
        while state.items.is_empty() {
            if state.closed {
                return None;
            }
            state.consumer_waits = true;
            self.changed.wait(&mut state);
        }
        let mut taken = Vec::new();
        let mut sum = 0;
        while let Some(next) = state.items.front() {
            if !taken.is_empty() && sum + next.bytes > max_bytes {
                break;
            }
            sum += next.bytes;
            taken.extend(state.items.pop_front().map(|next| next.item));
        }
        state.bytes -= sum;
        if std::mem::take(&mut state.producer_waits) {
            self.changed.notify_all();
        }
        Some(taken)
    }

    /// Accepts no more items. Those in the queue can still be taken.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_all();
    }

    /// Closes the queue and drops its items.
    pub(crate) fn abandon(&self) {
        let dropped = {
            let mut state = self.state.lock();
            state.closed = true;
            state.bytes = 0;
            std::mem::take(&mut state.items)
        };
        self.changed.notify_all();
        drop(dropped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_and_bytes_are_bounded_but_an_empty_queue_takes_anything() {
        let queue = Queue::new(2, 10);
        assert_eq!(queue.capacity(1000), Capacity::Free);
        queue.push('a', 8);
        assert_eq!(queue.capacity(3), Capacity::Full);
        assert_eq!(queue.capacity(2), Capacity::Free);
        queue.push('b', 1);
        assert_eq!(queue.capacity(0), Capacity::Full);
        assert_eq!(queue.take(100), Some(vec!['a', 'b']));
        assert_eq!(queue.capacity(0), Capacity::Free);
    }

    #[test]
    fn a_take_stops_at_its_limit_but_returns_at_least_one_item() {
        let queue = Queue::new(10, 100);
        for (item, bytes) in [('a', 30), ('b', 5), ('c', 5), ('d', 1)] {
            queue.push(item, bytes);
        }
        assert_eq!(queue.take(10), Some(vec!['a']));
        assert_eq!(queue.take(10), Some(vec!['b', 'c']));
        assert_eq!(queue.take(10), Some(vec!['d']));
    }

    #[test]
    fn a_closed_queue_is_drained_and_an_abandoned_one_is_not() {
        let queue = Queue::new(10, 100);
        queue.push('a', 1);
        queue.close();
        queue.push('b', 1);
        assert_eq!(queue.capacity(1), Capacity::Closed);
        assert_eq!(queue.take(10), Some(vec!['a']));
        assert_eq!(queue.take(10), None);

        let queue = Queue::new(10, 100);
        queue.push('a', 1);
        queue.abandon();
        assert_eq!(queue.take(10), None);
    }
}
