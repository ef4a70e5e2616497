//! Predicts what the replica reads from the state when it handles an event.

use bytes::Bytes;
use kvd_state::{Need, State};
use quorumkv_links::PeerEvent;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::transaction::{Step, Test};

use crate::shared::{Event, LeaderCall, LeaderOperation};

/// One read of the state.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lookup<'a> {
    Key(&'a Bytes, Need),
    Scan(Scan<'a>),
}

/// A read of several keys.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scan<'a> {
    Test(&'a Test),
    Delete(&'a Span),
    Revoke(LeaseId),
}

type Visitor<'a, 'b> = &'b mut dyn FnMut(Lookup<'a>);

/// Visits the lookups that the replica may make for an event.
pub(super) fn visit<'a>(event: &'a Event, state: &State, visit: Visitor<'a, '_>) {
    match event {
        Event::Read { key, .. } => visit(Lookup::Key(key, Need::Value)),
        Event::Peer(PeerEvent::Message {
            envelope: PeerEnvelope { body: PeerMessage::ReadSample(sample), .. },
            ..
        }) => {
            for probe in &sample.keys {
                visit(Lookup::Key(&probe.key, probe.held.map_or(Need::Value, Need::ValueUnless)));
            }
        }
        Event::Call(LeaderCall { operation: LeaderOperation::Command(request), .. }) => {
            visit_command(&request.command, state, visit);
        }
        _ => {}
    }
}

fn visit_write<'a>(write: &'a Write, has_history: bool, visit: Visitor<'a, '_>) {
    if has_history || !matches!(write, Write::Put { .. }) {
        visit(Lookup::Key(write.key(), Need::Metadata));
    }
}

/// Visits the lookups that the evaluation of a command may make.
pub(super) fn visit_command<'a>(command: &'a Command, state: &State, visit: Visitor<'a, '_>) {
    let has_history = state.settings().history.is_some();
    let transaction = match command {
        Command::Write(write) => return visit_write(write, has_history, visit),
        Command::Revoke { lease } => return visit(Lookup::Scan(Scan::Revoke(*lease))),
        Command::Transaction(transaction) | Command::LargeTransaction { transaction, .. } => transaction,
        _ => return,
    };
    for test in transaction.tests() {
        visit(match &test.span {
            Span::Key(key) => Lookup::Key(key, test.projection().into()),
            Span::Range { .. } => Lookup::Scan(Scan::Test(test)),
        });
    }
    for step in &transaction.steps {
        match step {
            Step::Put { key, .. } if has_history => visit(Lookup::Key(key, Need::Metadata)),
            Step::Update { key, value: None, .. } => visit(Lookup::Key(key, Need::Value)),
            Step::Update { key, .. } | Step::Delete { span: Span::Key(key) } => {
                visit(Lookup::Key(key, Need::Metadata));
            }
            Step::Delete { span } => visit(Lookup::Scan(Scan::Delete(span))),
            _ => {}
        }
    }
}
