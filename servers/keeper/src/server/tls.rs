//! TLS, and the identities of clients with certificates.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorumkv_server::logging::LogLimit;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use tokio_rustls::rustls::{Error as RustlsError, RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;

/// The settings for TLS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsConfig {
    /// The port; 0 for any free port.
    pub port: u16,
    /// PEM file with the certificate chain.
    pub certificate: PathBuf,
    /// PEM file with the certificate's private key.
    pub key: PathBuf,
    /// PEM file with the CA certificates for verifying clients. If set, clients without a certificate are
    /// refused. The others have their certificate's subject as their `x509` identity.
    pub client_ca: Option<PathBuf>,
}

/// Why TLS cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file cannot be read, or has the wrong content.
    #[error("cannot read {what} in {path}: {source}")]
    File {
        /// The expected content.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The reason.
        source: pem::Error,
    },
    /// A file has no certificate.
    #[error("there is no certificate in {0}")]
    Empty(PathBuf),
    /// The certificate or the key is invalid.
    #[error("cannot use the certificate {path}: {source}")]
    Certificate {
        /// The certificate's file.
        path: PathBuf,
        /// The reason.
        source: RustlsError,
    },
    /// The CA certificates are invalid.
    #[error("cannot use the certificates in {path}: {reason}")]
    ClientCa {
        /// Their file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

impl TlsConfig {
    /// Reads the files.
    pub(super) fn acceptor(&self, handshakes: Arc<Handshakes>) -> Result<Acceptor, TlsError> {
        // In the order of the flags, so that the first missing file is reported.
        let certificates = certificates(&self.certificate)?;
        let provider = Arc::new(ring::default_provider());
        let source = |path: &Path| {
            let path = path.to_owned();
            move |source| TlsError::Certificate { path, source }
        };
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(source(&self.certificate))?;
        let builder = match &self.client_ca {
            Some(path) => builder.with_client_cert_verifier(verifier(path, provider)?),
            None => builder.with_no_client_auth(),
        };
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|source| TlsError::File {
            what: "a private key",
            path: self.key.clone(),
            source,
        })?;
        let config = builder.with_single_cert(certificates, key).map_err(source(&self.certificate))?;
        Ok(Acceptor { acceptor: TlsAcceptor::from(Arc::new(config)), handshakes })
    }
}

/// Counts the handshakes of all clients.
#[derive(Debug, Default)]
pub(super) struct Handshakes {
    /// Handshakes in progress.
    pub(super) open: AtomicUsize,
    /// Failed handshakes since startup.
    pub(super) failed: AtomicU64,
    limit: Mutex<LogLimit>,
}

/// Accepts TLS connections, and logs failed handshakes.
#[derive(Clone)]
pub(super) struct Acceptor {
    acceptor: TlsAcceptor,
    handshakes: Arc<Handshakes>,
}

impl Acceptor {
    /// Performs the handshake with the client at `address`, with a timeout.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        within: Duration,
    ) -> io::Result<TlsStream<TcpStream>> {
        let open = Open::new(&self.handshakes.open);
        let result = timeout(within, self.acceptor.accept(stream)).await;
        drop(open);
        let result = result.unwrap_or_else(|_| Err(io::Error::other("timed out")));
        if let Err(error) = &result {
            self.handshakes.failed.fetch_add(1, Ordering::Relaxed);
            let limit =
                self.handshakes.limit.lock().unwrap_or_else(PoisonError::into_inner).next(Instant::now());
            if let Some(suppressed) = limit {
                let hint = if is_plaintext(error) { " (the client does not speak TLS)" } else { "" };
                tracing::info!(%address, suppressed, "refused a connection: the TLS handshake failed: {error}{hint}");
            }
        }
        result
    }
}

/// Counts a handshake as in progress until dropped.
struct Open<'a>(&'a AtomicUsize);

impl<'a> Open<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn is_plaintext(error: &io::Error) -> bool {
    let source = error.get_ref().and_then(|source| source.downcast_ref::<RustlsError>());
    matches!(source, Some(RustlsError::InvalidMessage(_)))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let file = |source| TlsError::File { what: "certificates", path: path.to_owned(), source };
    let all: Vec<_> =
        CertificateDer::pem_file_iter(path).map_err(file)?.collect::<Result<_, _>>().map_err(file)?;
    if all.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(all) }
}

fn verifier(
    path: &Path,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn tokio_rustls::rustls::server::danger::ClientCertVerifier>, TlsError> {
    let unusable = |reason: String| TlsError::ClientCa { path: path.to_owned(), reason };
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error: RustlsError| unusable(error.to_string()))?;
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(|error: VerifierBuilderError| unusable(error.to_string()))
}
