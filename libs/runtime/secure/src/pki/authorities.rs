//! Verifies a chain. webpki builds the path; it knows only the name and the key of a root, so the root's dates and
//! constraints are checked here, and the name constraints of all issuers.

use std::cmp::Reverse;

use tokio_rustls::rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use tokio_rustls::rustls::{CertificateError, DistinguishedName};
use webpki::{EndEntityCert, Error, ExtendedKeyUsageValidator, KeyPurposeIdIter, VerifiedPath};

use super::algorithms::{key_problem, signature_problem};
use super::fields::{Fields, NAME_CONSTRAINTS, Purpose};
use super::names;
use super::restated::Restated;
use crate::failure::unusable;

#[allow(deprecated, reason = "its successor needs the lists that only webpki's own check has")]
const WRONG_PURPOSE: Error = Error::RequiredEkuNotFound;

/// The certificates that are trusted. One that is no authority vouches only for itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authorities {
    /// The last to expire comes first, so that a renewed authority is preferred.
    certificates: Vec<CertificateDer<'static>>,
    /// One for each certificate.
    anchors: Vec<TrustAnchor<'static>>,
}

/// A chain that leads to an authority.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Verified {
    /// When its first certificate expires, the authority included.
    pub(crate) expiry: UnixTime,
    /// Whether it limits the subject alternative names.
    pub(crate) has_name_constraints: bool,
}

impl Authorities {
    /// Leaves out what cannot be decoded.
    pub(crate) fn new(mut certificates: Vec<CertificateDer<'static>>) -> Self {
        certificates.sort_by_cached_key(|it| Reverse(Fields::parse(it).map(|fields| fields.not_after)));
        let with_anchor = |certificate: CertificateDer<'static>| {
            Fields::parse(&certificate)?;
            let anchor = webpki::anchor_from_trusted_cert(&certificate).ok()?.to_owned();
            Some((certificate, TrustAnchor { name_constraints: None, ..anchor }))
        };
        let (certificates, anchors) = certificates.into_iter().filter_map(with_anchor).unzip();
        Self { certificates, anchors }
    }

    pub(crate) fn union(&self, other: &Self) -> Self {
        Self::new([&self.certificates[..], &other.certificates].concat())
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.anchors.iter().any(|anchor| other.anchors.contains(anchor))
    }

    pub(crate) fn count(&self) -> usize {
        self.anchors.len()
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.anchors.iter().map(|anchor| DistinguishedName::in_sequence(&anchor.subject)).collect()
    }

    /// All but those that were renewed with the same name and key.
    pub(crate) fn newest(&self) -> impl Iterator<Item = Fields<'_>> {
        let newest = (0..self.count()).filter(|&at| !self.anchors[..at].contains(&self.anchors[at]));
        newest.filter_map(|at| Fields::parse(&self.certificates[at]))
    }

    pub(crate) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Verified, CertificateError> {
        let leaf = Fields::parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let is_pinned = self.certificates.contains(certificate);
        // A client that pins a server's certificate has stated its purpose.
        if !(leaf.is_for(purpose) || is_pinned && purpose == Purpose::Server) {
            return Err(CertificateError::InvalidPurpose);
        }
        let verified = if is_pinned {
            check_dates(&leaf, now).map(|()| Verified { expiry: leaf.not_after, has_name_constraints: false })
        } else {
            self.find_path(&leaf, intermediates, purpose, now)
        };
        verified.map_err(|error| match error {
            Error::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
            Error::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            error => self.algorithm_problem(&leaf, intermediates).map_or_else(|| convert(&error), unusable),
        })
    }

    fn find_path(
        &self,
        leaf: &Fields<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Verified, Error> {
        let intermediates: Vec<_> = intermediates.iter().filter_map(|it| Fields::parse(it)).collect();
        let above = intermediates.iter().map(|it| Restated::new(it, false));
        let chain: Vec<_> = std::iter::once(Restated::new(leaf, true)).chain(above).collect();
        let intermediates: Vec<_> = chain[1..].iter().map(|copy| copy.certificate.clone()).collect();
        let algorithms = Restated::algorithms(&chain);
        let algorithms: Vec<_> =
            algorithms.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let check = |path: &VerifiedPath<'_>| self.check_issuers(&chain, path, purpose, now).map(drop);
        let end = EndEntityCert::try_from(&chain[0].certificate)?;
        let among = |anchors: &[TrustAnchor<'_>]| {
            let path = end.verify_for_usage(
                &algorithms,
                anchors,
                &intermediates,
                now,
                AnyPurpose,
                None,
                Some(&check),
            )?;
            self.check_issuers(&chain, &path, purpose, now)
        };
        among(&self.anchors).map_err(|error| {
            if error != Error::InvalidSignatureForPublicKey {
                return error;
            }
            // Of two authorities with one name, webpki reports the wrong key of one, and hides the other's objection.
            let has_namesake = |one: &&TrustAnchor<'_>| {
                self.anchors.iter().filter(|it| it.subject == one.subject).count() > 1
            };
            let namesakes = self.anchors.iter().filter(has_namesake);
            let mut errors = namesakes.filter_map(|anchor| among(std::slice::from_ref(anchor)).err());
            errors.find(|other| *other != error && *other != Error::UnknownIssuer).unwrap_or(error)
        })
    }

    fn check_issuers(
        &self,
        chain: &[Restated<'_>],
        path: &VerifiedPath<'_>,
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Verified, Error> {
        // A renewed authority has an equal anchor, and other dates.
        let root = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let root = Fields::parse(&self.certificates[root.ok_or(Error::UnknownIssuer)?]);
        let original = |copy: &webpki::Cert<'_>| {
            Some(Restated::find(chain, Fields::parse(&copy.der())?.signed)?.original)
        };
        let issuers = path.intermediate_certificates().map(original).chain([root.as_ref()]);
        let links: Vec<_> = [Some(chain[0].original)]
            .into_iter()
            .chain(issuers)
            .collect::<Option<_>>()
            .ok_or(Error::BadDer)?;
        let mut verified = Verified { expiry: links[0].not_after, has_name_constraints: false };
        for (below, issuer) in links[1..].iter().enumerate() {
            check_dates(issuer, now)?;
            if !links[..=below].iter().all(|link| names::permits(issuer, link)) {
                return Err(Error::NameConstraintViolation);
            }
            if !issuer.is_authority() {
                return Err(Error::EndEntityUsedAsCa);
            }
            if !issuer.is_for(purpose) {
                return Err(WRONG_PURPOSE);
            }
            if below > issuer.max_intermediates() {
                return Err(Error::PathLenConstraintViolated);
            }
            verified.expiry = verified.expiry.min(issuer.not_after);
            verified.has_name_constraints |= issuer.extension(NAME_CONSTRAINTS).is_some();
        }
        Ok(verified)
    }

    /// webpki reports a key that is too short as a wrong signature, and an unknown algorithm by its bytes.
    fn algorithm_problem(&self, leaf: &Fields<'_>, intermediates: &[CertificateDer<'_>]) -> Option<String> {
        let intermediates: Vec<_> = intermediates.iter().filter_map(|it| Fields::parse(it)).collect();
        let is_used = |root: &Fields<'_>| {
            leaf.issuer == root.subject || intermediates.iter().any(|it| it.issuer == root.subject)
        };
        let root = self.certificates.iter().filter_map(|it| Fields::parse(it)).find(is_used)?;
        let above = || intermediates.iter().find_map(|it| signature_problem(it).or_else(|| key_problem(it)));
        signature_problem(leaf)
            .or_else(|| Some(format!("depends on an authority that {}", key_problem(&root).or_else(above)?)))
    }
}

/// Leaves the purposes to [`Fields::is_for`], since webpki does not know `anyExtendedKeyUsage`.
struct AnyPurpose;

impl ExtendedKeyUsageValidator for AnyPurpose {
    fn validate(&self, mut purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), Error> {
        purposes.try_for_each(|purpose| purpose.map(drop))
    }
}

fn check_dates(&Fields { not_before, not_after, .. }: &Fields<'_>, time: UnixTime) -> Result<(), Error> {
    if time < not_before {
        Err(Error::CertNotValidYet { time, not_before })
    } else if time > not_after {
        Err(Error::CertExpired { time, not_after })
    } else {
        Ok(())
    }
}

/// The variant decides which alert the other side gets.
fn convert(error: &Error) -> CertificateError {
    match error {
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::InvalidSignatureForPublicKey
        | Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => CertificateError::BadSignature,
        error if *error == WRONG_PURPOSE => unusable(
            "depends on an authority whose extended key usages exclude this purpose: have one sign it that permits \
             clientAuth for a client, and serverAuth for a server",
        ),
        Error::EndEntityUsedAsCa | Error::UnsupportedCertVersion => {
            unusable("is signed by a certificate that is no authority: that needs CA:TRUE and keyCertSign")
        }
        Error::PathLenConstraintViolated => {
            unusable("has more intermediates than its authority permits: have the authority itself sign it")
        }
        Error::NameConstraintViolation => unusable(
            "does not meet the name constraints of its authority: issue it with permitted names only",
        ),
        Error::UnsupportedCriticalExtension => {
            unusable("has an unknown critical extension in its chain: issue it without")
        }
        error => unusable(format!("or one of its intermediates is malformed ({error}): issue that again")),
    }
}
