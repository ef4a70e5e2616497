//! A command on its way to the leader's log.

use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::WriteRequest;
use quorumkv_protocol::command::CommandRequest;

/// A [valid](quorumkv_protocol::command::Command::validate) command, and its author.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    /// The command.
    pub request: CommandRequest,
    /// The author, whom the leader judges.
    pub actor: Actor,
}

impl From<CommandRequest> for Proposal {
    fn from(request: CommandRequest) -> Self {
        Self { request, actor: Actor::Anonymous }
    }
}

impl From<WriteRequest> for Proposal {
    fn from(request: WriteRequest) -> Self {
        CommandRequest::from(request).into()
    }
}
