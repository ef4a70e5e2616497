//! A certificate authority with an ECDSA P-256 key.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use super::CertsError;
use crate::files::{self, FileError};
use crate::identity::Certificate;
use crate::secret::{hex, random};

const AUTHORITY_LIFETIME: Duration = Duration::days(3_653);
const CERTIFICATE_LIFETIME: Duration = Duration::days(731);

/// Certificates are valid from this long ago, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::days(1);

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate, as PEM.
    pub(super) certificate: String,
}

impl Authority {
    /// The name gets a random part, so that the authorities of two clusters are told apart.
    pub(super) fn generate(purpose: &str) -> Result<Self, CertsError> {
        let parameters = authority_parameters(&format!("quorumkv {purpose} {}", hex(&random::<4>())));
        let key = KeyPair::generate()?;
        Ok(Self { certificate: parameters.self_signed(&key)?.pem(), issuer: Issuer::new(parameters, key) })
    }

    pub(super) fn read(cert: &Path, key: &Path) -> Result<Self, CertsError> {
        let certified = files::certified_key(cert, key)?;
        let parameters = authority_parameters(Certificate::parse(&certified.cert[0]).common_name());
        Ok(Self { certificate: files::read_text(cert)?, issuer: Issuer::new(parameters, read_key(key)?) })
    }

    /// Its private key, as PEM.
    pub(super) fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// A certificate as PEM: a node's if there are `hosts`, and else a user's.
    pub(super) fn issue(&self, name: &str, hosts: &[String], key: &KeyPair) -> Result<String, CertsError> {
        let mut parameters = parameters(name, CERTIFICATE_LIFETIME);
        parameters.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(parameters.signed_by(key, &self.issuer)?.pem())
    }
}

/// A certificate as PEM that is signed by its own key.
pub(super) fn self_signed(hosts: &[String], years: u16, key: &KeyPair) -> Result<String, CertsError> {
    let mut parameters = parameters("quorumkv", Duration::days(365 * i64::from(years.min(1000))));
    parameters.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    Ok(parameters.self_signed(key)?.pem())
}

pub(super) fn read_key(path: &Path) -> Result<KeyPair, FileError> {
    KeyPair::try_from(&files::private_key(path)?).map_err(|error| FileError::new(path, error))
}

fn authority_parameters(name: &str) -> CertificateParams {
    let mut parameters = parameters(name, AUTHORITY_LIFETIME);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

fn parameters(name: &str, lifetime: Duration) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(random::<16>().to_vec().into());
    let now = OffsetDateTime::now_utc();
    (parameters.not_before, parameters.not_after) = (now - CLOCK_SKEW, now + lifetime);
    parameters
}
