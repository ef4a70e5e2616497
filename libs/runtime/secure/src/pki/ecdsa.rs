//! The variants of ECDSA that ring lacks, by the crates of RustCrypto: SHA-512, and the curve P-521.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use tokio_rustls::rustls::pki_types::alg_id::{
    ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512,
};
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer,
};
use tokio_rustls::rustls::sign::{Signer, SigningKey, public_key_to_spki};
use tokio_rustls::rustls::{Error, SignatureAlgorithm, SignatureScheme};

use crate::der::{self, tag};

/// For each scheme, the curve that TLS 1.3 ties it to comes before the others.
pub(super) static ALGORITHMS: [Ecdsa; 5] = {
    use SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ECDSA_NISTP521_SHA512};
    [
        Ecdsa { curve: Curve::P521, id: ECDSA_SHA512, hash: &SHA512, scheme: ECDSA_NISTP521_SHA512 },
        Ecdsa { curve: Curve::P384, id: ECDSA_SHA512, hash: &SHA512, scheme: ECDSA_NISTP521_SHA512 },
        Ecdsa { curve: Curve::P256, id: ECDSA_SHA512, hash: &SHA512, scheme: ECDSA_NISTP521_SHA512 },
        Ecdsa { curve: Curve::P521, id: ECDSA_SHA384, hash: &SHA384, scheme: ECDSA_NISTP384_SHA384 },
        Ecdsa { curve: Curve::P521, id: ECDSA_SHA256, hash: &SHA256, scheme: ECDSA_NISTP256_SHA256 },
    ]
};

/// A curve with a hash function.
#[derive(Debug)]
pub(super) struct Ecdsa {
    curve: Curve,
    id: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
    pub(super) scheme: SignatureScheme,
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.hash, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    key.verify_prehash(hash.as_ref(), &$curve::ecdsa::Signature::from_der(signature)?)
                })
            };
        }
        match self.curve {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        }
        .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.curve {
            Curve::P256 => ECDSA_P256,
            Curve::P384 => ECDSA_P384,
            Curve::P521 => ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// A private key on P-521.
#[derive(Clone, Debug)]
pub(super) struct P521Key(Arc<p521::ecdsa::SigningKey>);

impl P521Key {
    /// From SEC 1 (RFC 5915), alone or inside PKCS #8 (RFC 5208).
    pub(super) fn parse(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let members = |sequence| der::all(der::inner(sequence, tag::SEQUENCE)?);
        let curve = der::all(&ECDSA_P521)?.pop()?.whole.to_vec();
        let scalar = match (key, &members(key.secret_der())?[..]) {
            (PrivateKeyDer::Pkcs8(_), [_, algorithm, sec1, ..]) if algorithm.content == &*ECDSA_P521 => {
                members(sec1.content)?.get(1)?.content
            }
            (PrivateKeyDer::Sec1(_), [_, scalar, parameters, ..]) if parameters.content == curve => {
                scalar.content
            }
            _ => return None,
        };
        Some(Self(Arc::new(p521::ecdsa::SigningKey::from_slice(scalar).ok()?)))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::DerSignature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
