//! etcd's v3 API.

mod budget;
pub mod call;
pub mod client;
pub mod grpc;
pub mod messages;
pub mod server;
pub mod service;
pub mod status;
pub mod store;
