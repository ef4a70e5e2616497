//! Splits a group into units, each of which executes at most one statement.

use std::collections::VecDeque;

use super::exchange::Role;
use crate::server::front::group::Group;
use crate::server::front::statements::{Bound, Edit};
use crate::sql::Kind;
use crate::wire::{Body, Frame, Message};

/// Messages of a client, up to an `Execute`; or one statement of a `Query`.
#[derive(Debug, Default)]
pub(super) struct Unit {
    /// The messages before the `Execute` that are not answered yet.
    pub(super) messages: Vec<(Frame, Role)>,
    pub(super) execution: Option<Execution>,
    /// The prepared statements that its execution closes.
    pub(super) edits: Vec<Edit>,
    /// Why it cannot be executed.
    pub(super) refusal: Option<Message>,
}

#[derive(Clone, Debug)]
pub(super) struct Execution {
    pub(super) bound: Bound,
    /// The `Execute`; `None` in the simple protocol.
    pub(super) message: Option<Frame>,
    /// Whether its portal was executed before.
    pub(super) is_resumed: bool,
    /// sequeld added this statement, so its answer is dropped.
    pub(super) is_own: bool,
    /// Whether the database has reported that it writes.
    pub(super) writes: bool,
    /// Notices already sent to the client while the statement ran as a read.
    pub(super) notices: usize,
}

impl Execution {
    /// The name of its portal.
    pub(super) fn portal(&self) -> &str {
        self.message.as_ref().and_then(|message| Body(message.body()).text().ok()).unwrap_or_default()
    }
}

impl Unit {
    pub(super) fn of(bound: Bound, is_own: bool) -> Self {
        let execution =
            Execution { bound, message: None, is_resumed: false, is_own, writes: false, notices: 0 };
        Self { execution: Some(execution), ..Self::default() }
    }

    /// The units of a group, in their order.
    pub(super) fn split(group: Group) -> VecDeque<Self> {
        if group.simple {
            return group.executed.into_iter().map(|bound| Self::of(bound, false)).collect();
        }
        let (mut units, mut messages) = (VecDeque::new(), Vec::new());
        let (mut edits, mut described) = (group.edits, group.described.into_iter());
        let mut executed = group.executed.into_iter();
        for (at, frame) in group.frames.into_iter().enumerate() {
            let role = match frame.tag() {
                b'P' | b'C' => edits
                    .pop_front_if(|pending| pending.frame == at)
                    .map_or(Role::Client, |pending| Role::Edit(pending.edit)),
                b'D' if frame.body().starts_with(b"S") => Role::Description(described.next().flatten()),
                b'B' | b'D' => Role::Client,
                b'E' if group.unknown_portals.binary_search(&at).is_ok() => {
                    // It could be any statement, even a COMMIT.
                    let portal = Body(frame.body()).text().unwrap_or_default();
                    let refusal = Message::error("34000", format!("portal {portal:?} does not exist"));
                    units.push_back(Self { messages: std::mem::take(&mut messages), ..Self::default() });
                    units.push_back(Self { refusal: Some(refusal), ..Self::default() });
                    continue;
                }
                b'E' => {
                    let Some(bound) = executed.next() else { continue };
                    // A transaction takes its modes before any other statement is even parsed.
                    if bound.statement.kind == Kind::Begin
                        && messages.iter().any(|(_, role)| role.parses_other(&bound))
                    {
                        let bind = messages.iter().rposition(|(frame, _)| frame.tag() == b'B').unwrap_or(0);
                        units.push_back(Self {
                            messages: messages.drain(..bind).collect(),
                            ..Self::default()
                        });
                    }
                    let is_resumed = group.resumed_portals.binary_search(&at).is_ok();
                    let execution = Execution {
                        bound,
                        message: Some(frame),
                        is_resumed,
                        is_own: false,
                        writes: false,
                        notices: 0,
                    };
                    let messages = std::mem::take(&mut messages);
                    let own = std::iter::from_fn(|| edits.pop_front_if(|pending| pending.frame == at));
                    let edits = own.map(|pending| pending.edit).collect();
                    units.push_back(Self { messages, execution: Some(execution), edits, refusal: None });
                    continue;
                }
                _ => continue,
            };
            messages.push((frame, role));
        }
        if !messages.is_empty() {
            units.push_back(Self { messages, ..Self::default() });
        }
        units
    }
}
