//! Responses that the server generates itself, instead of relaying them from the database.

use bytes::{BufMut, BytesMut};

use crate::core::Answer;
use crate::wire::{Frame, Message, WireError, error_field};

/// The error for a malformed message.
pub(super) fn malformed_message(error: WireError) -> Message {
    match error {
        WireError::Text => Message::error("22021", "statements must be encoded in UTF-8")
            .hint("Set client_encoding to UTF8."),
        WireError::Length(_) => {
            Message::error("54000", error.to_string()).hint("Split it into smaller messages.")
        }
        WireError::Short => Message::error("08P01", error.to_string()),
    }
}

pub(super) fn warning(message: String) -> Message {
    Message { severity: "WARNING", code: "01000".to_owned(), message, ..Message::default() }
}

/// The error for a write that needs a turn, in a session that cannot take one.
pub(super) fn interactive_write() -> Message {
    Message::error("0A000", "a transaction that is held open between messages can only read").hint(
        "This server has --turn-timeout 0s, which also refuses COPY FROM. Use autocommit, send the whole \
         transaction as one message (BEGIN; …; COMMIT), or call a function that does all of it.",
    )
}

/// The error for a query that turns out to write when it can no longer be repeated.
pub(super) fn rows_before_write() -> Message {
    Message::error("0A000", "statement returned rows before its first write").hint(
        "Let it write first, or put it into a statement that begins with WITH … AS (INSERT …), CALL or DO.",
    )
}

/// The warning for an error in the statements that a session repeats after its write.
pub(super) fn repetition_failed(error: &Frame) -> Message {
    let reason = error_field(error.body(), b'M').unwrap_or_default();
    warning(format!("the write was committed, but its session-level statements failed: {reason}"))
}

/// The error for a call that is neither ordered nor safe to try as a read.
pub(super) fn hidden_write() -> Message {
    Message::error("0A000", "this calls a function whose write or notification would be lost here")
        .hint("Call it with autocommit, as a user that may write.")
}

/// The error for a write that its own message rolls back.
pub(super) fn rolled_back() -> Message {
    Message::error("0A000", "a transaction that writes cannot end with ROLLBACK here; nothing was executed")
        .hint(
            "With PostgreSQL, use a savepoint to test a write: BEGIN; SAVEPOINT a; …; ROLLBACK TO a; COMMIT.",
        )
}

/// Forwards a statement's result, without the notices that the client already has. The simple protocol has no
/// `NoData` message.
pub(super) fn put_result(frames: &[u8], simple: bool, notices: &mut usize, out: &mut BytesMut) {
    let mut frames = BytesMut::from(frames);
    while let Ok(Some(frame)) = Frame::take(&mut frames) {
        match frame.tag() {
            b'n' if simple => {}
            b'N' if *notices > 0 => *notices -= 1,
            // The statement was executed, and its rows cannot be returned. Its command tag is only for the servers.
            b'E' => {
                out.put_slice(frame.bytes());
                break;
            }
            _ => out.put_slice(frame.bytes()),
        }
    }
    *notices = 0;
}

/// The error for a request without a result.
pub(super) fn refusal(answer: Answer) -> Message {
    match answer {
        Answer::Unknown(reason) => {
            Message::error("08007", format!("it is not known yet whether the write was executed: {reason}"))
                .hint("Use SET sequel.request = '<a name>' before a write to make retries idempotent.")
        }
        Answer::NotOrdered(reason) => Message::error("57P03", format!("nothing was executed: {reason}")),
        Answer::ResultLost | Answer::Reply(_) => Message::error(
            "08007",
            "the write was executed, but its result was lost because the database restarted",
        ),
    }
}

/// The error for statements whose barrier has failed. They have not run, whatever becomes of the barrier.
pub(super) fn failed_barrier(answer: Answer) -> Message {
    refusal(Answer::NotOrdered(match answer {
        Answer::Unknown(reason) | Answer::NotOrdered(reason) => {
            format!("the wait for earlier writes failed: {reason}")
        }
        Answer::ResultLost | Answer::Reply(_) => "the database has restarted".to_owned(),
    }))
}

/// Whether the database closes the connection after this message.
pub(super) fn is_fatal(message: &Frame) -> bool {
    message.tag() == b'E' && error_field(message.body(), b'V') == Some("FATAL")
}
