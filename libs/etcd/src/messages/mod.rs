//! The messages of etcd 3.7, in protobuf and in JSON. Names and types are those that `prost-build` would make of
//! etcd's `.proto` files.

#[macro_use]
mod macros;

mod auth;
mod cluster;
mod concurrency;
mod json;
mod kv;
mod lease;
mod native;
mod nested;
#[cfg(test)]
mod tests;
mod watch;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use json::{Json, JsonError};
pub use kv::*;
pub use lease::*;
pub use watch::*;

/// A message in both of its encodings.
pub trait Message: prost::Message + Json + Default + 'static {}

impl<T: prost::Message + Json + Default + 'static> Message for T {}

/// The request of a remote procedure, or one message of its stream of requests.
pub trait Rpc: Message {
    /// The procedure's gRPC path.
    const PATH: &str;
    /// The response, or one message of the stream of responses.
    type Response: Message;
}

/// The gRPC path of `Election.Observe`, which shares [`LeaderRequest`] with `Election.Leader`.
pub const OBSERVE_PATH: &str = "/v3electionpb.Election/Observe";

/// The gRPC path of `Health.Watch`, which shares [`HealthCheckRequest`] with `Health.Check`.
pub const HEALTH_WATCH_PATH: &str = "/grpc.health.v1.Health/Watch";

/// The gRPC path of `KV.RangeStream`, which takes a [`RangeRequest`].
pub const RANGE_STREAM_PATH: &str = "/etcdserverpb.KV/RangeStream";
