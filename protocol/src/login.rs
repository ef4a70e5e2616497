//! The credentials in a [`Hello`](crate::hello::Hello), and the frames of a login.
//!
//! A login is SCRAM-SHA-256 (RFC 7677) inside the handshake:
//!
//! | client | node |
//! |---|---|
//! | [`Hello`](crate::hello::Hello) with [`Credentials::Scram`] | [`Challenge`](crate::hello::HelloReply::Challenge) |
//! | [`LoginProof`] | [`Signature`](crate::hello::HelloReply::Signature), then [`Welcome`](crate::hello::HelloReply::Welcome) |
//!
//! [`Refused`](crate::hello::HelloReply::Refused) may replace any frame of the node. A node that asks for no login sends the `Welcome`
//! at once. Over TLS, the login is bound to the connection by `tls-exporter` (RFC 9266).

use std::fmt;

use serde::{Deserialize, Serialize};

/// The content of [`Hello::credentials`](crate::hello::Hello::credentials). Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Credentials {
    /// The sender is a node. Its TLS certificate is the proof, and has to name the host of the address.
    Node {
        /// Where other nodes reach the sender, as `host:port`.
        address: String,
    },
    /// The sender begins a login.
    Scram {
        /// SCRAM's `client-first-message`.
        first: ScramMessage,
    },
}

/// The client's answer to a [`Challenge`](crate::hello::HelloReply::Challenge): SCRAM's `client-final-message`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoginProof(pub ScramMessage);

/// A message of SCRAM. `Debug` hides it, because a recorded exchange permits guessing the secret offline.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramMessage(pub String);

impl ScramMessage {
    /// The text of the message.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for ScramMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ScramMessage").finish_non_exhaustive()
    }
}
