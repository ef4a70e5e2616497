//! Async client library for quorumkv.
//!
//! ```no_run
//! use quorumkv_client::{Client, Version, WriteError};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder(["127.0.0.1:5000", "127.0.0.1:5001", "127.0.0.1:5002"]).connect()?;
//!
//! let written = client.put("greeting", "hello").await?;
//! let got = client.get("greeting").await?;
//! assert_eq!(got.value.unwrap().version, written.version);
//!
//! // A key that must not exist yet.
//! match client.compare_and_set("lock", Version::ZERO, "mine").await {
//!     Ok(written) => println!("{:?}", written.outcome),
//!     Err(WriteError::Unknown { cause }) => println!("it may have been written: {cause}"),
//!     Err(error) => println!("certainly not written: {error}"),
//! }
//!
//! let mut pages = client.pages("user/", Default::default());
//! while let Some(page) = pages.next().await {
//!     for item in page?.items {
//!         println!("{:?}", item.key);
//!     }
//! }
//! println!("{} users", client.count("user/", Default::default()).await?.keys);
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] is cheap to clone, and one is enough for a process: it keeps one connection per endpoint,
//! with many requests in flight on it. It connects lazily, and reconnects automatically.
//!
//! Writes go to the leader as soon as it is known; any node forwards them until then. Reads go to all
//! endpoints round-robin. Both are retried elsewhere until shortly before their deadline
//! ([`ClientBuilder::timeout`]).
//!
//! # Building blocks
//!
//! | For | Start at |
//! |---|---|
//! | atomic changes of several keys | [`Txn`], [`Client::txn`] |
//! | several keys at one version | [`Client::get_many`], [`Client::range`] |
//! | changes as they happen | [`Client::watch`] |
//! | keys that end with their owner | [`Session`], [`Client::put_with_ttl`] |
//! | mutual exclusion | [`Lock`], [`Election`] |
//! | TLS, logins, users and roles | [`ClientBuilder::tls`], [`ClientBuilder::login`], [`access`] |
//! | old versions | [`Client::enable_history`], [`ReadPoint::At`] |
//!
//! # Three outcomes of a write
//!
//! A write is *applied* (`Ok`), *not applied*, or *unknown*: it was sent, and no response determined its
//! outcome. A retry carries the same request id, so writes are idempotent: each is applied at most once. See
//! [`WriteError`] for what each error guarantees.

pub mod access;
mod attempts;
mod claims;
mod client;
mod connection;
mod connection_task;
mod context;
mod endpoint;
mod error;
mod handshake;
mod health;
mod hedging;
mod link;
mod login;
mod pool;
mod progress;
mod read;
mod recipes;
mod route;
// For kvd, which gives request ids to the writes of its console.
#[doc(hidden)]
pub mod sequences;
mod shared;
mod transport;
mod txn;
mod write;

pub use client::builder::ClientBuilder;
pub use client::export::Export;
pub use client::keys::Count;
pub use client::leases::Revoked;
pub use client::range::{RangePages, RangeQuery, RangeResponse, SnapshotKeeper};
pub use client::request::RequestError;
pub use client::session::{LeaseLost, Session};
pub use client::snapshot::{Snapshot, SnapshotError};
pub use client::transactions::{TxnResponse, Values};
pub use client::watch::{Changes, Watch, WatchBuilder};
pub use client::{Client, GetOptions, Pages, ScanOptions};
pub use endpoint::{Endpoint, EndpointError};
pub use error::{
    Cause, ChangeError, ConnectError, ConnectionError, ConnectionFailure, Limited, NodeError, ReadError,
    Refusal, TooLarge, WriteError,
};
pub use quorumkv_protocol::client::{
    Consistency, DamageFound, DamagedPart, Evidence, GaveUp, Got, Item, KeyItem, KeyPage, MemberStatus,
    Members, NodeRole, NodeStatus, Rule, Scanned, SnapshotProgress, Takeover, Versioned, Witness, Write,
    WriteOutcome as Outcome, Written,
};
pub use quorumkv_protocol::export::ExportPage;
pub use quorumkv_protocol::history::{ClusterSettings, CommitTime, HistoryPage, HistoryStatus, Retention};
pub use quorumkv_protocol::lease::{Lease, LeasePhase, LeaseStatus};
pub use quorumkv_protocol::membership::{Change, Member, Refusal as ChangeRefusal};
pub use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeOptions, RangeResult, ReadPoint, Span};
pub use quorumkv_protocol::transaction::{Comparison, Operand, Path, Step, Test, Transaction};
pub use quorumkv_protocol::watch::{Event, EventKind};
pub use quorumkv_protocol::{
    Certainty, ClusterId, Epoch, ErrorCode, LeaseId, Limit, NodeId, Rejection, Version,
};
pub use quorumkv_secure::{ClientTls, FailureKind, FileError, Secret, TlsFailure, Trust};
pub use recipes::LockError;
pub use recipes::election::{Election, Leader, Leadership, Observer};
pub use recipes::lock::Lock;
pub use txn::{Compare, Field, IntoSpan, Op, Txn};
