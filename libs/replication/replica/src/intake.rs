//! Tracks a shell's progress through its clients' requests. A lease or a session must not expire while its
//! renewal waits in a queue, so timeouts follow the intake and not the clock.

use crate::time::Timestamp;

/// Follows one mark at a time through a queue of requests.
#[derive(Debug, Default)]
pub struct Intake {
    /// When the mark was set, and how many requests are still ahead of it.
    mark: Option<(Timestamp, usize)>,
    is_blocked: bool,
}

impl Intake {
    /// Sets a mark behind the `queued` requests, unless one is set.
    pub fn mark(&mut self, now: Timestamp, queued: usize) {
        self.mark.get_or_insert((now, queued));
    }

    /// Whether backpressure stops the queue. When that ends, the mark moves behind all that has arrived since.
    pub fn set_blocked(&mut self, is_blocked: bool, queued: usize) {
        let has_resumed = std::mem::replace(&mut self.is_blocked, is_blocked) && !is_blocked;
        if has_resumed && let Some((_, ahead)) = &mut self.mark {
            *ahead = queued;
        }
    }

    /// Records that this many requests have left the queue.
    pub const fn taken(&mut self, count: usize) {
        if let Some((_, ahead)) = &mut self.mark {
            *ahead = ahead.saturating_sub(count);
        }
    }

    /// Removes the mark if no request is ahead of it, and returns its time.
    pub fn pass(&mut self) -> Option<Timestamp> {
        self.mark.take_if(|(_, ahead)| *ahead == 0 && !self.is_blocked).map(|(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_waits_for_earlier_requests_only() {
        let mut intake = Intake::default();
        intake.mark(Timestamp::ZERO, 2);
        intake.taken(1);
        intake.mark(Timestamp::MAX, 9);
        assert_eq!(intake.pass(), None);
        intake.taken(1);
        assert_eq!([intake.pass(), intake.pass()], [Some(Timestamp::ZERO), None]);
    }

    #[test]
    fn a_mark_also_waits_for_what_arrived_under_backpressure() {
        let mut intake = Intake::default();
        intake.set_blocked(true, 0);
        intake.mark(Timestamp::ZERO, 0);
        assert_eq!(intake.pass(), None);
        intake.set_blocked(false, 1);
        assert_eq!(intake.pass(), None);
        intake.taken(1);
        assert_eq!(intake.pass(), Some(Timestamp::ZERO));
    }
}
