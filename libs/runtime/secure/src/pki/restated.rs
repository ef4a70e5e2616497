//! Gives webpki the certificates that Go and OpenSSL accept, and that it refuses for their form or their names: those
//! of X.509 version 1, those at the end of a chain that are marked as an authority, as `openssl req -x509` does, and
//! those that the module `names` describes.
//!
//! Each certificate is encoded again as version 3, without the extensions that are checked elsewhere. webpki applies
//! all its rules to that copy, except that the issuer's signature is verified over the original bytes.

use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::algorithms::SUPPORTED;
use super::fields::{
    ALTERNATIVE_NAMES, BASIC_CONSTRAINTS, Fields, INHIBIT_ANY_POLICY, NAME_CONSTRAINTS, POLICIES,
    POLICY_MAPPINGS,
};
use crate::der::{self, tag};

const VERSION_3: &[u8] = &[tag::EXPLICIT_0, 3, tag::INTEGER, 1, 2];

/// No policy is required, so critical statements about policies are no obstacle.
const OMITTED: [&[u8]; 5] =
    [ALTERNATIVE_NAMES, NAME_CONSTRAINTS, POLICIES, POLICY_MAPPINGS, INHIBIT_ANY_POLICY];

/// The copy of a certificate.
#[derive(Debug)]
pub(super) struct Restated<'a> {
    pub(super) certificate: CertificateDer<'static>,
    signed: Vec<u8>,
    pub(super) original: &'a Fields<'a>,
}

/// An algorithm that verifies the originals in place of their copies.
#[derive(Debug)]
pub(super) struct OverOriginal<'a>(&'a [Restated<'a>], &'static dyn SignatureVerificationAlgorithm);

impl<'a> Restated<'a> {
    /// The copy of a leaf has no basic constraints, so it can never stand in for an intermediate.
    pub(super) fn new(fields: &'a Fields<'a>, is_leaf: bool) -> Self {
        let is_omitted = |id| OMITTED.contains(&id) || (is_leaf && id == BASIC_CONSTRAINTS);
        let kept = fields.extensions.iter().filter(|extension| !is_omitted(extension.id));
        let mut extensions: Vec<u8> = kept.flat_map(|extension| extension.whole).copied().collect();
        if !extensions.is_empty() {
            extensions = der::encode(tag::EXPLICIT_3, &der::encode(tag::SEQUENCE, &extensions));
        }
        let signed = der::encode(tag::SEQUENCE, &[VERSION_3, fields.core, &extensions].concat());
        let certificate = der::encode(tag::SEQUENCE, &[&signed, fields.trailer].concat()).into();
        Self { certificate, signed, original: fields }
    }

    /// The first of a chain with these signed bytes. Originals that differ only in omitted extensions have the same
    /// bytes, so whoever checks those extensions must choose as the signature's check does.
    pub(super) fn find<'c>(chain: &'c [Self], signed: &[u8]) -> Option<&'c Self> {
        chain.iter().find(|copy| copy.signed == signed)
    }

    pub(super) fn algorithms(chain: &'a [Self]) -> Vec<OverOriginal<'a>> {
        SUPPORTED.all.iter().map(|algorithm| OverOriginal(chain, *algorithm)).collect()
    }
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let copy = Restated::find(self.0, message).ok_or(InvalidSignature)?;
        self.1.verify_signature(key, copy.original.signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.1.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1.signature_alg_id()
    }
}
