//! Assigns sequence numbers to a client's requests, and tracks which are finished.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorumkv_protocol::{ClientId, RequestId};

/// Allocates the request ids of one client. Its *floor* is the lowest number that may still be retried.
#[derive(Debug)]
pub struct Sequences {
    client: ClientId,
    unfinished: Mutex<OpenRequests>,
}

#[derive(Debug)]
struct OpenRequests {
    /// The next number to allocate.
    next: u64,
    /// Which of the numbers from the floor on are finished.
    finished: VecDeque<bool>,
}

impl OpenRequests {
    fn floor(&self) -> u64 {
        self.next - self.finished.len() as u64
    }
}

impl Sequences {
    /// The sequences of a client that has sent nothing yet.
    pub fn new(client: ClientId) -> Arc<Self> {
        Arc::new(Self { client, unfinished: Mutex::new(OpenRequests { next: 1, finished: VecDeque::new() }) })
    }

    /// Begins a new request. It is finished when its ticket is dropped.
    pub fn begin(self: &Arc<Self>) -> Ticket {
        let mut unfinished = self.lock();
        let sequence = unfinished.next;
        unfinished.next += 1;
        unfinished.finished.push_back(false);
        drop(unfinished);
        Ticket { sequences: Arc::clone(self), sequence }
    }

    /// The lowest number that may still be sent. All requests below it were answered or abandoned by their
    /// callers.
    pub fn floor(&self) -> u64 {
        self.lock().floor()
    }

    /// The number of the next request.
    pub(crate) fn next(&self) -> u64 {
        self.lock().next
    }

    fn finish(&self, sequence: u64) {
        let mut unfinished = self.lock();
        let place = sequence - unfinished.floor();
        if let Some(finished) =
            usize::try_from(place).ok().and_then(|place| unfinished.finished.get_mut(place))
        {
            *finished = true;
        }
        while unfinished.finished.pop_front_if(|finished| *finished).is_some() {}
    }

    /// Nothing panics while the lock is held, so a poisoned one is still sound.
    fn lock(&self) -> MutexGuard<'_, OpenRequests> {
        self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that may still be sent.
#[derive(Debug)]
pub struct Ticket {
    sequences: Arc<Sequences>,
    sequence: u64,
}

impl Ticket {
    /// The identity that each attempt at this request carries.
    pub fn id(&self) -> RequestId {
        RequestId { client: self.sequences.client, sequence: self.sequence }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.sequences.finish(self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_the_oldest_unfinished_request_in_whatever_order_they_finish() {
        let sequences = Sequences::new(ClientId::new(1));
        assert_eq!(sequences.floor(), 1);
        let (first, second, third) = (sequences.begin(), sequences.begin(), sequences.begin());
        assert_eq!([first.id().sequence, second.id().sequence, third.id().sequence], [1, 2, 3]);
        drop(second);
        assert_eq!(sequences.floor(), 1);
        drop(first);
        assert_eq!(sequences.floor(), 3);
        drop(third);
        assert_eq!(sequences.floor(), 4);
    }

    #[test]
    fn the_floor_never_passes_an_open_request_under_concurrency() {
        let sequences = Sequences::new(ClientId::new(1));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..2_000 {
                        let ticket = sequences.begin();
                        assert!(sequences.floor() <= ticket.id().sequence);
                    }
                });
            }
        });
        assert_eq!(sequences.floor(), 8_001);
    }
}
