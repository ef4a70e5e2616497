//! etcd's v3 API, over gRPC and JSON (docs/design/etcd.md).
//!
//! ```text
//! connection ──► server ──► service ──► store: four traits, which kvd implements
//!                framing,   etcd's rules,
//!                routes,    in native commands
//!                limits     and reads
//! ```
//!
//! | Module | Job |
//! |---|---|
//! | [`messages`], [`status`] | etcd's messages in protobuf and JSON; its codes and error texts |
//! | [`grpc`] | gRPC's framing on HTTP/2, for both sides |
//! | [`server`] | connections, the routing table, the JSON gateway, limits |
//! | [`port`] | the requests that one address takes |
//! | [`call`] | what a procedure sees of its call |
//! | [`login`] | who is calling: certificates and tokens |
//! | `jwt` | signing and verifying JSON web tokens |
//! | [`service`] | the procedures |
//! | [`store`] | what they need from a node |
//! | [`client`] | a gRPC client, for `kvd restore --from-etcd`, benchmarks and tests |

mod budget;
pub mod call;
pub mod client;
pub mod grpc;
mod jwt;
pub mod login;
pub mod messages;
pub mod port;
pub mod server;
pub mod service;
pub mod status;
pub mod store;
