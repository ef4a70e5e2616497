//! etcd's v3 API.

pub mod status;
pub mod store;
