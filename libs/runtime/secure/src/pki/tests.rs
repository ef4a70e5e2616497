//! The certificates of `samples/`, which OpenSSL has made. All but the authorities are of version 1.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{SHA256, SHA384, SHA512, digest};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
    SupportedProtocolVersion, crypto,
};

use super::*;
use crate::failure::{Side, distrust};
use crate::files;
use crate::verifiers::{ClientVerifier, HostRule, ServerVerifier};

/// In 2033, when all samples are valid.
pub(crate) const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));

#[derive(Debug)]
struct Clock;

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(NOW)
    }
}

pub(crate) fn sample(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("samples").join(file)
}

fn certificate(name: &str) -> CertificateDer<'static> {
    files::certificates(&sample(&format!("{name}.pem"))).unwrap().remove(0)
}

/// A sample's name begins with that of its authority.
fn authority_of(name: &str) -> Authorities {
    Authorities::new(vec![certificate(name.split('-').next().unwrap())])
}

fn verify(name: &str, bytes: &[u8]) -> Result<(), CertificateError> {
    authority_of(name).verify(&bytes.into(), &[], Purpose::Client, NOW).map(drop)
}

/// The samples of a certificate and a key, which need not belong together.
#[derive(Clone, Copy)]
struct Holder {
    name: &'static str,
    key: &'static str,
}

/// A handshake in memory.
fn handshake(
    version: &'static SupportedProtocolVersion,
    client: Holder,
    server: Holder,
    host: &'static str,
    hosts: HostRule,
) -> Result<(), Error> {
    let identity = |Holder { name, key }: Holder| {
        let key = algorithms::signing_key(&files::private_key(&sample(key)).unwrap()).unwrap();
        Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate(name)], key)))
    };
    let provider = Arc::new(crypto::ring::default_provider());
    let near = ClientConfig::builder_with_details(Arc::clone(&provider), Arc::new(Clock))
        .with_protocol_versions(&[version])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier {
            policy: Default::default(),
            authorities: Some(authority_of(server.name)),
            hosts,
        }))
        .with_client_cert_resolver(identity(client));
    let far = ServerConfig::builder_with_details(provider, Arc::new(Clock))
        .with_protocol_versions(&[version])?
        .with_client_cert_verifier(Arc::new(ClientVerifier::new(
            authority_of(client.name),
            Default::default(),
            Default::default(),
        )))
        .with_cert_resolver(identity(server));
    let mut from = Connection::from(ClientConnection::new(Arc::new(near), host.try_into().unwrap())?);
    let mut to = Connection::from(ServerConnection::new(Arc::new(far))?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut flight = Vec::new();
        assert!(from.write_tls(&mut flight).unwrap() > 0);
        to.read_tls(&mut &flight[..]).unwrap();
        to.process_new_packets()?;
        std::mem::swap(&mut from, &mut to);
    }
    assert!(from.peer_certificates().is_some() && to.peer_certificates().is_some());
    Ok(())
}

#[test]
fn what_etcd_accepts_is_verified_and_has_its_last_common_name() {
    for name in ["p256-sha512", "p384-sha512", "p521-sha512", "p521-sha256", "rsa-pss", "p256-directory"] {
        let mut bytes = certificate(name).to_vec();
        assert_eq!(verify(name, &bytes), Ok(()), "{name}");
        assert_eq!(Fields::parse(&bytes).unwrap().common_name().unwrap(), "ann");
        let at = bytes.windows(3).position(|text| text == b"ann").unwrap();
        bytes[at] = b'e';
        assert_eq!(verify(name, &bytes), Err(CertificateError::BadSignature), "{name}");
    }
}

#[test]
fn no_byte_of_a_restated_certificate_can_be_changed() {
    let original = certificate("p256-directory");
    for at in 0..original.len() {
        let mut bytes = original.to_vec();
        bytes[at] ^= 1;
        assert!(verify("p256", &bytes).is_err(), "byte {at}");
    }
}

#[test]
fn what_cannot_be_verified_is_named() {
    for (name, cause) in [("rsa-sha1", "signature by SHA-1"), ("short-sha256", "an RSA key of 1024 bits")] {
        let sentence = distrust(&verify(name, &certificate(name)).unwrap_err(), Side::Server);
        assert!(sentence.contains(cause) && sentence.contains("issue it again"), "{sentence}");
    }
}

#[test]
fn a_handshake_proves_the_key_of_version_1_and_of_p521() {
    let old = Holder { name: "p256-directory", key: "p256.key" };
    for (version, key) in [(&TLS12, "p521.key"), (&TLS13, "p521-sec1.key")] {
        files::certified_key(&sample("p521.pem"), &sample(key)).unwrap();
        assert_eq!(handshake(version, old, Holder { name: "p521", key }, "kv1", HostRule::Nowhere), Ok(()));
        let stolen = Holder { name: "p384", key: "p256.key" };
        assert!(handshake(version, stolen, old, "kv1", HostRule::Nowhere).is_err());
        assert!(handshake(version, old, stolen, "kv1", HostRule::Nowhere).is_err());
    }
}

#[test]
fn only_libpq_takes_a_common_name_for_a_host() {
    let old = Holder { name: "p256-directory", key: "p256.key" };
    let hosts = [("ann", HostRule::Libpq), ("bob", HostRule::Libpq), ("ann", HostRule::AlternativeNames)];
    assert_eq!(
        hosts.map(|(host, rule)| handshake(&TLS13, old, old, host, rule).is_ok()),
        [true, false, false]
    );
}

#[test]
fn the_channel_binding_has_the_hash_of_the_signature() {
    for (name, hash) in
        [("rsa-pss", &SHA384), ("rsa-sha1", &SHA256), ("rsa", &SHA256), ("p256-sha512", &SHA512)]
    {
        let bytes = certificate(name);
        assert_eq!(algorithms::end_point(&bytes).unwrap(), digest(hash, &bytes).as_ref(), "{name}");
    }
}
