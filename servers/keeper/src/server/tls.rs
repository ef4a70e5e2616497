//! The port that takes only TLS (`--secure-port`), and the handshakes of both client ports.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorumkv_secure::{AcceptError, FileError, Security, Settings, Stream, alpn};
use quorumkv_server::logging::LogLimit;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio_rustls::rustls::Error as RustlsError;
use tokio_rustls::rustls::pki_types::pem;

/// The settings of the port that takes only TLS.
///
/// The fields are frozen: released programs name all of them in literals.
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

/// Why TLS cannot be used. Only `ClientCa` occurs; the other variants remain for programs that name them.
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
    /// The file of the CA certificates, the certificate or the key cannot be used.
    #[error("cannot use {path}: {reason}")]
    ClientCa {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// The kinds of client ports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Port {
    /// `--port`, which takes TLS as `--tls` says.
    Main,
    /// `--secure-port`.
    Secure,
}

/// Performs and counts the handshakes of clients.
#[derive(Debug)]
pub(super) struct Handshakes {
    main: Security,
    /// For the secure port, if a program that embeds the server has given it other files than `main` has.
    separate: Option<Security>,
    /// Clients that came to the secure port without the certificate that it needs.
    uncertified: AtomicU64,
    limit: Mutex<LogLimit>,
}

impl Handshakes {
    /// Reads the files of the secure port.
    pub(super) fn new(main: &Security, secure: Option<&TlsConfig>) -> Result<Self, TlsError> {
        let mut separate = None;
        if let Some(TlsConfig { certificate, key, client_ca, .. }) = secure.cloned() {
            let (cert, key, given) = (Some(certificate), Some(key), main.settings());
            if (&given.cert, &given.key, &given.client_ca) != (&cert, &key, &client_ca) {
                separate = Some(Security::new(Settings { cert, key, client_ca, ..Settings::default() }));
            }
            let loaded = separate.as_ref().unwrap_or(main).load();
            loaded.map_err(|FileError { path, problem }| TlsError::ClientCa { path, reason: problem })?;
        }
        Ok(Self { main: main.clone(), separate, uncertified: AtomicU64::new(0), limit: Mutex::default() })
    }

    /// Accepts a connection. A plain one is returned even if TLS is required: it may bring a four-letter
    /// word.
    pub(super) async fn accept(
        &self,
        port: Port,
        stream: TcpStream,
        address: SocketAddr,
    ) -> io::Result<Stream> {
        let security = match port {
            Port::Secure => self.separate.as_ref().unwrap_or(&self.main),
            Port::Main => {
                return match self.main.accept(stream, alpn::NONE).await {
                    Ok(stream) => Ok(stream),
                    Err(AcceptError::Plain(stream)) => Ok(stream.into()),
                    Err(AcceptError::Io(error)) => Err(error),
                };
            }
        };
        let stream = security.accept_tls(stream, alpn::NONE).await?;
        if security.settings().client_ca.is_none() || stream.caller().certificate().is_some() {
            return Ok(stream);
        }
        self.uncertified.fetch_add(1, Ordering::Relaxed);
        let reason = "--secure-port requires a client certificate of --tls-client-ca";
        let limit = self.limit.lock().next(Instant::now());
        if let Some(suppressed) = limit {
            tracing::warn!(%address, suppressed, "refused a connection: the TLS handshake failed: {reason}");
        }
        Err(io::Error::other(reason))
    }

    /// The handshakes in progress, and those that have failed since startup.
    pub(super) fn counts(&self) -> (u64, u64) {
        let all = std::iter::once(&self.main).chain(&self.separate).map(Security::statistics);
        all.fold((0, self.uncertified.load(Ordering::Relaxed)), |(open, failed), statistics| {
            (open + statistics.open_handshakes, failed + statistics.failed_handshakes)
        })
    }
}
