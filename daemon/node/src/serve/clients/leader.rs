//! Validates the requests that only the leader serves, and sends them there.

use quorumkv_protocol::block::Block;
use quorumkv_protocol::client::{Failure, Write};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::entry::is_key;
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::membership::Refusal;
use quorumkv_protocol::{ErrorCode, Response};

use super::ClientConnection;
use crate::serve::operation::detach;
use crate::shared::replies::{Audit, failure, failure_of};
use crate::shared::{Event, LeaderCall, LeaderOperation, Leadership, unstarted};

impl ClientConnection {
    /// Sends a call to the leader. If this node leads, the call is added to `events`.
    pub(super) fn send_to_leader(&self, mut call: LeaderCall, events: &mut Vec<Event>) {
        if let Some(rejection) = self.rejection(&call.operation) {
            return call.reply.send(rejection);
        }
        if let Some(action) = self.audited_action(&call.operation) {
            call.reply = call.reply.audited(Audit::Change(action));
        }
        match self.clients.node.topology.leadership() {
            Leadership::Leading => events.push(Event::Call(call)),
            leadership if self.forwarded || self.is_unforwardable(&call.operation) => {
                call.reply.send(Response::Failed(Failure {
                    leader: leadership.address().map(ToOwned::to_owned),
                    ..failure_of(ErrorCode::NotLeader, "this node is not the leader")
                }));
            }
            Leadership::Following { .. } | Leadership::Unknown => {
                self.clients.forwarder.forward(LeaderCall { operation: detach(call.operation), ..call });
            }
        }
    }

    /// The response to an operation that no leader would accept from this connection.
    fn rejection(&self, operation: &LeaderOperation) -> Option<Response> {
        Some(match operation {
            LeaderOperation::Command(request) => match &request.command {
                Command::Write(write) => {
                    let limits = self.clients.limits(self.forwarded);
                    failure(ErrorCode::TooLarge, check_size(write, limits).err()?)
                }
                Command::LargeTransaction { .. } if !self.forwarded => {
                    failure(ErrorCode::Malformed, "only a node can send a large transaction")
                }
                command => Response::from(command.validate().err()?),
            },
            LeaderOperation::Block(requests) if self.forwarded && Block::is_valid(requests) => return None,
            LeaderOperation::Block(_) => {
                failure(ErrorCode::Malformed, "only a node can send a block, of small transactions")
            }
            LeaderOperation::Lease(query) => Response::from(query.validate().err()?),
            LeaderOperation::Change { request, .. }
                if !unstarted::is_well_formed(&request.change, self.forwarded) =>
            {
                Response::Refused(Refusal::Unsound)
            }
            LeaderOperation::Change { .. } | LeaderOperation::Members => return None,
        })
    }
}

/// Checks a plain write against the limits of its connection, which may exceed those of [`Command::validate`].
fn check_size(write: &Write, limits: Limits) -> Result<(), String> {
    let key = write.key();
    if !is_key(key) {
        return Err(format!("a key has 1 to {} bytes, and this one has {}", limits.key, key.len()));
    }
    match write.value() {
        Some(value) if value.len() > limits.value as usize => {
            Err(format!("a value has at most {} bytes, and this one has {}", limits.value, value.len()))
        }
        Some(_) | None => Ok(()),
    }
}
