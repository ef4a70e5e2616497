//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), on both sides.
//!
//! The client derives the key, so a login costs the server two HMACs and a hash. The server stores a
//! [`Verifier`], with which nobody can log in. A [`Client`] takes its password as it is, as Kafka's do; for
//! SASLprep, give it a [normalised](crate::Secret::normalised) one.
//!
//! ```
//! use quorumkv_secure::Secret;
//! use quorumkv_secure::scram::{Client, ClientFirst, Hash, Server, Verifier};
//!
//! let secret = Secret::generate();
//! let stored = Verifier::for_secret(&secret);
//! let (client, first) = Client::begin(Hash::Sha256, "web", &secret, None);
//! let (server, challenge) = Server::begin(ClientFirst::parse(first.as_bytes())?, stored, None)?;
//! let (expected, proof) = client.respond(challenge.as_bytes())?;
//! expected.check(server.finish(proof.as_bytes())?.as_bytes())?;
//! # Ok::<(), quorumkv_secure::scram::ScramError>(())
//! ```

mod bcrypt;
mod exchange;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
mod verifier;

pub use self::bcrypt::Bcrypt;
pub use self::exchange::{Binding, Client, ClientFirst, ScramError, Server, ServerProof};
pub use self::verifier::{Hash, MIN_ITERATIONS, Verifier};
