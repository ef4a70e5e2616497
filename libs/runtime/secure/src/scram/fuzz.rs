//! Arbitrary bytes as the messages of a login, and as a stored password. The nonces are fixed, since no input
//! would get past a random one.

use quorumkv_fuzzing::{Case, fuzz, texts};

use super::exchange::MAX_ITERATIONS;
use super::{Bcrypt, Binding, Client, ClientFirst, Hash, Server, Verifier};
use crate::Secret;

/// The two messages of one side, which are on two lines.
fn messages(case: &Case) -> [&[u8]; 2] {
    let mut lines = case.bytes.splitn(2, |&byte| byte == b'\n');
    std::array::from_fn(|_| lines.next().unwrap_or_default())
}

/// No client logs in without the password.
#[test]
fn client_messages() {
    let verifier = Verifier::new(Hash::Sha256, b"pencil", 1);
    let binding = Binding { name: "tls-exporter", data: vec![7] };
    let plain = format!("n,,n=user,r=abc\nc=biws,r=abcdef,p={}=", "A".repeat(43));
    let bound = "p=tls-exporter,,n=,r=x\nc=cD10bHMtZXhwb3J0ZXIsLAc=,r=xxdef,p=AAAA";
    let escaped = "p=tls-exporter,a=a=2Cb,n=a=3Db,r=x,e=1\nc=,r=xxdef,p=";
    fuzz!(texts(&[&plain, bound, escaped, "y,,n=,r=x\nc=eSws,r=xdef,p=AAAA"]), |case: &mut Case| {
        let [first, last] = messages(case);
        let Ok(first) = ClientFirst::parse(first) else { return };
        assert!(!first.user().contains('\0'));
        let offered = case.flavour.is_multiple_of(2).then_some(&binding);
        let Ok((server, _)) = Server::begin_with_nonce(first, verifier.clone(), offered, "def") else {
            return;
        };
        assert!(server.accepting_repeated_nonce().finish(last).is_err());
    });
}

/// No server is trusted without the password.
#[test]
fn server_messages() {
    let secret = Secret::new("pencil");
    fuzz!(texts(&[&format!("r=abcdef,s=c2FsdA==,i=2\nv={}=", "A".repeat(43))]), |case: &mut Case| {
        let [challenge, last] = messages(case);
        // A permitted count of iterations can take seconds, in which no new branch is reached.
        let text = String::from_utf8_lossy(challenge);
        let mut counts = text.split(',').filter_map(|attribute| attribute.strip_prefix("i=")?.parse().ok());
        if counts.any(|count| (100..=MAX_ITERATIONS).contains(&count)) {
            return;
        }
        let (client, _) = Client::begin_with_nonce(Hash::Sha256, "user", &secret, None, "abc".to_owned());
        if let Ok((proof, _)) = client.respond(challenge) {
            assert!(challenge.starts_with(b"r=abc") && proof.check(last).is_err());
        }
    });
}

#[test]
fn stored_password() {
    let bcrypt = format!("$2a$04${}", ".".repeat(53));
    let both = Bcrypt::parse(&bcrypt).unwrap().with_verifier(&Secret::new("x"));
    fuzz!(texts(&[&bcrypt, &both, &Verifier::new(Hash::Sha512, b"x", 1).to_text()]), |case: &mut Case| {
        let text = String::from_utf8_lossy(&case.bytes);
        // The stand-in for a bcrypt hash has no text of its own.
        if let Some(verifier) = Verifier::parse(&text).filter(|found| Bcrypt::behind(found).is_none()) {
            assert_eq!(Verifier::parse(&verifier.to_text()), Some(verifier));
        }
        for hash in [Bcrypt::within(&text), Bcrypt::from_base64(&text)].into_iter().flatten() {
            assert!(Bcrypt::parse(hash.expose()).is_some());
        }
    });
}
