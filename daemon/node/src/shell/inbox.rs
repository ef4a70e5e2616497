//! The events that the owner has taken from its queues and not handled yet.

use std::collections::VecDeque;
use std::vec::IntoIter;

use tokio::sync::mpsc;

use crate::shared::Event;

/// The maximum number of requests and messages to take before their effects are executed.
pub(super) const BATCH: usize = 1024;

/// Events in the order in which they came.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The rest of the events that a client had sent together.
    together: IntoIter<Event>,
    events: VecDeque<Event>,
}

impl Inbox {
    pub(super) fn is_empty(&self) -> bool {
        self.together.len() == 0 && self.events.is_empty()
    }

    /// Adds an event.
    pub(super) fn add(&mut self, event: Event) {
        self.events.push_back(event);
    }

    /// Adds the events that are in the queue now, up to a batch. Returns their number.
    pub(super) fn add_all(&mut self, queue: &mut mpsc::Receiver<Event>) -> usize {
        let (mut requests, before) = (0, self.events.len());
        while requests < BATCH
            && let Ok(event) = queue.try_recv()
        {
            requests += event.requests();
            self.events.push_back(event);
        }
        self.events.len() - before
    }
}

impl Iterator for Inbox {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        if let Some(event) = self.together.next() {
            return Some(event);
        }
        match self.events.pop_front()? {
            Event::Batch(events) => {
                self.together = events.into_iter();
                self.next()
            }
            event => Some(event),
        }
    }
}
