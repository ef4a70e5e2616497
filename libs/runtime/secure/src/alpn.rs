//! The application protocols that a port offers in the TLS handshake.

/// A list of protocols, the preferred one first.
pub type Protocols = &'static [&'static [u8]];

/// The protocol of nodes and of kvd's clients.
pub const QUORUMKV: Protocols = &[b"quorumkv"];
/// gRPC and HTTP.
pub const HTTP: Protocols = &[b"h2", b"http/1.1"];
/// HTTP/1.1 alone.
pub const HTTP1: Protocols = &[b"http/1.1"];
/// PostgreSQL's protocol.
pub const POSTGRESQL: Protocols = &[b"postgresql"];
/// For protocols that have no registered name.
pub const NONE: Protocols = &[];
