//! Certificates: what they say, and whether an authority vouches for them.
//!
//! | Module | Job |
//! |---|---|
//! | `fields` | decodes a certificate |
//! | `authorities` | verifies a chain, by webpki |
//! | `names` | compares alternative names with hosts, and with name constraints |
//! | `restated` | gives webpki the certificates that it would refuse for their form |
//! | `revocations` | decodes a list of revoked certificates |
//! | `algorithms` | the signatures and keys that can be used, and the names of the others |
//! | `ecdsa` | the variants of ECDSA that ring lacks |

pub(crate) mod algorithms;
mod authorities;
mod ecdsa;
mod fields;
mod names;
mod restated;
mod revocations;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use self::authorities::Authorities;
pub(crate) use self::fields::{Fields, Purpose};
pub(crate) use self::names::stands_for;
pub(crate) use self::revocations::Revocations;
