//! Arbitrary bytes into what is decoded before a login.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of};
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::der::{self, tag};
use crate::files;
use crate::identity::Certificate;
use crate::pki::tests::{NOW, sample};
use crate::pki::{Authorities, Purpose, Revocations, algorithms};
use crate::scram::{Hash, Verifier};
use crate::users::{Salts, Users};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const REVOCATIONS: &[u8] = b"\x30\x11\x30\x0f\x30\0\x30\0\x17\0\x30\x07\x30\x05\x02\x01\x07\x17\0";

fn sample_certificate(name: &str) -> CertificateDer<'static> {
    files::certificates(&sample(&format!("{name}.pem"))).unwrap().remove(0)
}

/// The authority `p256` with one field replaced. That breaks its signature, which is not checked in a root.
fn altered(field: usize, value: &[u8]) -> Vec<u8> {
    let original = sample_certificate("p256");
    let mut trailer = der::inner(&original, tag::SEQUENCE).unwrap();
    let fields = der::all(der::content(&mut trailer, tag::SEQUENCE).unwrap()).unwrap();
    let mut fields = Vec::from_iter(fields.iter().map(|it| it.whole));
    fields[field] = value;
    sequence(&[&sequence(&fields), trailer])
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    der::encode(tag::SEQUENCE, &parts.concat())
}

/// Certificates with the hashes, string types and extensions that `samples/` lacks.
fn variants() -> Vec<Vec<u8>> {
    const ALGORITHM: usize = 2;
    const SUBJECT: usize = 5;
    const EXTENSIONS: usize = 7;
    let id = |id: &[u8]| der::encode(tag::OBJECT_IDENTIFIER, id);
    let rsa = |hash, parameters: &[u8]| {
        sequence(&[&id(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, hash]), parameters])
    };
    let ecdsa = |hash: &[u8]| sequence(&[&id(&[b"\x2a\x86\x48\xce\x3d\x04", hash].concat())]);
    let name = |kind, text: &[u8]| {
        sequence(&[&der::encode(tag::SET, &sequence(&[&id(&[0x55, 4, 3]), &der::encode(kind, text)]))])
    };
    let extension =
        |number, value: &[u8]| sequence(&[&id(&[0x55, 29, number]), &der::encode(tag::OCTET_STRING, value)]);
    let extensions = |all: &[&[u8]]| der::encode(tag::EXPLICIT_3, &sequence(all));

    let signs_certificates = extension(15, b"\x03\x02\x01\x06");
    let no_intermediates = extension(19, b"\x30\x06\x01\x01\xff\x02\x01\0");
    let for_clients = extension(37, &sequence(&[&id(&[0x2b, 6, 1, 5, 5, 7, 3, 2])]));
    let hosts = extension(
        17,
        &sequence(&[b"\x82\x0fkv1.example.com", b"\x87\x04\x7f\0\0\x01", &der::encode(0x87, &[1; 16])]),
    );
    vec![
        // MD5, SHA-224, PSS with its default hash, SHA-1 and SHA-384.
        altered(ALGORITHM, &rsa(4, b"")),
        altered(ALGORITHM, &rsa(14, b"")),
        altered(ALGORITHM, &rsa(10, &sequence(&[]))),
        altered(ALGORITHM, &ecdsa(&[1])),
        altered(ALGORITHM, &ecdsa(&[3, 3])),
        // A T61String and a BMPString.
        altered(SUBJECT, &name(0x14, b"gr\xfcn")),
        altered(SUBJECT, &name(0x1e, b"\0a\xd8\x3d\xde\0")),
        altered(EXTENSIONS, &extensions(&[&signs_certificates, &no_intermediates, &for_clients, &hosts])),
        altered(EXTENSIONS, &extensions(&[&signs_certificates])),
        altered(EXTENSIONS, b""),
    ]
}

/// Only what an authority has signed is verified, with the case as the certificate and as the authority. The
/// samples are fixed, so that the corpus keeps its signatures.
#[test]
fn certificate() {
    let authorities = ["p256", "p384", "p521", "rsa", "short"].map(sample_certificate);
    let issued = [
        "p256-directory",
        "p256-sha512",
        "p384-sha512",
        "p521-sha256",
        "rsa-pss",
        "rsa-sha1",
        "short-sha256",
    ];
    let samples = [&authorities[..], &issued.map(sample_certificate)].concat();
    let names = Vec::from_iter(samples.iter().map(|der| Certificate::parse(der).common_name().to_owned()));
    let authorities = Authorities::new(authorities.into());
    let leaf = sample_certificate("p256-directory");
    fuzz!(samples.iter().map(|der| der.to_vec()).chain(variants()).collect(), |case: &mut Case| {
        let certificate = Certificate::parse(&case.bytes.clone().into());
        assert!(certificate.common_name().len() <= 2 * case.bytes.len());
        assert!(!certificate.fits(&["kv*.example.com".to_owned()]) || !certificate.hosts().is_empty());
        let _ = (certificate.names_host("localhost"), algorithms::end_point(&case.bytes));
        if authorities.verify(&case.bytes[..].into(), &[], Purpose::Client, NOW).is_ok() {
            assert!(names.iter().any(|name| name == certificate.common_name()));
        }
        let root = Authorities::new(vec![case.bytes.clone().into()]);
        if root.verify(&leaf, &[], Purpose::Client, NOW).is_ok() {
            assert!(certificate.common_name() == "p256" || case.bytes == *leaf);
        }
    });
}

/// A file of certificates, of revocations or of a key, in any encoding.
#[test]
fn pem_file() {
    let texts =
        ["p256.pem", "p256.key", "p521.key", "p521-sec1.key"].map(|name| fs::read(sample(name)).unwrap());
    let pem = |label, bytes| {
        format!("-----BEGIN {label}-----\r\n{}\r\n-----END {label}-----", STANDARD.encode(bytes))
    };
    let little = Vec::from_iter(texts[1].iter().flat_map(|&byte| [byte, 0]));
    let big = Vec::from_iter(texts[1].iter().flat_map(|&byte| [0, byte]));
    let others = [
        [b"\xef\xbb\xbf", &texts[1][..]].concat(),
        [b"\xff\xfe", &little[..]].concat(),
        [b"\xfe\xff", &big[..]].concat(),
        little,
        big,
        pem("X509 CRL", REVOCATIONS).repeat(2).into_bytes(),
        pem("ENCRYPTED PRIVATE KEY", b"key").into_bytes(),
        REVOCATIONS.to_vec(),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    fuzz!([&texts[..], &others].concat(), |case: &mut Case| {
        fs::write(&file, &case.bytes).unwrap();
        assert!(!files::certificates(file.path()).is_ok_and(|chain| chain.is_empty()));
        let _ = (files::authorities(file.path()), files::revocations(file.path()));
        if let Some(key) = files::private_key(file.path()).ok().and_then(|key| algorithms::signing_key(&key))
        {
            assert!(key.public_key().is_some());
        }
    });
}

#[test]
fn revocation_list() {
    assert!(Revocations::default().add(REVOCATIONS).is_some());
    fuzz!(vec![REVOCATIONS.to_vec()], |case: &mut Case| {
        let (_, taken) = peak_of(|| Revocations::default().add(&case.bytes));
        assert!(taken <= 128 * case.bytes.len() + 4096, "{} bytes took {taken}", case.bytes.len());
    });
}

#[test]
fn users_file() {
    let sample =
        format!("; x\n\"a\" \"b\"\"c\"\n\"d\" \"{}\"", Verifier::new(Hash::Sha512, b"x", 1).to_text());
    let salts = Salts::new(b"key");
    fuzz!(vec![sample.into_bytes()], |case: &mut Case| {
        if let Ok(users) = Users::parse(&String::from_utf8_lossy(&case.bytes), &salts) {
            assert!(!users.is_empty());
            let stored = users.password("d").is_none().then(|| users.verifier("d", Hash::Sha512)).flatten();
            assert_eq!(stored.and_then(|stored| Verifier::parse(&stored.to_text())).as_ref(), stored);
        }
    });
}
