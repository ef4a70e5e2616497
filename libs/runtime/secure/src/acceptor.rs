//! The server's side of TLS, and the decision whether a certificate is a node's or a user's.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::{self, NoServerSessionStorage};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ServerConfig, SignatureScheme};

use crate::alpn::Protocols;
use crate::failure::{Side, explain};
use crate::files::{self, FileError, Reloadable};
use crate::identity::{Caller, Certificate, system_time};
use crate::inspection;
use crate::pki::{Authorities, Purpose};
use crate::policy::PortPolicy;
use crate::revoked::Revoked;
use crate::settings::Settings;
use crate::stream::Stream;
use crate::verifiers::ClientVerifier;

/// How long a client may take for its first byte, for its `ClientHello`, and for the rest of the handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Bounds the handshakes that a process computes at a time, so that a storm of reconnections queues here and not
/// before the requests of those who are connected.
static COMPUTING: Semaphore = Semaphore::const_new(64);

/// A handshake returns its permit after this time, so that clients that stall keep nobody out.
const PERMIT_TIME: Duration = Duration::from_millis(50);

/// A server's certificate and authorities, as they were read at one time.
pub(crate) struct Acceptor {
    config: ServerConfig,
    certified: Arc<CertifiedKey>,
    /// The content of `--tls-ca` and of `--tls-client-ca`.
    filed: [Authorities; 2],
    nodes: Authorities,
    users: Authorities,
    revoked: Revoked,
    node_names: Vec<String>,
    policy: Option<PortPolicy>,
    /// When the first certificate of this server's chain expires, its authority included.
    pub(crate) expiry: Option<SystemTime>,
}

impl Acceptor {
    /// A certificate that others would refuse does not replace a `previous` one that they accept. At the start there
    /// is no better one, so it only causes [warnings](Self::warnings). Each file that cannot be used keeps its previous
    /// content and sets `fault`, so that it does not hold up the removal of an authority from another.
    pub(crate) fn load(
        (cert, key): (&Path, &Path),
        revoked: &Revoked,
        settings: &Settings,
        policy: Option<&PortPolicy>,
        previous: Option<&Self>,
        fault: &mut Option<FileError>,
    ) -> Result<Self, FileError> {
        let mut certified =
            or_kept(files::certified_key(cert, key), previous.map(|it| &it.certified), fault)?;
        let mut read = |at: usize, path: Option<&Path>| {
            let read = path.map_or_else(|| Ok(Authorities::default()), files::authorities);
            or_kept(read, previous.map(|it| &it.filed[at]), fault)
        };
        let filed = [read(0, settings.ca.as_deref())?, read(1, settings.client_ca.as_deref())?];
        let [mut nodes, mut users] = filed.clone();
        if let Some(ca) = &settings.ca
            && settings.node_names.is_empty()
            && nodes.overlaps(&users)
        {
            let problem = "--tls-ca and --tls-client-ca share an authority, so a client could pass for a node: \
                           list the hosts of the nodes in --tls-node-names";
            return Err(FileError::new(ca, problem));
        }
        let rules = policy.cloned().unwrap_or_default();
        if rules.requires_certificate && nodes.count() + users.count() == 0 {
            users = files::system_authorities()?;
        }
        let (either, now) = (nodes.union(&users), UnixTime::now());
        if rules.client_identity.is_some() {
            // This certificate only serves, so the inspection must not ask it to be a client's too.
            (nodes, users) = (Authorities::default(), nodes.union(&users));
        }
        if let Some(previous) = previous
            && let Some(flaw) = inspection::fault(&certified.cert, &nodes, now)
            && inspection::fault(&previous.certified.cert, &nodes, now).is_none()
        {
            *fault = Some(FileError::new(cert, format!("the certificate {flaw}")));
            certified = Arc::clone(&previous.certified);
        }
        let expiry = inspection::expiry(&certified.cert, &either, now).map(system_time);
        let mut config = ServerConfig::builder_with_provider(rules.ciphers.provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_client_cert_verifier(Arc::new(ClientVerifier::new(either, rules, revoked.clone())))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&certified))));
        // A resumed session would outlive the trust in its authority.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self {
            config,
            certified,
            filed,
            nodes,
            users,
            revoked: revoked.clone(),
            node_names: settings.node_names.clone(),
            policy: policy.cloned(),
            expiry,
        })
    }

    /// What is wrong with its files now, or will be soon.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warnings = inspection::warnings(&self.certified.cert, &self.nodes, &self.users, UnixTime::now());
        warnings.iter().map(|warning| self.reword(warning)).collect()
    }

    /// Advice with the flags that this server was given.
    pub(crate) fn reword(&self, advice: &str) -> String {
        self.policy.as_ref().map_or_else(|| advice.to_owned(), |policy| policy.reword(advice))
    }

    pub(crate) async fn accept(&self, stream: TcpStream, alpn: Protocols) -> io::Result<Stream> {
        let start = in_time(LazyConfigAcceptor::new(server::Acceptor::default(), stream)).await?;
        let permit = COMPUTING.acquire().await;
        let mut config = self.config.clone();
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        let mut rest = pin!(in_time(start.into_stream(Arc::new(config))));
        let early = timeout(PERMIT_TIME, &mut rest).await;
        drop(permit);
        let stream = match early {
            Ok(finished) => finished?,
            Err(_) => rest.await?,
        };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let (caller, revocation) = (self.identify(chain), self.revoked.awaited(chain));
        Ok(Stream::encrypted(stream.into(), caller, self.certified.cert.first().cloned(), None)
            .until(revocation))
    }

    /// Decides who has this chain, whose key the handshake has proved.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> Caller {
        let Some((first, intermediates)) = chain.split_first() else { return Caller::Anonymous };
        let now = UnixTime::now();
        let verify = |kind: &Authorities| kind.verify(first, intermediates, Purpose::Client, now).ok();
        let mut certificate = Certificate::parse(first);
        if self.policy.as_ref().is_some_and(|policy| policy.is_for_nodes) {
            return Caller::Node(Arc::new(certificate));
        }
        certificate.user_until = verify(&self.users).map(|verified| system_time(verified.expiry));
        let (is_user, certificate) = (certificate.user_until.is_some(), Arc::new(certificate));
        // One authority may be an intermediate of the other. A chain that leads to both needs a node's name.
        let may_be_node = if self.node_names.is_empty() {
            !is_user && !certificate.hosts().is_empty()
        } else {
            certificate.fits(&self.node_names)
        };
        if may_be_node && verify(&self.nodes).is_some() {
            Caller::Node(certificate)
        } else if is_user {
            Caller::User(certificate)
        } else {
            Caller::Unlisted(certificate)
        }
    }
}

/// As a client, a server presents the certificate that it serves with.
impl ResolvesClientCert for Reloadable<Acceptor> {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.get().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn or_kept<T: Clone>(
    read: Result<T, FileError>,
    previous: Option<&T>,
    fault: &mut Option<FileError>,
) -> Result<T, FileError> {
    match (read, previous) {
        (Err(error), Some(previous)) => {
            *fault = Some(error);
            Ok(previous.clone())
        }
        (read, _) => read,
    }
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match timeout(HANDSHAKE_TIMEOUT, step).await {
        Ok(result) => result.map_err(|error| explain(error, Side::Server)),
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "timed out")),
    }
}
