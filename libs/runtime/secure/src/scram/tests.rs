use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::secret::Secret;

fn binding(byte: u8) -> Option<Binding> {
    Some(Binding { name: "tls-exporter", data: vec![byte; 32] })
}

/// Runs a login in which `tamper` may change the client's proof.
fn log_in(
    hash: Hash,
    password: &str,
    of_client: Option<Binding>,
    of_server: Option<&Binding>,
    tamper: impl Fn(String) -> String,
) -> Result<(), ScramError> {
    let (client, first) = Client::begin(hash, "a,b=c", &Secret::new(password), of_client);
    let first = ClientFirst::parse(first.as_bytes())?;
    assert_eq!(first.user(), "a,b=c");
    let (server, challenge) = Server::begin(first, Verifier::new(hash, b"right", 16), of_server)?;
    let (expected, proof) = client.respond(challenge.as_bytes())?;
    expected.check(server.finish(tamper(proof).as_bytes())?.as_bytes())
}

#[test]
fn both_sides_reproduce_the_example_of_rfc_7677() {
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let verifier = Verifier::with_salt(Hash::Sha256, b"pencil", salt, 4096);
    let nonce = "rOprNGfwEbeRWgbNEkqO".to_owned();
    let (client, first) = Client::begin_with_nonce(Hash::Sha256, "user", &Secret::new("pencil"), None, nonce);
    assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    let first = ClientFirst::parse(first.as_bytes()).unwrap();
    let (server, challenge) =
        Server::begin_with_nonce(first, verifier, None, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0").unwrap();
    let (expected, proof) = client.respond(challenge.as_bytes()).unwrap();
    assert!(proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{proof}");
    let signature = server.finish(proof.as_bytes()).unwrap();
    assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(expected.check(signature.as_bytes()), Ok(()));
}

#[test]
fn only_the_right_password_and_the_whole_proof_pass() {
    for hash in [Hash::Sha256, Hash::Sha512] {
        assert_eq!(log_in(hash, "right", None, None, |proof| proof), Ok(()));
        assert_eq!(log_in(hash, "wrong", None, None, |proof| proof), Err(ScramError::Proof));
        let empty = |proof: String| format!("{},p=", proof.rsplit_once(",p=").unwrap().0);
        assert_eq!(log_in(hash, "right", None, None, empty), Err(ScramError::Proof));
        let other_nonce = |proof: String| proof.replace(",r=", ",r=x");
        assert_eq!(log_in(hash, "right", None, None, other_nonce), Err(ScramError::Malformed));
    }
}

#[test]
fn a_login_cannot_be_relayed_to_another_connection_or_downgraded() {
    let bound = |of_client, of_server: Option<Binding>| {
        log_in(Hash::Sha256, "right", of_client, of_server.as_ref(), |proof| proof)
    };
    assert_eq!(bound(binding(1), binding(1)), Ok(()));
    assert_eq!(bound(binding(1), binding(2)), Err(ScramError::Binding));
    assert_eq!(bound(binding(1), None), Err(ScramError::Binding));
    let misled = |offered: Option<Binding>| {
        let first = ClientFirst::parse(b"y,,n=,r=abc").unwrap();
        Server::begin(first, Verifier::new(Hash::Sha256, b"x", 1), offered.as_ref()).map(drop)
    };
    assert_eq!((misled(None), misled(binding(1))), (Ok(()), Err(ScramError::Binding)));
}

#[test]
fn a_client_refuses_a_false_server() {
    let respond = |challenge: &str| {
        let client = Client::begin_with_nonce(Hash::Sha256, "u", &Secret::new("x"), None, "abc".to_owned()).0;
        client.respond(challenge.as_bytes()).map(|(expected, _)| expected)
    };
    for challenge in
        ["r=xyz1,s=AAAA,i=1", "r=abc,s=AAAA,i=1", "r=abc1,s=AAAA,i=0", "r=abc1,s=AAAA,i=4000000000"]
    {
        assert_eq!(respond(challenge).map(drop), Err(ScramError::Malformed), "{challenge}");
    }
    assert_eq!(respond("r=abc1,s=AAAA,i=1").unwrap().check(b"v="), Err(ScramError::Signature));
}

#[test]
fn a_server_signs_with_the_spelling_that_was_proved() {
    let verifier = |password: &str| Verifier::with_salt(Hash::Sha256, password.as_bytes(), vec![1], 16);
    let log_in = |password: &str| {
        let (client, first) = Client::begin(Hash::Sha256, "u", &Secret::new(password), None);
        let (server, challenge) = Server::begin(ClientFirst::parse(first.as_bytes())?, verifier("a"), None)?;
        let (expected, proof) = client.respond(challenge.as_bytes())?;
        expected.check(server.accepting(Some(verifier("b"))).finish(proof.as_bytes())?.as_bytes())
    };
    assert_eq!(["a", "b", "c"].map(log_in), [Ok(()), Ok(()), Err(ScramError::Proof)]);
}
