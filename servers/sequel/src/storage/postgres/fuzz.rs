//! Fuzz targets for the address of PostgreSQL, and for what it answers.

use bytes::{Bytes, BytesMut};
use quorumkv_fuzzing::{Case, fuzz, texts};

use super::authentication::Authentication;
use super::conninfo::Conninfo;
use super::tls::BindingMode;
use super::values;
use crate::core::outcomes;

#[test]
fn connection_string() {
    let samples = texts(&[
        "postgresql://u:p%40@[::1]:5/d?sslmode=verify-full&sslrootcert=system&ssl=true&options=a@b",
        r"host=/run port = 5 password='a \' b' sslmode=require sslnegotiation=direct channel_binding=require",
    ]);
    fuzz!(samples, |case: &mut Case| drop(Conninfo::parse(&String::from_utf8_lossy(&case.bytes), |_| None)));
}

/// Puts the client's random nonce into a challenge. Only one iteration is let through, since more are slow.
fn with_nonce(body: &[u8], sent: &[u8]) -> Vec<u8> {
    let nonce = sent.rsplit(|&byte| byte == b',').next().unwrap_or_default();
    match body.strip_prefix(b"\0\0\0\x0br=") {
        Some(rest) if rest.ends_with(b",i=1") => [&body[..4], nonce, rest].concat(),
        _ => body.to_vec(),
    }
}

/// A server that does not know the password is never accepted if channel binding is required. Odd flavours have
/// nothing to bind to.
#[test]
fn server_messages() {
    let samples = texts(&[
        "R\0\0\0\x1c\0\0\0\x0aSCRAM-SHA-256-PLUS\0\0R\0\0\0\x0b\0\0\0\x0br=aR\0\0\0\x08\0\0\0\0",
        "R\0\0\0\x0c\0\0\0\x05saltR\0\0\0\x08\0\0\0\0D\0\0\0\x0b\0\x01\0\0\0\x01x",
        "R\0\0\0\x08\0\0\0\x03R\0\0\0\x08\0\0\0\0",
        concat!(
            "R\0\0\0\x2a\0\0\0\x0aSCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0",
            "R\0\0\0\x16\0\0\0\x0br=a,s=AAAA,i=1R\0\0\0\x0e\0\0\0\x0cv=AAAAR\0\0\0\x08\0\0\0\0",
        ),
    ]);
    fuzz!(samples, |case: &mut Case| {
        assert!(5 * values::first_column(&Bytes::copy_from_slice(&case.bytes)).len() <= case.bytes.len());
        for (binding, may_accept) in [(BindingMode::Prefer, true), (BindingMode::Require, false)] {
            let end_point = case.flavour.is_multiple_of(2).then(|| vec![7; 32]);
            let mut login = Authentication::new("user", Some(b"password"), binding, end_point);
            let mut sent = BytesMut::new();
            let answered = outcomes::frames(&case.bytes)
                .try_for_each(|(_, body)| login.answer(&with_nonce(body, &sent), &mut sent));
            assert!(may_accept || answered.is_err() || !login.is_accepted());
        }
    });
}
