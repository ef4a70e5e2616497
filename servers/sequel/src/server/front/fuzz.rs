//! Fuzz targets for the input that precedes a login, and for the notices about advisory locks.

use bytes::{BufMut, BytesMut};
use postgres_protocol::message::frontend;
use quorumkv_fuzzing::{Case, fuzz, texts};
use quorumkv_secure::scram::{Binding, Hash, Verifier};

use super::authentication::begin;
use super::session_tests::{Conversation, frames};
use super::startup::{MAX_STARTUP, Packet};
use crate::wire::Message;

/// Every packet is read or refused, and an incomplete one is waited for only while it is short.
#[test]
fn startup_packet() {
    let mut samples = BytesMut::new();
    frontend::ssl_request(&mut samples);
    frontend::cancel_request(1, 2, &mut samples);
    frontend::startup_message([("user", "ann"), ("_pq_.a", "b")], &mut samples).expect("a message");
    fuzz!(vec![samples.to_vec()], |case: &mut Case| {
        let mut buffer = BytesMut::from(&case.bytes[..]);
        loop {
            match Packet::take(&mut buffer) {
                Ok(Some(Packet::Startup { settings, .. })) => assert!(3 * settings.len() <= MAX_STARTUP),
                Ok(Some(_)) => {}
                Ok(None) => return assert!(buffer.len() < MAX_STARTUP),
                Err(_) => return,
            }
        }
    });
}

/// No pair of messages logs in without the password. The last line is the second message.
#[test]
fn sasl_messages() {
    let sample = |mechanism: &str, first: &str| {
        let mut out = BytesMut::new();
        crate::wire::put_text(&mut out, mechanism);
        out.put_i32(i32::try_from(first.len()).expect("a short text"));
        [&out[..], first.as_bytes(), b"\nc=biws,r=abc,p=AAAA"].concat()
    };
    let samples = vec![
        sample("SCRAM-SHA-256", "n,,n=,r=abc"),
        sample("SCRAM-SHA-256-PLUS", "p=tls-server-end-point,,n=,r=abc"),
    ];
    let verifier = Verifier::new(Hash::Sha256, b"a password that no input knows", 4_096);
    let binding = Binding { name: "tls-server-end-point", data: vec![7; 32] };
    fuzz!(samples, |case: &mut Case| {
        let second = case.bytes.rsplit(|&byte| byte == b'\n').next().unwrap_or_default();
        for binding in [None, Some(&binding)] {
            if let Some((mechanism, server, _)) = begin(&case.bytes, verifier.clone(), binding) {
                assert!(binding.is_some() || mechanism == "SCRAM-SHA-256");
                assert!(server.finish(second).is_err());
            }
        }
    });
}

/// The case is a wrapper's question and its report of a call, which any function can forge. The client sees
/// neither, and no quote or semicolon of a report gets into the statement that undoes it.
#[test]
fn lock_notice() {
    let samples = texts(&[
        "1 0 try 7,false,false",
        "2 1500ms wait -7,true,true",
        "3 2min reserve 7,false,true",
        "4 0 check",
        "pg_advisory_lock 7,false,false true",
        "pg_try_advisory_lock 7,true,false false",
        "pg_advisory_unlock -7,false,true true",
    ]);
    let notified = |text: &str| {
        let mut conversation = Conversation::new();
        conversation.0.settings.turn_limits.get_or_insert_default();
        conversation.query("BEGIN");
        for code in ["QLASK", "QLDID"] {
            let mut out = BytesMut::new();
            Message { severity: "NOTICE", ..Message::error(code, text) }.put(&mut out);
            assert!(conversation.0.on_lock_message(&frames(&mut out)[0]));
        }
        assert_eq!(conversation.client_got(), "");
        Vec::from_iter(conversation.0.locks.calls.undo())
    };
    assert_eq!(notified("pg_advisory_lock 7,false,false true").len(), 1);
    fuzz!(samples, |case: &mut Case| {
        for sql in notified(&String::from_utf8_lossy(&case.bytes)) {
            assert!(sql.matches('\'').count() == 2 && !sql.contains(';'), "{sql}");
        }
    });
}
