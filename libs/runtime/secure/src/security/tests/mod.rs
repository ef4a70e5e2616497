//! Real handshakes over loopback, with the certificates of `certs` and of a foreign PKI.

mod authorities;
mod handshakes;
mod logins;

use std::path::{Path, PathBuf};
use std::{fs, io};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use time::{Duration, OffsetDateTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{AcceptError, Security};
use crate::alpn;
use crate::connector::ClientTls;
use crate::stream::Stream;

/// An authority that is not ours, with all its files in one directory.
struct Pki {
    dir: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The certificates between an issued one and the root.
    intermediates: String,
}

/// Makes a certificate differ from the usual.
type Change = fn(&mut CertificateParams);

fn authority(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters
}

impl Pki {
    fn new(dir: &Path, name: &str, parent: Option<&Self>) -> Self {
        Self::with(dir, name, parent, |_| ())
    }

    fn with(dir: &Path, name: &str, parent: Option<&Self>, change: Change) -> Self {
        let mut parameters = authority(name);
        change(&mut parameters);
        let key = KeyPair::generate().unwrap();
        let issuer = match parent {
            Some(parent) => CertifiedIssuer::signed_by(parameters, key, &parent.issuer),
            None => CertifiedIssuer::self_signed(parameters, key),
        };
        let (dir, issuer) = (dir.join(name), issuer.unwrap());
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("ca.pem"), issuer.pem()).unwrap();
        Self { dir, intermediates: parent.map(|_| issuer.pem()).unwrap_or_default(), issuer }
    }

    fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// The files of a certificate for `name`, as a user and as a host, that is valid for this many more seconds.
    fn issue(&self, name: &str, seconds: i64) -> (PathBuf, PathBuf) {
        self.issue_with(name, |it| it.not_after = OffsetDateTime::now_utc() + Duration::seconds(seconds))
    }

    fn issue_with(&self, name: &str, change: impl Fn(&mut CertificateParams)) -> (PathBuf, PathBuf) {
        let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
        parameters.distinguished_name.push(DnType::CommonName, name);
        change(&mut parameters);
        let key = KeyPair::generate().unwrap();
        let paths = (self.dir.join(format!("{name}.pem")), self.dir.join(format!("{name}.key")));
        fs::write(&paths.0, parameters.signed_by(&key, &self.issuer).unwrap().pem() + &self.intermediates)
            .unwrap();
        fs::write(&paths.1, key.serialize_pem()).unwrap();
        paths
    }
}

async fn socket_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialled = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (dialled, listener.accept().await.unwrap().0)
}

/// Connects and exchanges a byte. Returns the client's end and the server's.
async fn connect(
    client: &ClientTls,
    host: &str,
    server: &Security,
) -> (io::Result<Stream>, Result<Stream, AcceptError>) {
    let (dialled, accepted) = socket_pair().await;
    let client = async {
        let mut stream = client.handshake(dialled, host, alpn::QUORUMKV).await?;
        stream.read_u8().await.map(|_| stream)
    };
    let server = async {
        let mut stream = server.accept(accepted, alpn::QUORUMKV).await?;
        stream.write_u8(0).await?;
        stream.flush().await?;
        Ok(stream)
    };
    tokio::join!(client, server)
}
