//! `--tls` and `--login` on the main port, with certificates and with SASL.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use md5::{Digest, Md5};
use quorumkv_keeper::server::{Config, Limits, Server};
use quorumkv_keeper::wire::jute::{Decoder, Encoder};
use quorumkv_keeper::wire::op;
use quorumkv_secure::{ClientTls, Mode, Security, Settings, Stream, Trust, alpn, certs};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::raw::{Client, connect_request, create_request, read_to_end};
use crate::{config, start};

pub(crate) const PASSWORD: &str = "correct horse battery";
const NO_AUTH: i32 = -102;
const AUTH_FAILED: i32 = -115;
const LOGIN_REQUIRED: i32 = -124;

/// A server with the certificates of `certs`, and the users `ann`, `bob` and `admin`.
pub(crate) struct Secured {
    pub(crate) dir: TempDir,
    folders: certs::LocalFolders,
    security: Security,
    pub(crate) server: Server,
}

impl Secured {
    pub(crate) async fn start(mode: Mode, adjust: impl FnOnce(Config) -> Config) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let folders = certs::ensure_local(dir.path().join("certs")).expect("certificates");
        let users = write_users(dir.path(), &[("ann", PASSWORD), ("bob", PASSWORD), ("admin", PASSWORD)]);
        let (users, audit_log) = (Some(users), Some(dir.path().join("audit.log")));
        // A node is no user, even if its host is listed.
        let admins = vec!["admin".to_owned(), "localhost".to_owned()];
        let settings = Settings {
            tls: mode,
            login: mode,
            users,
            audit_log,
            admins,
            ..Settings::from_folder(&folders.node)
        };
        let security = Security::open(settings).expect("usable files");
        let server = start(adjust(Config { security: security.clone(), ..config(dir.path()) })).await;
        Self { dir, folders, security, server }
    }

    fn tls(&self, folder: Option<&Path>) -> ClientTls {
        let identity = folder.map(|folder| (folder.join("cert.pem"), folder.join("key.pem")));
        ClientTls::new(Trust::Authority(self.folders.node.join("ca.pem")), identity).expect("usable files")
    }

    async fn plain(&self) -> TcpStream {
        TcpStream::connect(self.server.address()).await.expect("connected")
    }

    /// A session over TLS, with the certificate in this folder.
    async fn client(&self, folder: Option<&Path>) -> Client<Stream> {
        let stream = self.tls(folder).handshake(self.plain().await, "localhost", alpn::NONE).await;
        Client::over(stream.expect("a handshake"), 0, &[0; 16]).await
    }

    pub(crate) async fn user(&self, name: &str) -> Client<Stream> {
        let mut client = self.client(None).await;
        assert_eq!(log_in(&mut client, name, PASSWORD).await, Ok(()));
        client
    }

    /// Stops the server, and returns the audit log.
    pub(crate) async fn stop(self) -> String {
        self.server.stop().await.expect("stopped");
        self.security.flush();
        let audit = fs::read_to_string(self.dir.path().join("audit.log")).expect("an audit log");
        assert!(
            !audit.contains(PASSWORD) && !audit.contains("response=") && !audit.contains("/hers"),
            "{audit}"
        );
        audit
    }
}

fn write_users(dir: &Path, users: &[(&str, &str)]) -> PathBuf {
    let lines: Vec<_> = users.iter().map(|(name, password)| format!("\"{name}\" \"{password}\"")).collect();
    fs::write(dir.join("users.new"), lines.join("\n")).expect("written");
    fs::rename(dir.join("users.new"), dir.join("users")).expect("renamed");
    dir.join("users")
}

async fn sasl(client: &mut Client<Stream>, token: &str) -> Result<String, i32> {
    let reply = client.call(op::SASL, |encoder| _ = encoder.buffer(Some(token.as_bytes()))).await?;
    Ok(Decoder::new(&reply).string().expect("a token"))
}

/// The response to a challenge, which asks to act as `admin`.
fn response(challenge: &str, user: &str, password: &str) -> String {
    let hex = |bytes: &[u8]| {
        Md5::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
    };
    let (nonce, uri) = (challenge.split('"').nth(3).expect("a nonce"), "zookeeper/zk-sasl-md5");
    let secret = Md5::digest(format!("{user}:zk-sasl-md5:{password}"));
    let first = hex(&[&secret[..], format!(":{nonce}:c:admin").as_bytes()].concat());
    let second = hex(format!("AUTHENTICATE:{uri}").as_bytes());
    let hash = hex(format!("{first}:{nonce}:00000001:c:auth:{second}").as_bytes());
    format!(
        r#"username="{user}",realm="zk-sasl-md5",nonce="{nonce}",cnonce="c",nc=00000001,digest-uri="{uri}",authzid="admin",response={hash}"#
    )
}

async fn log_in(client: &mut Client<Stream>, user: &str, password: &str) -> Result<(), i32> {
    let challenge = sasl(client, "").await?;
    let proof = sasl(client, &response(&challenge, user, password)).await?;
    assert!(proof.starts_with("rspauth="), "{proof}");
    Ok(())
}

async fn create_private(client: &mut Client<Stream>, path: &str) {
    let create = |encoder: &mut Encoder<'_>| {
        encoder.string(path).buffer(None).length(1).int(31).string("auth").string("").int(0);
    };
    client.call(op::CREATE, create).await.expect("created");
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_serves_and_counts_every_kind_of_client_on_one_port() {
    let secured = Secured::start(Mode::Allow, |config| config).await;
    let mut plain = Client::connect(secured.server.address()).await;
    let (mut anonymous, mut ann) = (secured.client(None).await, secured.user("ann").await);
    create_private(&mut ann, "/hers").await;
    assert_eq!(plain.create("/open", b"1").await, Ok("/open".to_owned()));
    assert_eq!(anonymous.get("/open").await, Ok(b"1".to_vec()));
    assert_eq!((plain.get("/hers").await, anonymous.get("/hers").await), (Err(NO_AUTH), Err(NO_AUTH)));
    let statistics = secured.security.statistics();
    assert_eq!((statistics.plain_connections, statistics.anonymous_connections), (1, 2));
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn require_refuses_plain_and_anonymous_clients_but_not_probes() {
    let secured = Secured::start(Mode::Require, |config| config).await;
    let mut plain = secured.plain().await;
    plain.write_all(&connect_request(0, &[0; 16])).await.expect("written");
    assert_eq!(read_to_end(&mut plain).await, [0; 0]);
    let mut probe = secured.plain().await;
    probe.write_all(b"srvr").await.expect("written");
    assert!(String::from_utf8_lossy(&read_to_end(&mut probe).await).contains("Mode: standalone"));

    let mut anonymous = secured.client(None).await;
    assert_eq!(anonymous.get("/").await, Err(LOGIN_REQUIRED));
    assert_eq!(read_to_end(&mut anonymous.stream).await, [0; 0]);
    // Only the header of a large packet is needed to be disconnected.
    let (mut large, data) = (secured.client(None).await, vec![7; 100_000]);
    large.stream.write_all(&create_request(1, "/large", &data, 0)[..4]).await.expect("written");
    assert_eq!(large.reply(1).await, None);
    assert_eq!(secured.user("ann").await.create("/large", &data).await, Ok("/large".to_owned()));
    assert!(secured.stop().await.contains("getData without a login"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_log_in_is_disconnected() {
    let limits = Limits { progress_timeout: Duration::from_millis(200), ..Limits::default() };
    let secured = Secured::start(Mode::Require, |config| Config { limits, ..config }).await;
    let mut certified = secured.client(Some(&secured.folders.admin)).await;
    let stream = secured.tls(None).handshake(secured.plain().await, "localhost", alpn::NONE).await;
    let mut silent = stream.expect("a handshake");
    silent.write_all(&connect_request(0, &[0; 16])).await.expect("written");
    read_to_end(&mut silent).await;
    assert_eq!(certified.get("/zookeeper").await.map(drop), Ok(()));
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_bypass_acls() {
    let secured = Secured::start(Mode::Require, |config| config).await;
    let web = certs::client(secured.dir.path().join("certs"), "web").expect("issued").remove(0);
    let node = secured.folders.node.clone();
    create_private(&mut secured.user("ann").await, "/hers").await;
    for mut stranger in
        [secured.user("bob").await, secured.client(Some(&web)).await, secured.client(Some(&node)).await]
    {
        assert_eq!(stranger.get("/hers").await, Err(NO_AUTH));
    }
    let by_certificate = secured.client(Some(&secured.folders.admin)).await;
    for mut permitted in [secured.user("ann").await, secured.user("admin").await, by_certificate] {
        assert_eq!(permitted.get("/hers").await, Ok(vec![]));
    }
    let audit = secured.stop().await;
    for user in ["\"bob\"", "\"web\"", "\"node:localhost\""] {
        assert!(audit.lines().any(|line| line.contains(user) && line.contains("getData")), "{audit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_logins_the_administrators_certificate_is_only_an_identity() {
    let secured = Secured::start(Mode::Off, |config| Config { secure_port: Some(0), ..config }).await;
    let connect = async |folder: &Path| {
        let stream =
            TcpStream::connect(secured.server.secure_address().expect("a port")).await.expect("connected");
        let stream = secured.tls(Some(folder)).handshake(stream, "localhost", alpn::NONE).await;
        Client::over(stream.expect("a handshake"), 0, &[0; 16]).await
    };
    create_private(&mut connect(&secured.folders.node).await, "/hers").await;
    assert_eq!(connect(&secured.folders.admin).await.get("/hers").await, Err(NO_AUTH));
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_in_another_scheme_than_the_required_one_does_not_count() {
    for (scheme, expected) in [("sasl", [None, Some(LOGIN_REQUIRED)]), ("x509", [Some(LOGIN_REQUIRED), None])]
    {
        let secured =
            Secured::start(Mode::Require, |config| Config { login_scheme: Some(scheme), ..config }).await;
        let by_password = secured.user("ann").await.get("/").await.err();
        let by_certificate = secured.client(Some(&secured.folders.admin)).await.get("/").await.err();
        assert_eq!([by_password, by_certificate], expected, "{scheme}");
        secured.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_unknown_and_replayed_logins_end_the_connection() {
    let secured = Secured::start(Mode::Require, |config| config).await;
    let mut first = secured.client(None).await;
    let recorded = response(&sasl(&mut first, "").await.expect("a challenge"), "ann", PASSWORD);
    sasl(&mut first, &recorded).await.expect("accepted");
    assert_eq!(sasl(&mut first, "").await, Err(AUTH_FAILED), "a connection logs in once");
    for (user, password) in [("ann", "wrong"), ("eve", PASSWORD), ("", "")] {
        let mut client = secured.client(None).await;
        assert_eq!(log_in(&mut client, user, password).await, Err(AUTH_FAILED));
        assert_eq!(read_to_end(&mut client.stream).await, [0; 0]);
    }
    let mut replay = secured.client(None).await;
    sasl(&mut replay, "").await.expect("a challenge");
    assert_eq!(sasl(&mut replay, &recorded).await, Err(AUTH_FAILED));
    assert_eq!(sasl(&mut secured.client(None).await, &recorded).await, Err(AUTH_FAILED));
    assert_eq!(secured.security.statistics().failed_logins, 6);
    secured.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_is_removed_or_gets_another_password_is_disconnected() {
    let secured = Secured::start(Mode::Require, |config| config).await;
    let (mut ann, mut bob, mut admin) =
        (secured.user("ann").await, secured.user("bob").await, secured.user("admin").await);
    for (client, path) in [(&mut ann, "/ann"), (&mut bob, "/bob")] {
        client.create_with(path, b"ephemeral", 1).await.expect("created");
    }
    write_users(secured.dir.path(), &[("bob", "another password"), ("admin", PASSWORD)]);
    secured.security.reload();
    for mut client in [ann, bob] {
        assert_eq!(read_to_end(&mut client.stream).await, [0; 0]);
    }
    // A write is ordered after the end of the removed user's session. The other session stays open.
    admin.create("/later", b"").await.expect("created");
    assert!(admin.get("/ann").await.is_err() && admin.get("/bob").await.is_ok());
    secured.stop().await;
}
