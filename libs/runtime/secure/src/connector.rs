//! The client's side of TLS.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use std::{fmt, io};

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::{ResolvesClientCert, Resumption};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, Error};

use crate::alpn::Protocols;
use crate::failure::{FailureKind, Side, TlsFailure, blame, explain};
use crate::files::{self, FileError, RELOAD_INTERVAL, Reloadable};
use crate::identity::{Caller, server_name};
use crate::pki::Fields;
use crate::pki::algorithms::signature_problem;
use crate::policy::PortPolicy;
use crate::settings::{CA_FILE, CERT_FILE, KEY_FILE};
use crate::stream::Stream;
use crate::verifiers::{HostRule, ServerVerifier};

/// Which servers a client accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trust {
    /// Those whose certificate is signed by an authority in this file, and names the host.
    Authority(PathBuf),
    /// The same with the authorities of this machine.
    System,
    /// Those whose certificate is signed by an authority in this file, for any host: libpq's `verify-ca`.
    AuthorityWithoutName(PathBuf),
    /// Any, which protects only against passive listeners: libpq's `require`.
    Anyone,
}

/// The TLS settings of a client. It notices changes of its files within ten seconds. Clones share them.
#[derive(Clone)]
pub struct ClientTls(Arc<Shared>);

struct Shared {
    trust: Trust,
    config: Reloadable<ClientConfig>,
    checked: Mutex<Instant>,
}

/// Where a client's certificate comes from.
enum Identity {
    Files((PathBuf, PathBuf)),
    Server(Arc<dyn ResolvesClientCert>),
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").field("trust", &self.0.trust).finish_non_exhaustive()
    }
}

impl ClientTls {
    /// The authority, certificate and key in a folder of `kvctl certs`.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn from_folder(dir: impl AsRef<Path>) -> Result<Self, FileError> {
        let dir = dir.as_ref();
        Self::new(Trust::Authority(dir.join(CA_FILE)), Some((dir.join(CERT_FILE), dir.join(KEY_FILE))))
    }

    /// With `identity`, the files of a certificate and of its key, the client presents that certificate.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(trust: Trust, identity: Option<(PathBuf, PathBuf)>) -> Result<Self, FileError> {
        Self::open(trust, identity.map(Identity::Files), HostRule::AlternativeNames, PortPolicy::default())
    }

    /// As [`Self::new`], but a server without subject alternative names may have its host as its common name, as
    /// libpq permits.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn for_postgresql(trust: Trust, identity: Option<(PathBuf, PathBuf)>) -> Result<Self, FileError> {
        Self::open(trust, identity.map(Identity::Files), HostRule::Libpq, PortPolicy::default())
    }

    /// A server as the client of others.
    pub(crate) fn of_server(
        ca: PathBuf,
        own: Option<Arc<dyn ResolvesClientCert>>,
    ) -> Result<Self, FileError> {
        Self::open(
            Trust::Authority(ca),
            own.map(Identity::Server),
            HostRule::AlternativeNames,
            PortPolicy::default(),
        )
    }

    /// A node as the client of ports that have this policy.
    pub(crate) fn with_policy(
        ca: Option<PathBuf>,
        own: Option<Arc<dyn ResolvesClientCert>>,
        policy: &PortPolicy,
    ) -> Result<Self, FileError> {
        let trust =
            if policy.is_self_signed { Trust::Anyone } else { ca.map_or(Trust::System, Trust::Authority) };
        let identity = policy.client_identity.clone().map(Identity::Files).or(own.map(Identity::Server));
        Self::open(trust, identity, HostRule::AlternativeNames, policy.clone())
    }

    fn open(
        trust: Trust,
        identity: Option<Identity>,
        hosts: HostRule,
        policy: PortPolicy,
    ) -> Result<Self, FileError> {
        let mut paths = Vec::new();
        if let Some(Identity::Files((cert, key))) = &identity {
            paths.extend([cert.clone(), key.clone()]);
        }
        if let Trust::Authority(path) | Trust::AuthorityWithoutName(path) = &trust {
            paths.push(path.clone());
        }
        let trusted = trust.clone();
        let config = Reloadable::new(paths, move |_| configure(&trusted, identity.as_ref(), hosts, &policy))?;
        Ok(Self(Arc::new(Shared { trust, config, checked: Mutex::new(Instant::now()) })))
    }

    pub(crate) fn reload(&self) -> Result<bool, FileError> {
        *self.0.checked.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        self.0.config.reload()
    }

    /// Performs the handshake with the server `host`. The caller sets the deadline.
    ///
    /// # Errors
    /// A [`TlsFailure`], or an error of the network. In TLS 1.3, the server's rejection of this client's
    /// certificate is the error of the first read.
    pub async fn handshake(&self, stream: TcpStream, host: &str, alpn: Protocols) -> io::Result<Stream> {
        let is_due =
            self.0.checked.lock().unwrap_or_else(PoisonError::into_inner).elapsed() > RELOAD_INTERVAL;
        if is_due && let Err(error) = self.reload() {
            tracing::warn!("{error}; the previous certificates stay in use");
        }
        let name = server_name(host).ok_or_else(|| {
            TlsFailure::error(FailureKind::Other, format!("{host:?} is no host that a certificate can name"))
        })?;
        let mut config = ClientConfig::clone(&self.0.config.get());
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let own = config.client_auth_cert_resolver.resolve(&[], &[]);
        let flaw = own.and_then(|own| signature_problem(&Fields::parse(own.cert.first()?)?));
        match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
            Ok(stream) => {
                let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
                Ok(Stream::encrypted(stream.into(), Caller::Anonymous, certificate, flaw))
            }
            // The kind stays, since a server that is restarting also closes a connection, and is worth a retry.
            Err(error) if is_not_tls(&error) => {
                let advice = "the server did not answer in TLS: start it with --secure or --tls, or connect without TLS";
                Err(io::Error::new(error.kind(), TlsFailure::new(FailureKind::NotTls, advice)))
            }
            Err(error) => Err(blame(explain(error, Side::Client), flaw.as_deref())),
        }
    }
}

/// A server without TLS answers in its own protocol, or closes the connection.
fn is_not_tls(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
        || matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(Error::InvalidMessage(_)))
}

fn configure(
    trust: &Trust,
    identity: Option<&Identity>,
    hosts: HostRule,
    policy: &PortPolicy,
) -> Result<ClientConfig, FileError> {
    let (authorities, hosts) = match trust {
        Trust::Authority(path) => (Some(files::authorities(path)?), hosts),
        Trust::AuthorityWithoutName(path) => (Some(files::authorities(path)?), HostRule::Nowhere),
        Trust::System => (Some(files::system_authorities()?), hosts),
        Trust::Anyone => (None, HostRule::Nowhere),
    };
    let builder = ClientConfig::builder_with_provider(policy.ciphers.provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier {
            authorities,
            hosts,
            policy: policy.clone(),
        }));
    let mut config = match identity {
        Some(Identity::Files((cert, key))) => builder
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(files::certified_key(cert, key)?))),
        Some(Identity::Server(own)) => builder.with_client_cert_resolver(Arc::clone(own)),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
