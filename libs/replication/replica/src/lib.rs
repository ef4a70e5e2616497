//! The replication state machine of quorumkv, without IO: inputs in, one batch of effects out.
//!
//! A [`Replica`] owns no clock, random source, socket, file or task; the shell (the daemon, or a simulator)
//! delivers every event as an [`Input`] and executes the [`Effects`]. The one ordering that safety needs,
//! nothing is acknowledged before it is durable, is a field of the effects: [`Effects::when_durable`].
//!
//! The protocol in short (docs/design/README.md explains it):
//!
//! 1. An external election picks a node: [`Input::Elected`]. It asks a quorum to promise its epoch (Raft's
//!    term), and adopts the best log among theirs: `candidate`.
//! 2. The leader turns each write into an entry, sends it to all, and commits it once a quorum has it on
//!    disk: `leader`, `replication`, and `follower` on the other side.
//! 3. Any node answers reads, by asking a quorum what it holds: `reads`, and `samples` on the other side.
//! 4. A replica that is far behind fetches entries or a snapshot: `pull`.
//!
//! Only the replica's [`Machine`] knows the meaning of entries. That of kvd is in `kvd-machine`.
//!
//! Each role, and each task that is independent of the role, is a separate type. It borrows the shared `core`
//! and can change nothing else; only `replica` knows all of them. ARCHITECTURE.md describes each file.

mod admission;
mod candidate;
mod changes;
mod comparison;
mod configurations;
mod core;
mod effects;
mod election;
mod failure_detector;
mod follower;
mod formation;
mod input;
mod intake;
mod integrity;
mod leader;
mod log;
mod machine;
mod machine_turn;
mod membership;
mod nomination;
mod outbox;
mod pace;
mod progress;
mod proposal;
mod proposal_request;
mod pull;
mod push;
mod reads;
mod replica;
mod replication;
pub mod requests;
mod rounds;
mod samples;
mod screening;
#[cfg(test)]
mod slow_link_tests;
mod space;
mod stage;
mod stall;
mod sync_times;
mod target_members;
mod time;
mod upgrade;
mod waiting;
#[cfg(debug_assertions)]
mod wrong;

pub use effects::{
    Damage, Degraded, DigestTask, Effects, LogPurpose, LogRead, LogRecord, Notice, Outgoing, PersistId,
    Record, Reply, StepDownReason, Task, Token,
};
pub use formation::Formation;
pub use input::{Election, Input, Recovered, Settings};
pub use intake::Intake;
pub use log::{Log, footprint};
pub use machine::{AuthorizationError, LeaderTurn, LeaseRequest, Machine, Request, Unreadable};
pub use proposal::Proposal;
pub use replica::{Load, Membership, PeerProgress, Replica, Status};
pub use stage::Stall;
pub use target_members::TargetMembers;
pub use time::Timestamp;
pub use upgrade::is_outdated;
