//! The signatures and keys that can be used, and sentences that name the others.

use std::sync::{Arc, LazyLock};

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use tokio_rustls::rustls::sign::SigningKey;
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;

use super::ecdsa::{self, P521Key};
use super::fields::Fields;
use crate::der::{self, tag};
use crate::failure::unusable;

/// The keys that can sign a handshake here.
pub(crate) const KEYS: &str = "ECDSA P-256, P-384 or P-521, Ed25519, or RSA of 2,048 to 4,096 bits";

// Object identifiers, and their prefixes.
const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const RSASSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4];
const NIST_HASHES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];

/// Those of ring, and then those that it lacks.
pub(crate) static SUPPORTED: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = crypto::ring::default_provider().signature_verification_algorithms;
    let (mut all, mut mapping) = (ring.all.to_vec(), ring.mapping.to_vec());
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, &[]));
    for added in &ecdsa::ALGORITHMS {
        all.push(added);
        for (_, algorithms) in mapping.iter_mut().filter(|(scheme, _)| *scheme == added.scheme) {
            let mut extended = algorithms.to_vec();
            extended.push(added);
            *algorithms = extended.leak();
        }
    }
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

#[derive(Clone, Copy)]
enum Hash {
    Md5,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

/// `None` if it is not one of [`KEYS`].
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    match P521Key::parse(key) {
        Some(key) => Some(Arc::new(key)),
        None => crypto::ring::sign::any_supported_type(key).ok(),
    }
}

/// Verifies a handshake of TLS 1.3 by the key alone, since rustls decodes only X.509 version 3.
pub(crate) fn verify_tls13(
    message: &[u8],
    certificate: &[u8],
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    crypto::verify_tls13_signature_with_raw_key(message, &usable_key(certificate)?, signature, &SUPPORTED)
}

/// The same for TLS 1.2, in which a scheme does not fix the curve.
pub(crate) fn verify_tls12(
    message: &[u8],
    certificate: &[u8],
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = usable_key(certificate)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let of_scheme = SUPPORTED.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
    if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signature.signature()).is_ok()) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

fn usable_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, CertificateError> {
    let fields = Fields::parse(certificate).ok_or(CertificateError::BadEncoding)?;
    key_problem(&fields).map_or_else(|| Ok(fields.key.whole.into()), |problem| Err(unusable(problem)))
}

/// Why the signature on a certificate cannot be verified, as a predicate. That of a root is never needed.
pub(crate) fn signature_problem(fields: &Fields<'_>) -> Option<String> {
    let algorithm = fields.algorithm;
    if fields.is_self_issued() || SUPPORTED.all.iter().any(|it| *it.signature_alg_id() == *algorithm) {
        return None;
    }
    let name = match hash_of(algorithm) {
        Some(Hash::Md5) => "MD5",
        Some(Hash::Sha1) => "SHA-1",
        Some(Hash::Sha224) => "SHA-224",
        Some(_) if der::inner(algorithm, tag::OBJECT_IDENTIFIER) == Some(RSASSA_PSS) => {
            "RSASSA-PSS whose salt or mask does not match its hash (OpenSSL needs rsa_pss_saltlen:digest)"
        }
        _ if *algorithm == *alg_id::ED448 => "Ed448",
        _ => "a rare algorithm, such as DSA or SHA-3",
    };
    Some(format!(
        "has a signature by {name}, which is not supported: issue it again with RSA or ECDSA, and SHA-256, SHA-384 \
         or SHA-512"
    ))
}

/// Why signatures by the key of a certificate cannot be verified, as a predicate.
pub(crate) fn key_problem(fields: &Fields<'_>) -> Option<String> {
    let mut key = fields.key.content;
    let algorithm = der::content(&mut key, tag::SEQUENCE)?;
    let kind = if *algorithm == *alg_id::RSA_ENCRYPTION {
        let numbers = der::inner(der::inner(key, tag::BIT_STRING)?.get(1..)?, tag::SEQUENCE)?;
        let bits = 8 * der::inner(numbers, tag::INTEGER)?.iter().skip_while(|byte| **byte == 0).count();
        (!(2_048..=8_192).contains(&bits)).then(|| format!("an RSA key of {bits} bits"))?
    } else if SUPPORTED.all.iter().any(|it| *it.public_key_alg_id() == *algorithm) {
        return None;
    } else {
        "a key of a rare algorithm or curve".to_owned()
    };
    Some(format!("has {kind}, whose signatures are not supported: issue it again with {KEYS}"))
}

/// A certificate, hashed as its signature is (RFC 5929, section 4.1). `None` if that has no hash function.
pub(crate) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    Some(match hash_of(Fields::parse(certificate)?.algorithm)? {
        Hash::Md5 | Hash::Sha1 | Hash::Sha256 => Sha256::digest(certificate).to_vec(),
        Hash::Sha224 => Sha224::digest(certificate).to_vec(),
        Hash::Sha384 => Sha384::digest(certificate).to_vec(),
        Hash::Sha512 => Sha512::digest(certificate).to_vec(),
    })
}

fn hash_of(mut algorithm: &[u8]) -> Option<Hash> {
    let mut id = der::content(&mut algorithm, tag::OBJECT_IDENTIFIER)?;
    if id == RSASSA_PSS {
        // The hash function is the first parameter, and has a default (RFC 4055, section 3.1).
        let parameters = der::inner(algorithm, tag::SEQUENCE)?;
        let Some(hash) = der::inner(parameters, tag::EXPLICIT_0) else { return Some(Hash::Sha1) };
        id = der::inner(der::inner(hash, tag::SEQUENCE)?, tag::OBJECT_IDENTIFIER)?;
    }
    let split = |prefix: &'static [u8]| Some((prefix, id.strip_prefix(prefix)?));
    match [PKCS1, ECDSA, NIST_HASHES].into_iter().find_map(split)? {
        (PKCS1, [4]) => Some(Hash::Md5),
        (PKCS1, [5]) | (ECDSA, [1]) => Some(Hash::Sha1),
        (PKCS1, [14]) | (ECDSA, [3, 1]) | (NIST_HASHES, [4]) => Some(Hash::Sha224),
        (PKCS1, [11]) | (ECDSA, [3, 2]) | (NIST_HASHES, [1]) => Some(Hash::Sha256),
        (PKCS1, [12]) | (ECDSA, [3, 3]) | (NIST_HASHES, [2]) => Some(Hash::Sha384),
        (PKCS1, [13]) | (ECDSA, [3, 4]) | (NIST_HASHES, [3]) => Some(Hash::Sha512),
        _ => None,
    }
}
