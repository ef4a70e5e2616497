//! Ends long reads early. A count has no bound but the size of the state, and a query may have 1,024 of them.

use std::ops::ControlFlow;
use std::time::Instant;

use kvd_machine::{KeyView, Visitor};
use kvd_state::View;
use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::range::{Order, Projection, Span};

use super::ReadFailure;
use crate::shared::replies::{SHUTTING_DOWN, failure_of};
use crate::shared::{Node, ReplyTo};

/// The number of keys between two checks within one scan.
const CHECK_INTERVAL: u64 = 256;

const TIMED_OUT: &str =
    "the read has not finished in time: read fewer keys, or raise the client's timeout and --read-timeout";

/// A view whose scans of ranges fail at the deadline, when the node stops, and when the client has gone.
pub(super) struct Interruptible<'a> {
    pub(super) view: &'a View,
    pub(super) node: &'a Node,
    pub(super) deadline: Instant,
    pub(super) reply: &'a ReplyTo,
}

impl Interruptible<'_> {
    fn check(&self) -> Result<(), ReadFailure> {
        let (code, message) = if self.node.stopping.is_cancelled() {
            (ErrorCode::ShuttingDown, SHUTTING_DOWN)
        } else if Instant::now() >= self.deadline || self.reply.is_abandoned() {
            (ErrorCode::ReadTimedOut, TIMED_OUT)
        } else {
            return Ok(());
        };
        Err(ReadFailure::Interrupted(Box::new(failure_of(code, message))))
    }
}

impl KeyView for Interruptible<'_> {
    type Error = ReadFailure;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), ReadFailure> {
        if matches!(span, Span::Range { .. }) {
            self.check()?;
        }
        let (mut keys, mut checked) = (0, Ok(()));
        KeyView::scan(self.view, span, order, projection, &mut |item| {
            keys += 1;
            if keys % CHECK_INTERVAL == 0 {
                checked = self.check();
            }
            if checked.is_ok() { visit(item) } else { ControlFlow::Break(()) }
        })?;
        checked
    }
}
