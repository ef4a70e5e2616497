//! The errors of locks.

use std::fmt::Display;
use std::time::Duration;

use super::WriteOutcome;
use super::calls::MAX_CALLS;
use crate::core::Answer;
use crate::core::locks::{Denial, MAX_LOCKS};
use crate::wire::{Message, error_field};

const WRAP: &str =
    "Recreate its function or view through sequeld. In dynamic SQL, call it with the schema sequel.";

pub(in crate::server::front) fn timed_out() -> Message {
    Message::error("55P03", "canceling statement due to lock timeout")
}

/// The form of an error that ends a session in place of a response, which may have been that of a write.
pub(in crate::server::front) fn fatal(error: Message, write: Option<WriteOutcome>) -> Message {
    let (code, outcome) = match write {
        None => ("08006", ""),
        Some(WriteOutcome::Committed) => ("08006", "; the last write is committed"),
        Some(WriteOutcome::Unknown) => ("08007", "; the outcome of the last write is unknown"),
    };
    Message { code: code.to_owned(), message: error.message + outcome, ..error }
}

pub(super) fn lost() -> Message {
    Message::error("08006", "terminating connection because its advisory locks are lost")
        .hint("This server was cut off from ZooKeeper. Reconnect, and take the locks again.")
}

pub(super) fn hung(time: Duration) -> Message {
    Message::error(
        "08006",
        format!("terminating connection because its database has not answered for {time:?}"),
    )
    .hint("Its advisory locks are released. Connect to another server, and take them again.")
}

/// Replaces the error of a wrapper that the applier has called outside of a turn.
pub(in crate::server::front) fn explain_reply(mut answer: Answer) -> Answer {
    if let Answer::Reply(reply) = &mut answer
        && reply.failed
        && let Some(last) = reply.frames.last_mut()
        && crate::core::outcomes::frames(last)
            .any(|(tag, body)| tag == b'E' && error_field(body, b'M') == Some("sequeld: lock without a turn"))
    {
        *last = Message::error(
            "0A000",
            "this write uses an advisory lock, and so needs a turn; nothing was written",
        )
        .hint("Send BEGIN before it, in a message of its own. --turn-timeout must not be 0s.")
        .bytes();
    }
    answer
}

pub(super) fn denied(denial: Denial) -> Message {
    match denial {
        Denial::Busy => unwrapped(),
        Denial::Deadlock => Message::error("40P01", "deadlock detected")
            .hint("The holder of this advisory lock waits for one that this session holds."),
        Denial::Full => {
            Message::error("53200", format!("sessions hold or await {MAX_LOCKS} advisory locks already"))
                .hint("That is the limit for all servers together. Release locks sooner.")
        }
    }
}

pub(super) fn blocks_writes() -> Message {
    Message::error(
        "40P01",
        "deadlock detected: all writes wait for this transaction, which waits for an advisory lock",
    )
    .hint("Retry the transaction. To avoid this, take the lock before the first write.")
}

pub(super) fn unwrapped() -> Message {
    Message::error(
        "55P03",
        "an advisory lock was taken on this server only, and another session may have held it",
    )
    .hint(WRAP)
}

pub(super) fn unchecked() -> Message {
    Message::error("0A000", "an advisory lock would be taken on this server only").hint(WRAP)
}

pub(super) fn unavailable(reason: impl Display) -> Message {
    Message::error("57P03", format!("advisory locks are not available: {reason}"))
}

pub(super) fn too_many_calls() -> Message {
    Message::error("54000", format!("a statement calls advisory lock functions more than {MAX_CALLS} times"))
}
