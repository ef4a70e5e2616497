//! The wire protocol of quorumkv: ids, frames, handshake, messages and error codes.
//!
//! A connection carries [frames](frame): a 32-bit big-endian length and a postcard body. The first frame each
//! way is a [`Hello`](hello::Hello) and its [reply](hello::HelloReply); what may follow depends on the
//! [role](hello::Role): [client requests](Request) or [peer messages](peer). `docs/kvd/protocol.md` is the
//! reference.
//!
//! This crate is pure: it owns no socket, clock, random source or task.

pub mod access;
pub mod block;
mod budget;
pub mod client;
pub mod command;
mod encoded;
pub mod entry;
mod error;
pub mod export;
pub mod frame;
pub mod hello;
pub mod history;
mod ids;
pub mod lease;
pub mod login;
pub mod membership;
pub mod mutation;
mod outcome;
pub mod peer;
pub mod queue;
pub mod range;
mod rejection;
mod request;
mod response;
mod slices;
mod tags;
pub mod transaction;
mod users;
pub mod watch;
mod write;

pub use budget::MAX_DECODED_ELEMENTS;
pub use encoded::{Encoded, Parts};
pub use error::{Certainty, ErrorCode};
pub use ids::{ClientId, ClusterId, EntryId, Epoch, LeaseId, LogIndex, NodeId, RequestId, Version, WriteId};
pub use rejection::{Limit, Rejection};
pub use request::{Request, RequestEnvelope};
pub use response::{Response, ResponseEnvelope};
pub use slices::part;
