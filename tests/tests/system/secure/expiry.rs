//! Certificates of one's own authority, which signs nodes and users alike, and their expiry.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use quorumkv_protocol::ResponseEnvelope;
use quorumkv_secure::{ClientTls, Trust};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};
use quorumkv_tests::zookeeper::ZooKeeper;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::time::error::Elapsed;

use crate::secure::raw::Raw;

type Authority = CertifiedIssuer<'static, KeyPair>;

/// Writes `NAME.pem` and `NAME.key`, and returns them as a client's.
fn issue(
    authority: &Authority,
    directory: &Path,
    name: &str,
    hosts: &[&str],
    lifetime: Duration,
) -> Result<ClientTls> {
    let mut params = CertificateParams::new(hosts.iter().map(|&host| host.to_owned()).collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = (SystemTime::now() + lifetime).into();
    let key = KeyPair::generate()?;
    let [cert_file, key_file] =
        ["pem", "key"].map(|extension| directory.join(name).with_extension(extension));
    fs::write(&cert_file, params.signed_by(&key, authority)?.pem())?;
    fs::write(&key_file, key.serialize_pem())?;
    Ok(ClientTls::new(Trust::Authority(directory.join("ca.pem")), Some((cert_file, key_file)))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_ends_the_connection_of_a_user_but_not_that_of_a_node() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = Authority::self_signed(params, KeyPair::generate()?)?;
    fs::write(directory.path().join("ca.pem"), authority.pem())?;
    issue(&authority, directory.path(), "server", &["127.0.0.1"], Duration::from_hours(24))?;

    let zookeeper = ZooKeeper::start(1)?;
    let mut builder = Cluster::builder().nodes(1).arg("--tls=require").arg("--login=require");
    for (flag, file) in
        [("cert", "server.pem"), ("key", "server.key"), ("ca", "ca.pem"), ("client-ca", "ca.pem")]
    {
        builder = builder.arg(format!("--tls-{flag}={}", directory.path().join(file).display()));
    }
    let cluster =
        builder.arg("--tls-node-names=127.0.0.1").arg("--zookeeper-tls=off").arg("--zookeeper-acl=open");
    let cluster = cluster.spawn(&zookeeper).await?;
    let endpoint = cluster.endpoint(0);

    // On a slow machine, a certificate may expire before it is used. Then the next ones live longer.
    let lifetime = std::cell::Cell::new(Duration::from_secs(2));
    let connect = async || -> Result<_> {
        tokio::net::TcpStream::connect(endpoint).await?;
        let lifetime = lifetime.replace(lifetime.get() + Duration::from_secs(1));
        let node = issue(&authority, directory.path(), "node", &["127.0.0.1"], lifetime)?;
        let admin = issue(&authority, directory.path(), "admin", &[], lifetime)?;
        Ok((Raw::open(endpoint, &node).await?, Raw::open(endpoint, &admin).await?, node))
    };
    let (mut node, mut user, node_tls) = wait_until(WAIT_TIMEOUT, "both are connected", connect).await?;

    let ended = user.receive::<ResponseEnvelope>().await;
    ensure!(ended.as_ref().is_err_and(|error| !error.is::<Elapsed>()), "{ended:?}");
    let is_refused = async || match Raw::open(endpoint, &node_tls).await {
        Ok(_) => Err("it is accepted"),
        Err(_) => Ok(()),
    };
    wait_until(WAIT_TIMEOUT, "the node's certificate opens no new connection", is_refused).await?;
    node.check_status().await?;
    Ok(cluster.end().await?)
}
