//! The properties of a [`Proposal`] that a leader needs before its machine evaluates it.

use bytes::Bytes;
use quorumkv_protocol::client::WriteRequest;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::{RequestId, Version};

use crate::machine::Request;
use crate::proposal::Proposal;

impl Request for Proposal {
    fn id(&self) -> RequestId {
        self.request.request
    }

    fn since(&self) -> Version {
        self.request.since
    }

    fn protocol(&self) -> u16 {
        self.request.command.protocol()
    }

    fn value_bytes(&self) -> Option<usize> {
        match &self.request.command {
            Command::Write(write) => write.value().map(Bytes::len),
            Command::Transaction(transaction) | Command::LargeTransaction { transaction, .. } => {
                let has_puts = transaction.steps.iter().any(|step| step.put_key().is_some());
                has_puts.then(|| transaction.bytes())
            }
            Command::Grant { .. } => Some(0),
            // A full disk must not keep an administrator from revoking rights, so those changes have no value.
            _ => None,
        }
    }

    fn detached(self) -> Self {
        // Only a plain write shares the memory of its frame.
        let CommandRequest { request, floor, since, command: Command::Write(write) } = self.request else {
            return self;
        };
        Self { request: WriteRequest { request, floor, since, write }.detached().into(), actor: self.actor }
    }
}
