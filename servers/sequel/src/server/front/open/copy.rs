//! `COPY … FROM STDIN`. Its data goes to the session's database.

use bytes::BufMut;

use super::{Stage, Steps};
use crate::core::changes::MAX_CHANGES;
use crate::server::front::group::End;
use crate::server::front::session::{Session, State};
use crate::wire::{Frame, empty, frame, put_text};

/// The client's data is not read while this much of it waits for the database.
const MAX_UNSENT: usize = 256 * 1024;

impl Session {
    /// Whether the client's next messages are the data of a `COPY`.
    pub(in crate::server::front) fn is_copying(&self) -> bool {
        let State::Stepping(steps) = &self.state else { return false };
        matches!(&steps.stage, Some(Stage::Write(write)) if write.is_copying)
    }

    /// Whether the session is ready for the client's next message.
    pub(in crate::server::front) fn awaits_client(&self) -> bool {
        self.is_idle() || self.is_copying() && self.to_database.len() < MAX_UNSENT
    }

    /// Follows the database into and out of a `COPY`.
    pub(super) fn track_copy(&mut self, steps: &mut Steps, message: &Frame) {
        let Some(Stage::Write(write)) = &mut steps.stage else { return };
        match message.tag() {
            b'G' => {
                write.is_copying = true;
                // A `Sync` during a COPY has no effect, and the client sends another one.
                if !steps.is_simple {
                    steps.end = End::Flush;
                }
            }
            b'E' if write.input.is_some() && !write.is_synced => {
                (write.is_copying, write.is_synced) = (false, true);
                empty(&mut self.to_database, b'S');
            }
            _ => {}
        }
    }

    /// Handles a message of the client during a `COPY`.
    pub(in crate::server::front) fn on_copy_message(&mut self, message: &Frame) {
        let State::Stepping(steps) = &mut self.state else { return };
        let Some(Stage::Write(write)) = &mut steps.stage else { return };
        let Some(input) = &mut write.input else { return };
        let fail = |out, reason| frame(out, b'f', |out| put_text(out, reason));
        match message.tag() {
            b'S' | b'H' => return,
            b'X' => return self.end(),
            // Some drivers take the end of a `COPY` for its success, and would miss an error of the commit.
            b'd' if *input + message.body().len() <= MAX_CHANGES => {
                *input += message.body().len();
                return self.to_database.put_slice(message.bytes());
            }
            b'd' => {
                write.is_too_large = true;
                fail(&mut self.to_database, "too much data for one transaction of sequeld");
            }
            b'c' | b'f' => self.to_database.put_slice(message.bytes()),
            _ => fail(&mut self.to_database, "unexpected message type during COPY"),
        }
        (write.is_copying, write.is_synced) = (false, true);
        write.end(&mut steps.exchange);
        self.to_database.unsplit(steps.exchange.out.split());
        empty(&mut self.to_database, b'S');
    }
}
