//! Decides when a statement stops waiting for the turns of others. The holder of a turn counts as having locked
//! every row.

use std::time::Duration;

use super::locks::timed_out;
use crate::core::turn::{OpenTurn, TurnPurpose};
use crate::sql::Locking;
use crate::wire::Message;

/// How long one turn may delay `NOWAIT` and `SKIP LOCKED`. Shorter turns are waited for, or such statements would
/// never succeed in a busy cluster.
const PATIENCE: Duration = Duration::from_millis(250);

/// How long one turn may delay a `SKIP LOCKED` that has to fail, which its client does not expect.
const PATIENCE_BEFORE_ERROR: Duration = Duration::from_secs(1);

/// The wait of one statement.
#[derive(Debug)]
pub(super) struct Wait {
    limits: Locking,
    /// Its command tag if it can skip all rows.
    tag: Option<&'static str>,
    /// The position of the turn that it waits for, and for how long it had waited before that.
    blocker: Option<(u64, Duration)>,
}

/// How a statement gives up.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Surrender {
    Skips(&'static str),
    Fails(Message),
}

impl Wait {
    /// `timeouts` are the session's `lock_timeout` and `statement_timeout`. Those of the statement take precedence.
    pub(super) fn new(
        mut limits: Locking,
        timeouts: [Option<Duration>; 2],
        tag: Option<&'static str>,
    ) -> Self {
        limits.lock_timeout = limits.lock_timeout.or(timeouts[0]);
        limits.statement_timeout = limits.statement_timeout.or(timeouts[1]);
        Self { limits, tag, blocker: None }
    }

    pub(super) const fn has_limit(&self) -> bool {
        let Locking { has_nowait, skips, lock_timeout, statement_timeout, .. } = self.limits;
        has_nowait || skips || lock_timeout.is_some() || statement_timeout.is_some()
    }

    /// Checks the limits.
    pub(super) fn check(&mut self, waited: Duration, turn: Option<&OpenTurn>) -> Option<Surrender> {
        let Locking { has_nowait, skips, lock_timeout, statement_timeout, .. } = self.limits;
        if statement_timeout.is_some_and(|limit| waited >= limit) {
            return Some(Surrender::Fails(Message::error(
                "57014",
                "canceling statement due to statement timeout",
            )));
        }
        let turn = turn?;
        self.blocker.take_if(|(position, _)| *position != turn.position);
        let blocked = waited.saturating_sub(self.blocker.get_or_insert((turn.position, waited)).1);
        let is_late = lock_timeout.is_some_and(|limit| waited >= limit);
        let may_skip = match turn.purpose() {
            // No client can prolong it, so it is awaited like a write without a turn.
            TurnPurpose::OneMessage => false,
            TurnPurpose::RowLocks => skips,
            // An error ends many a worker for good, and this turn is unlikely to concern its jobs.
            TurnPurpose::Other => self.tag.is_some(),
        };
        if let Some(tag) = self.tag {
            return (is_late || may_skip && blocked >= PATIENCE).then_some(Surrender::Skips(tag));
        }
        if has_nowait && blocked >= PATIENCE || may_skip && blocked >= PATIENCE_BEFORE_ERROR {
            let error = Message::error(
                "55P03",
                "could not obtain lock, because another transaction has the turn to write",
            );
            return Some(Surrender::Fails(error.hint("Retry later. sequeld status names that transaction.")));
        }
        is_late.then(|| Surrender::Fails(timed_out()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn(position: u64, purpose: TurnPurpose) -> OpenTurn {
        OpenTurn { position, sender: 1, client: format!("ann{}", purpose.suffix()), seconds: 0 }
    }

    #[test]
    fn skip_locked_fails_only_behind_an_open_transaction_that_locks_rows() {
        for (purpose, tag, expected) in [
            (TurnPurpose::OneMessage, None, None),
            (TurnPurpose::OneMessage, Some("SELECT 0"), None),
            (TurnPurpose::Other, None, None),
            (TurnPurpose::Other, Some("SELECT 0"), Some(Surrender::Skips("SELECT 0"))),
        ] {
            let mut wait = Wait::new(Locking { skips: true, ..Locking::default() }, [None; 2], tag);
            let ends =
                [0, 9].map(|seconds| wait.check(Duration::from_secs(seconds), Some(&turn(1, purpose))));
            assert_eq!(ends, [None, expected], "{purpose:?}");
        }
    }

    /// When and how a wait ends within 10 s, if each turn lasts this many milliseconds.
    fn end(mut wait: Wait, length: u64) -> Option<(u64, String)> {
        (0..10_000_u64).find_map(|now| {
            match wait.check(
                Duration::from_millis(now),
                now.checked_div(length).map(|position| turn(position, TurnPurpose::RowLocks)).as_ref(),
            )? {
                Surrender::Skips(tag) => Some((now, tag.to_owned())),
                Surrender::Fails(error) => Some((now, error.code)),
            }
        })
    }

    #[test]
    fn a_long_turn_ends_an_impatient_wait_and_short_ones_only_a_timed_one() {
        let (plain, limit) = (Locking::default(), Some(Duration::from_millis(700)));
        let (nowait, skips) = (Locking { has_nowait: true, ..plain }, Locking { skips: true, ..plain });
        for (limits, timeouts, tag, length, expected) in [
            (plain, [None; 2], None, 9_000, None),
            (nowait, [None; 2], None, 9_000, Some((250, "55P03"))),
            (nowait, [None; 2], None, 200, None),
            (skips, [None; 2], Some("SELECT 0"), 9_000, Some((250, "SELECT 0"))),
            (skips, [None; 2], None, 9_000, Some((1_000, "55P03"))),
            (plain, [limit, None], None, 200, Some((700, "55P03"))),
            (plain, [limit, None], None, 0, None),
            (plain, [None, limit], None, 0, Some((700, "57014"))),
        ] {
            let expected = expected.map(|(time, how)| (time, how.to_owned()));
            assert_eq!(end(Wait::new(limits, timeouts, tag), length), expected, "{limits:?} {timeouts:?}");
        }
    }
}
