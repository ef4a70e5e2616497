//! Answers PostgreSQL's authentication requests, and enforces `channel_binding`.

use std::io;

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;

use super::tls::BindingMode;
use crate::wire::{Body, WireError};

const OK: i32 = 0;
const CLEARTEXT: i32 = 3;
const MD5: i32 = 5;
const SASL: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// Why a login cannot continue.
#[derive(Debug)]
pub(super) enum AuthenticationError {
    /// The server requires this, and the client lacks it.
    Unsupported(String),
    /// The server has not proved its identity, as a sentence.
    Unproven(&'static str),
    Io(io::Error),
    Wire(WireError),
}

impl From<io::Error> for AuthenticationError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<WireError> for AuthenticationError {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

const UNBOUND: AuthenticationError = AuthenticationError::Unproven(
    "channel_binding=require, but the server does not log in by SCRAM-SHA-256-PLUS: give it TLS and \
     scram-sha-256 in pg_hba.conf",
);

const NO_END_POINT: AuthenticationError = AuthenticationError::Unproven(
    "channel_binding=require, but the signature on the server's certificate names no hash to bind to, as with \
     Ed25519: have an authority with an RSA or ECDSA key sign it",
);

const OUT_OF_ORDER: AuthenticationError =
    AuthenticationError::Unproven("the server has not completed SCRAM in order: check the address");

/// The client's side of one login.
pub(super) struct Authentication<'a> {
    user: &'a str,
    password: Option<&'a [u8]>,
    binding: BindingMode,
    /// The hash of the server's certificate, if there is TLS and the certificate defines one.
    end_point: Option<Vec<u8>>,
    state: State,
}

enum State {
    Initial,
    Scram {
        scram: Box<ScramSha256>,
        is_bound: bool,
    },
    /// The server has proved that it knows the password.
    Proven {
        is_bound: bool,
    },
    Accepted,
}

impl<'a> Authentication<'a> {
    pub(super) const fn new(
        user: &'a str,
        password: Option<&'a [u8]>,
        binding: BindingMode,
        end_point: Option<Vec<u8>>,
    ) -> Self {
        Self { user, password, binding, end_point, state: State::Initial }
    }

    /// Whether the server has accepted the login, and the client the server.
    pub(super) const fn is_accepted(&self) -> bool {
        matches!(self.state, State::Accepted)
    }

    /// Answers the body of an authentication request.
    pub(super) fn answer(&mut self, body: &[u8], out: &mut BytesMut) -> Result<(), AuthenticationError> {
        let mut body = Body(body);
        let needs_binding = self.binding == BindingMode::Require;
        match (body.i32()?, &mut self.state) {
            // The password is not sent to a server that may be an impostor.
            (OK | CLEARTEXT | MD5, State::Initial | State::Proven { is_bound: false }) if needs_binding => {
                return Err(UNBOUND);
            }
            (OK, State::Initial | State::Proven { .. }) => self.state = State::Accepted,
            (CLEARTEXT, State::Initial) => frontend::password_message(self.password()?, out)?,
            (MD5, State::Initial) => {
                let salt = *body.0.first_chunk().ok_or(WireError::Short)?;
                let hash = md5_hash(self.user.as_bytes(), self.password()?, salt);
                frontend::password_message(hash.as_bytes(), out)?;
            }
            (SASL, State::Initial) => self.begin_scram(&String::from_utf8_lossy(body.0), out)?,
            (SASL_CONTINUE, State::Scram { scram, .. }) => {
                scram.update(body.0)?;
                frontend::sasl_response(scram.message(), out)?;
            }
            (SASL_FINAL, State::Scram { scram, is_bound }) => {
                scram.finish(body.0)?;
                self.state = State::Proven { is_bound: *is_bound };
            }
            (OK | CLEARTEXT | MD5 | SASL | SASL_CONTINUE | SASL_FINAL, _) => return Err(OUT_OF_ORDER),
            (other, _) => {
                let method = format!("authentication method {other}, which is not supported");
                return Err(AuthenticationError::Unsupported(method));
            }
        }
        Ok(())
    }

    fn begin_scram(&mut self, offered: &str, out: &mut BytesMut) -> Result<(), AuthenticationError> {
        let offers = |mechanism| offered.split('\0').any(|name| name == mechanism);
        let (mechanism, binding) =
            match self.end_point.take().filter(|_| self.binding != BindingMode::Disable) {
                Some(hash) if offers(SCRAM_SHA_256_PLUS) => {
                    (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
                }
                None if self.binding == BindingMode::Require && offers(SCRAM_SHA_256_PLUS) => {
                    return Err(NO_END_POINT);
                }
                _ if self.binding == BindingMode::Require => return Err(UNBOUND),
                _ if !offers(SCRAM_SHA_256) => {
                    let methods = format!("authentication by {}", offered.replace('\0', " "));
                    return Err(AuthenticationError::Unsupported(methods));
                }
                // The server notices if its offer was removed on the way.
                Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
            };
        let scram = Box::new(ScramSha256::new(self.password()?, binding));
        frontend::sasl_initial_response(mechanism, scram.message(), out)?;
        self.state = State::Scram { scram, is_bound: mechanism == SCRAM_SHA_256_PLUS };
        Ok(())
    }

    fn password(&self) -> Result<&'a [u8], AuthenticationError> {
        self.password.ok_or_else(|| {
            let advice = "a password: set PGPASSWORD, or write it into the address in a variable or a file";
            AuthenticationError::Unsupported(advice.to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &[u8] = b"\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0";
    const UNBOUND_ONLY: &[u8] = b"\0\0\0\x0aSCRAM-SHA-256\0\0";

    fn answer(binding: BindingMode, is_tls: bool, requests: &[&[u8]]) -> Option<String> {
        let mut login = Authentication::new("ann", Some(b"secret"), binding, is_tls.then(|| vec![7; 32]));
        let mut out = BytesMut::new();
        let answered = requests.iter().try_for_each(|request| login.answer(request, &mut out));
        answered.ok().map(|()| String::from_utf8_lossy(&out).into_owned())
    }

    #[test]
    fn the_binding_follows_from_the_mode_and_the_offer() {
        for (binding, is_tls, offer, header) in [
            (BindingMode::Prefer, true, BOTH, "p=tls-server-end-point,,"),
            (BindingMode::Require, true, BOTH, "p=tls-server-end-point,,"),
            (BindingMode::Disable, true, BOTH, "n,,"),
            (BindingMode::Prefer, true, UNBOUND_ONLY, "y,,"),
            (BindingMode::Prefer, false, UNBOUND_ONLY, "n,,"),
        ] {
            assert!(answer(binding, is_tls, &[offer]).expect(header).contains(header), "{binding:?}");
        }
    }

    #[test]
    fn a_required_binding_admits_no_other_login() {
        for request in [b"\0\0\0\0", b"\0\0\0\x03", &b"\0\0\0\x05salt"[..], UNBOUND_ONLY] {
            assert_eq!(answer(BindingMode::Require, true, &[request]), None, "{request:?}");
            assert!(answer(BindingMode::Prefer, true, &[request]).is_some(), "{request:?}");
        }
        assert_eq!(answer(BindingMode::Require, false, &[BOTH]), None);
    }

    #[test]
    fn a_server_cannot_abandon_scram() {
        for next in [b"\0\0\0\0", b"\0\0\0\x03"] {
            assert_eq!(answer(BindingMode::Prefer, true, &[BOTH, next]), None);
        }
    }
}
