//! Decides when a statement stops waiting for the turns of others. A session that has the turn counts as having
//! locked every row.

use std::time::Duration;

use super::locks::timed_out;
use crate::core::turn::OpenTurn;
use crate::sql::Locking;
use crate::wire::Message;

/// How long one turn may delay `NOWAIT`. Shorter turns are waited for, or such statements would never succeed in a
/// busy cluster.
const PATIENCE: Duration = Duration::from_millis(250);

/// The wait of one statement.
#[derive(Debug)]
pub(super) struct Wait {
    limits: Locking,
    /// The position of the turn that it waits for, and for how long it had waited before that.
    blocker: Option<(u64, Duration)>,
}

impl Wait {
    /// `timeouts` are the session's `lock_timeout` and `statement_timeout`. Those of the statement take precedence.
    pub(super) fn new(mut limits: Locking, timeouts: [Option<Duration>; 2]) -> Self {
        limits.lock_timeout = limits.lock_timeout.or(timeouts[0]);
        limits.statement_timeout = limits.statement_timeout.or(timeouts[1]);
        Self { limits, blocker: None }
    }

    /// Gives it the `statement_timeout` of this many statements.
    pub(super) fn for_statements(mut self, count: usize) -> Self {
        let count = u32::try_from(count.max(1)).unwrap_or(u32::MAX);
        self.limits.statement_timeout =
            self.limits.statement_timeout.map(|limit| limit.saturating_mul(count));
        self
    }

    /// The error with which it gives up, if a limit has passed.
    pub(super) fn check(&mut self, waited: Duration, turn: Option<&OpenTurn>) -> Option<Message> {
        let Locking { has_nowait, lock_timeout, statement_timeout, .. } = self.limits;
        if statement_timeout.is_some_and(|limit| waited >= limit) {
            return Some(Message::error("57014", "canceling statement due to statement timeout"));
        }
        // A write may be running itself in a batch.
        let turn = turn.filter(|turn| !turn.is_batch())?;
        self.blocker.take_if(|(position, _)| *position != turn.position);
        let blocked = waited.saturating_sub(self.blocker.get_or_insert((turn.position, waited)).1);
        if has_nowait && blocked >= PATIENCE {
            let message = "could not obtain lock, because another transaction has the turn to write";
            return Some(
                Message::error("55P03", message).hint("Retry later. sequeld status names that transaction."),
            );
        }
        lock_timeout.is_some_and(|limit| waited >= limit).then(timed_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::turn::BATCH;

    #[test]
    fn a_wait_ends_by_its_limits_and_skip_locked_has_none() {
        let (none, second) = (Locking::default(), Duration::from_secs(1));
        for (limits, timeouts, client, expected) in [
            (Locking { skips: true, ..none }, [None, None], "a session", None),
            (Locking { has_nowait: true, ..none }, [None, None], "a session", Some("55P03")),
            (Locking { has_nowait: true, ..none }, [None, None], BATCH, None),
            (none, [Some(second), None], "a session", Some("55P03")),
            (none, [Some(second), None], BATCH, None),
            (none, [None, Some(second)], BATCH, Some("57014")),
        ] {
            let turn = OpenTurn { position: 1, sender: 1, client: client.to_owned(), seconds: 0 };
            let mut wait = Wait::new(limits, timeouts);
            assert_eq!(wait.check(Duration::ZERO, Some(&turn)), None);
            assert_eq!(
                wait.check(second, Some(&turn)).map(|error| error.code).as_deref(),
                expected,
                "{limits:?}"
            );
        }
    }
}
