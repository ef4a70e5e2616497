//! The queue of events, in the order of time. Events of one moment keep the order in which they were
//! scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Scheduled events.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    /// Time, sequence number, and index in `events`.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<T>>,
    free: Vec<usize>,
    scheduled: u64,
}

impl<T> Queue<T> {
    pub(crate) const fn new() -> Self {
        Self { order: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), scheduled: 0 }
    }

    pub(crate) fn push(&mut self, time: u64, event: T) {
        self.scheduled += 1;
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        self.order.push(Reverse((time, self.scheduled, place)));
    }

    /// The next event and its time, unless that is after `end`.
    pub(crate) fn pop_until(&mut self, end: u64) -> Option<(u64, T)> {
        let Reverse((time, _, place)) = *self.order.peek().filter(|first| first.0.0 <= end)?;
        self.order.pop();
        self.free.push(place);
        Some((time, self.events[place].take().expect("it is in the order once")))
    }
}
