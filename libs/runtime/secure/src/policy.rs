//! The rules of a port that serves only nodes or only clients, as those of etcd do. The port decides what a
//! certificate proves, and not the authority that has signed it.

use std::path::PathBuf;
use std::sync::Arc;

use thiserror::Error;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::{CertificateError, SupportedCipherSuite};

use crate::identity::Certificate;

/// The suites that Go knows and rustls lacks, without `TLS_`. They may be listed, and are never negotiated.
const LEGACY_SUITES: [&str; 16] = [
    "RSA_WITH_RC4_128_SHA",
    "RSA_WITH_3DES_EDE_CBC_SHA",
    "RSA_WITH_AES_128_CBC_SHA",
    "RSA_WITH_AES_256_CBC_SHA",
    "RSA_WITH_AES_128_CBC_SHA256",
    "RSA_WITH_AES_128_GCM_SHA256",
    "RSA_WITH_AES_256_GCM_SHA384",
    "ECDHE_ECDSA_WITH_RC4_128_SHA",
    "ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "ECDHE_RSA_WITH_RC4_128_SHA",
    "ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// The rules of one port.
#[derive(Clone, Debug, Default)]
pub struct PortPolicy {
    /// Whether its callers are nodes. Otherwise they are clients.
    pub is_for_nodes: bool,
    /// Whether a handshake needs a certificate: of the port's authority, or of this machine's if it has none.
    pub requires_certificate: bool,
    /// The common names that a certificate may have; any if empty.
    pub common_names: Vec<String>,
    /// The hosts of which a certificate has to name one; any if empty.
    pub hosts: Vec<String>,
    /// Whether a node's certificate has to name the address that it connects from.
    pub checks_source: bool,
    /// The certificate and key with which this node connects, if they are not those with which it serves.
    pub client_identity: Option<(PathBuf, PathBuf)>,
    /// Whether nodes sign their own certificates, so that TLS only encrypts.
    pub is_self_signed: bool,
    /// The versions and suites of TLS.
    pub ciphers: Ciphers,
}

/// The cipher suites that may be negotiated, and so the versions of TLS. By default, all of rustls.
#[derive(Clone, Debug)]
pub struct Ciphers(Arc<CryptoProvider>);

/// Why a choice of cipher suites is refused.
#[derive(Debug, Error)]
pub enum CiphersError {
    /// No suite has this name.
    #[error("{0:?} is not a cipher suite")]
    Unknown(String),
    /// No handshake could succeed.
    #[error("none of them is supported: add one with ECDHE and GCM or CHACHA20, or permit TLS 1.3")]
    Empty,
}

impl Default for Ciphers {
    fn default() -> Self {
        Self(Arc::new(ring::default_provider()))
    }
}

impl Ciphers {
    /// The suites of the permitted versions. As in Go, `names` restrict only TLS 1.2, and only if there are any.
    ///
    /// # Errors
    /// [`CiphersError`].
    pub fn select(names: &[String], has_tls12: bool, has_tls13: bool) -> Result<Self, CiphersError> {
        let mut provider = ring::default_provider();
        let is_known = |name: &str| {
            provider.cipher_suites.iter().any(|suite| has_name(*suite, name))
                || name.strip_prefix("TLS_").is_some_and(|name| LEGACY_SUITES.contains(&name))
        };
        if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
            return Err(CiphersError::Unknown(unknown.clone()));
        }
        provider.cipher_suites.retain(|suite| match suite.tls13() {
            Some(_) => has_tls13,
            None => has_tls12 && (names.is_empty() || names.iter().any(|name| has_name(*suite, name))),
        });
        if provider.cipher_suites.is_empty() {
            Err(CiphersError::Empty)
        } else {
            Ok(Self(Arc::new(provider)))
        }
    }

    /// rustls offers only the versions for which this has a suite.
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        Arc::clone(&self.0)
    }
}

/// Go also knows the suites with ChaCha20 by a name without their hash.
fn has_name(suite: SupportedCipherSuite, name: &str) -> bool {
    let own = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    own == name || own.replace("POLY1305_SHA256", "POLY1305") == name
}

impl PortPolicy {
    /// Checks the names of a verified certificate.
    pub(crate) fn check_names(&self, der: &CertificateDer<'_>) -> Result<(), CertificateError> {
        let (names, hosts) = (&self.common_names, &self.hosts);
        let has_name = |name: &String| Certificate::parse(der).common_name() == name;
        let has_host = |host: &String| Certificate::parse(der).names_host(host);
        let is_allowed = (names.is_empty() || names.iter().any(has_name))
            && (hosts.is_empty() || hosts.iter().any(has_host));
        if is_allowed { Ok(()) } else { Err(CertificateError::ApplicationVerificationFailure) }
    }

    /// Puts etcd's flags into advice that names ours.
    pub(crate) fn reword(&self, advice: &str) -> String {
        let prefix = if self.is_for_nodes { "--peer-" } else { "--" };
        let authority = format!("{prefix}trusted-ca-file");
        advice
            .replace("signed by neither --tls-client-ca nor", "not signed by")
            .replace("--tls-client-ca", &authority)
            .replace("--tls-ca", &authority)
            .replace("--tls-cert", &format!("{prefix}cert-file"))
            .replace(": issue it one with `kvctl certs`", "")
            .replace("run `kvctl certs renew`", "renew it")
            .replace(" (`kvctl certs renew`)", "")
    }
}
