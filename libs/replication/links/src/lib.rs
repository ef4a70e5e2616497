//! The IO around a replica that kvd, keeperd and brokerd share: the connections between nodes, and the log on
//! disk. It knows neither keys nor znodes.

pub mod address_book;
mod admission;
pub mod budget;
pub mod destination;
pub mod dial;
pub mod frames;
pub mod greeting;
pub mod handshake;
pub mod host;
pub mod keepalive;
pub mod links;
pub mod log;
pub mod routes;
mod sequence;
pub mod snapshots;
pub mod starts;
pub mod traffic;

pub use address_book::AddressBook;
pub use dial::Dialer;
pub use handshake::PeerListener;
pub use host::ReplicaHost;
pub use links::{Links, PeerEvent, Peers};
pub use log::LogWriter;
pub use quorumkv_server::tasks::{self, Tasks};
pub use routes::Routes;
