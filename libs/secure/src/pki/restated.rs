//! Gives webpki the certificates that Go and OpenSSL accept at the end of a chain, and that it refuses for their
//! form: those of X.509 version 1, and those marked as an authority, as `openssl req -x509` does.
//!
//! Such a certificate is encoded again as version 3. webpki applies all its rules to that copy, except that the
//! issuer's signature is verified over the original bytes. The copy has no basic constraints, so it can never stand
//! in for an intermediate.

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error};

use super::algorithms::SUPPORTED;
use super::fields::{BASIC_CONSTRAINTS, Fields, POLICIES};
use crate::der::{self, tag};

const VERSION_3: &[u8] = &[tag::EXPLICIT_0, 3, tag::INTEGER, 1, 2];

/// No policy is required, so a critical list of them is no obstacle.
const OMITTED: [&[u8]; 2] = [BASIC_CONSTRAINTS, POLICIES];

/// The copy of a certificate.
#[derive(Debug)]
pub(super) struct Restated<'a> {
    pub(super) certificate: CertificateDer<'static>,
    signed: Vec<u8>,
    original: &'a [u8],
}

/// An algorithm that verifies the original in place of its copy.
#[derive(Debug)]
pub(super) struct OverOriginal<'a>(&'a Restated<'a>, &'static dyn SignatureVerificationAlgorithm);

/// Checks that a certificate has `host` among its subject alternative names.
pub(crate) fn check_host(certificate: &[u8], host: &ServerName<'_>) -> Result<(), Error> {
    let restated = Restated::new(&Fields::parse(certificate).ok_or(CertificateError::BadEncoding)?);
    verify_server_name(&ParsedCertificate::try_from(&restated.certificate)?, host)
}

impl<'a> Restated<'a> {
    pub(super) fn new(fields: &Fields<'a>) -> Self {
        let kept = fields.extensions.iter().filter(|extension| !OMITTED.contains(&extension.id));
        let mut extensions: Vec<u8> = kept.flat_map(|extension| extension.whole).copied().collect();
        if !extensions.is_empty() {
            extensions = der::encode(tag::EXPLICIT_3, &der::encode(tag::SEQUENCE, &extensions));
        }
        let signed = der::encode(tag::SEQUENCE, &[VERSION_3, fields.core, &extensions].concat());
        let certificate = der::encode(tag::SEQUENCE, &[&signed, fields.trailer].concat()).into();
        Self { certificate, signed, original: fields.signed }
    }

    pub(super) fn algorithms(&self) -> Vec<OverOriginal<'_>> {
        SUPPORTED.all.iter().map(|algorithm| OverOriginal(self, *algorithm)).collect()
    }
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.1.verify_signature(
            key,
            if message == self.0.signed { self.0.original } else { message },
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.1.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1.signature_alg_id()
    }
}
