//! Clusters of real processes: killed brokers, the console, and malformed requests. Kafka's own clients are
//! in `tests/external`.

mod disasters;
mod forwarding;
mod goals;
mod limits;
mod lost_files;
mod old_peers;
mod operations;
mod secure;
