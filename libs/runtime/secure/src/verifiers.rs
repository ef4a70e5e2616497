//! What rustls asks during a handshake: whether to accept the certificate of the other side.

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};

use crate::identity::Certificate;
use crate::pki::{Authorities, Purpose, algorithms};
use crate::policy::PortPolicy;
use crate::revoked::Revoked;

/// Where a server's certificate has to name its host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HostRule {
    Nowhere,
    AlternativeNames,
    /// There, or as its common name if it has no hosts there.
    Libpq,
}

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None` accepts any certificate.
    pub(crate) authorities: Option<Authorities>,
    pub(crate) hosts: HostRule,
    pub(crate) policy: PortPolicy,
}

/// Verifies a client's certificate if it presents one, or if the policy requires one.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    authorities: Authorities,
    subjects: Vec<DistinguishedName>,
    policy: PortPolicy,
    revoked: Revoked,
}

impl ClientVerifier {
    pub(crate) fn new(authorities: Authorities, policy: PortPolicy, revoked: Revoked) -> Self {
        Self { subjects: authorities.subjects(), authorities, policy, revoked }
    }
}

/// The methods that both traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            algorithms::verify_tls12(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            algorithms::verify_tls13(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms::SUPPORTED.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        let verified = authorities.verify(certificate, intermediates, Purpose::Server, now)?;
        self.policy.check_names(certificate)?;
        let certificate = Certificate::parse(certificate);
        let is_named = match self.hosts {
            HostRule::Nowhere => true,
            // A common name would evade the constraints.
            HostRule::Libpq
                if !verified.has_name_constraints && certificate.is_named_only(&host.to_str()) =>
            {
                true
            }
            HostRule::Libpq | HostRule::AlternativeNames => certificate.names_host(&host.to_str()),
        };
        if !is_named {
            let (expected, presented) = (host.to_owned(), certificate.hosts().to_vec());
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.policy.requires_certificate || !self.subjects.is_empty()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.policy.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(certificate, intermediates, Purpose::Client, now)?;
        if self.revoked.has_any(intermediates.iter().chain([certificate])) {
            return Err(CertificateError::Revoked.into());
        }
        self.policy.check_names(certificate)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
