//! etcd's v3 API on kvd: compared with etcd itself, and used by real clients and applications.

pub(crate) mod applications;
mod clients;
mod differential;
mod histories;
mod moving;
pub(crate) mod peer;
mod printed;
