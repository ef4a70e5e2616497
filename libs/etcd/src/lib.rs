//! etcd's v3 API.
