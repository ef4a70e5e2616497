//! TLS, identities, logins and the audit log, for all servers and their clients. It knows none of their
//! protocols, and no rights: it establishes who is calling, and each server decides what they may do.
//!
//! | To | Use |
//! |---|---|
//! | accept or open a server's connections, plain or TLS on the same port | [`Security`], [`Stream`] |
//! | tell a node from a user | [`Caller`] |
//! | give a port etcd's rules for certificates | [`PortPolicy`] |
//! | connect as a client | [`ClientTls`] |
//! | read a page over HTTP or HTTPS | [`http_client`] |
//! | check a password | [`scram`], [`Security::conclude_login`], [`Security::check_password`] |
//! | refuse the requests of other web sites | [`origin`] |
//! | record who did what | [`Security::audit`] |
//! | make certificates | [`certs`] |
//!
//! The cryptography is that of rustls, ring and RustCrypto. `SECURITY.md` states the threat model.

mod acceptor;
pub mod alpn;
mod audit;
pub mod certs;
mod connector;
pub mod der;
mod failure;
mod files;
#[cfg(test)]
mod fuzz;
pub mod http_client;
mod identity;
mod inspection;
mod log_limit;
mod login;
pub mod origin;
mod pki;
mod policy;
mod revoked;
pub mod scram;
mod secret;
mod security;
mod settings;
mod statistics;
mod stream;
mod throttle;
mod users;
mod verifiers;

pub use audit::{Event, Record};
pub use connector::{ClientTls, Trust};
pub use failure::{FailureKind, TlsFailure};
pub use files::{FileError, read_text};
pub use identity::{Caller, Certificate};
pub use log_limit::LogLimit;
pub use login::{Login, LoginError};
pub use policy::{Ciphers, CiphersError, PortPolicy};
pub use secret::{Secret, check_password, check_user_name};
pub use security::{AcceptError, PLAIN_REFUSED, Security};
pub use settings::{Mode, Settings, ZooKeeperSettings};
pub use statistics::{ConnectionGuard, Statistics};
pub use stream::{ReadHalf, Stream, WriteHalf};
pub use users::Users;
