//! gRPC over HTTP/2 (`PROTOCOL-HTTP2.md` of gRPC), for both the server and the client.

mod frame;
mod gzip;
mod metadata;
mod send;
#[cfg(test)]
mod tests;

pub use frame::{Deframer, PREFIX_BYTES, decode, encode};
pub(crate) use frame::{encode_into, take, too_long};
pub(crate) use gzip::compress;
pub use metadata::{CONTENT_TYPE, TIMEOUT, format_timeout, parse_timeout, read_status, write_status};
pub(crate) use metadata::{ENCODING, GZIP};
pub use send::send;
