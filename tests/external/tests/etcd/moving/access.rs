//! Endpoints, certificates and users.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{AuthUserChangePasswordRequest, AuthenticateRequest, PutRequest, RangeRequest};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::WAIT_TIMEOUT;
use quorumkv_tests::command::run;
use quorumkv_tests::zookeeper::ReservedPort;

use super::start;
use super::support::{AT_ONCE, Destination, fill};
use crate::etcd::peer::Etcd;

/// Makes `NAME.crt` and `NAME.key` for a CA, a server, a client, and a stranger who has signed for itself.
const CERTIFICATES: &str = r#"
    key="-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    for name in ca stranger; do openssl req -x509 $key -subj /CN=$name -keyout $name.key -out $name.crt; done
    echo subjectAltName=IP:127.0.0.1 >server.extensions
    sign() {
        name=$1; shift
        openssl req $key -subj /CN=$name -keyout $name.key |
            openssl x509 -req -CA ca.crt -CAkey ca.key -out $name.crt "$@"
    }
    sign server -extfile server.extensions
    sign client
"#;

fn flags(directory: &Path, files: &[(&str, &str)]) -> Vec<String> {
    files.iter().map(|(flag, file)| format!("--{flag}={}", directory.join(file).display())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_with_tls_needs_the_right_certificates() -> Result<()> {
    let (directory, port) = (tempfile::tempdir()?, ReservedPort::reserve()?);
    run(Command::new("sh").args(["-ec", CERTIFICATES]).current_dir(&directory))?;
    let address = format!("127.0.0.1:{}", port.port());
    let secure = |plain: &str| {
        let files = [("cert-file", "server.crt"), ("key-file", "server.key"), ("trusted-ca-file", "ca.crt")];
        let listen = format!("--listen-client-urls={plain},https://{address}");
        [flags(directory.path(), &files), vec![listen, "--client-cert-auth".to_owned()]].concat()
    };
    let (server, destination) = tokio::try_join!(Etcd::start_with(secure), Destination::prepare())?;
    let etcd = Client::connect(server.address()).await?;
    fill(&etcd, "key/", 100, "value").await?;
    let restore = |url: &str, files: &[(&str, &str)]| {
        let flags = flags(directory.path(), files);
        destination.restore(url, &Vec::from_iter(flags.iter().map(String::as_str).chain([AT_ONCE])))
    };
    let [ca, cert, key] = [("cacert", "ca.crt"), ("cert", "client.crt"), ("key", "client.key")];
    let (url, by_name) = (format!("https://{address}"), format!("https://localhost:{}", port.port()));
    for (url, files, code, advice) in [
        (&address, &[][..], 5, "With TLS it needs https://"),
        (&url, &[], 2, "needs --cacert"),
        (&url, &[ca], 5, "--cert and --key"),
        (&url, &[ca, ("cert", "stranger.crt"), ("key", "stranger.key")], 5, "--cert and --key"),
        (&url, &[ca, cert], 2, "give both --cert and --key"),
        (&url, &[ca, cert, ("key", "client.crt")], 2, "private key in it"),
        (&url, &[("cacert", "absent"), cert, key], 2, "(--cacert): No such file"),
        (&url, &[("cacert", "stranger.crt"), cert, key], 5, "--cacert must be the CA"),
        (&by_name, &[ca, cert, key], 5, "use one of those names"),
    ] {
        destination.refuses(restore(url, files)?, code, advice).await?;
    }
    let (report, _) = destination.restore(server.address(), &["--dry-run"])?.succeeds().await?;
    ensure!(report["warnings"].to_string().contains("also has a port with TLS"), "{report}");
    let files = flags(directory.path(), &[ca, cert, key]);
    let with = |flag| destination.restore(&url, &[&files[0], &files[1], &files[2], AT_ONCE, flag]);
    let (report, _) = with("--dry-run")?.succeeds().await?;
    ensure!(report["access"]["requires_login"] == true, "{report}");
    let (report, said) = with("--without-users")?.succeeds().await?;
    ensure!(said.contains("open to anyone"), "{said}");
    destination.start_equal_to(&etcd, &report).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_with_users_needs_one_who_may_read_all_keys() -> Result<()> {
    let cheap_passwords = |_: &str| vec!["--bcrypt-cost=4".to_owned()];
    let (server, destination) = tokio::try_join!(Etcd::start_with(cheap_passwords), Destination::prepare())?;
    let etcd = Client::connect(server.address()).await?;
    fill(&etcd, "key/", 100, "value").await?;
    let etcdctl = |line: &str| {
        run(Command::new("etcdctl").args(["--endpoints", server.address()]).args(line.split(' ')))
    };
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:open",
        "role add app",
        "role grant-permission app --prefix read key/",
        "user grant-role app app",
        "auth enable",
    ] {
        etcdctl(line)?;
    }
    for (user, reason) in [
        (&[][..], "user name is empty"),
        (&["--user=root:wrong"], "authentication failed"),
        (&["--user=app:open"], "permission denied"),
    ] {
        destination.refuses(destination.restore(server.address(), user)?, 8, reason).await?;
    }
    let mut restore = destination.restore(server.address(), &["--user=root", "--follow", AT_ONCE])?;
    restore.type_line("secret").await?;
    restore.says("following etcd").await?;
    // This revokes the token.
    etcdctl("--user=root:secret auth disable")?;
    etcdctl("auth enable")?;
    etcdctl("--user=root:secret put later value")?;
    etcdctl("--user=root:secret role grant-permission app write later")?;
    restore.type_line("finish").await?;
    let (report, _) = restore.succeeds().await?;
    ensure!(report["etcd"]["keys"] == "101", "{report}");
    ensure!(report["warnings"].to_string().contains("no password: app."), "{report}");
    is_closed_and_has_the_roles(&destination).await
}

async fn is_closed_and_has_the_roles(Destination { cluster, .. }: &Destination) -> Result<()> {
    cluster.start_node(0)?;
    cluster.wait_node_ready(0).await?;
    let kvd = Client::connect(&cluster.etcd_url(0)).await?.with_timeout(WAIT_TIMEOUT);
    let login = async |name: &str, password: &str| {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        anyhow::Ok(kvd.with_metadata("token", &kvd.call(request).await?.token)?)
    };
    let root = login("root", "secret").await?;
    ensure!(kvd.call(RangeRequest::key("later")).await.err() == Some(Status::USER_EMPTY));
    let (name, password) = ("app".into(), "open".into());
    root.call(AuthUserChangePasswordRequest { name, password, hashed_password: String::new() }).await?;
    let app = login("app", "open").await?;
    ensure!(app.call(RangeRequest::key("key/00001")).await?.count == 1);
    app.call(PutRequest::new("later", "")).await?;
    ensure!(app.call(RangeRequest::key("later")).await.err() == Some(Status::PERMISSION_DENIED));
    ensure!(app.call(PutRequest::new("key/1", "")).await.err() == Some(Status::PERMISSION_DENIED));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_endpoint_must_serve_and_all_must_be_of_one_cluster() -> Result<()> {
    let ((server, etcd, destination), other) = tokio::try_join!(start(), Etcd::start())?;
    let port = ReservedPort::reserve()?;
    let dead = format!("http://127.0.0.1:{}", port.port());
    let mixed = format!("{},{}", server.address(), other.address());
    for (endpoints, code, advice) in [
        ("127.0.0.1", 2, "expected HOST:PORT"),
        (&dead, 5, "is etcd running"),
        (&mixed, 2, "another cluster"),
    ] {
        destination.refuses(destination.restore(endpoints, &[])?, code, advice).await?;
    }
    let (report, said) =
        destination.restore(&format!("{dead},{}", server.address()), &[AT_ONCE])?.succeeds().await?;
    ensure!(said.contains(&format!("going on without {dead}")) && report["etcd"]["keys"] == "0", "{said}");
    destination.start_equal_to(&etcd, &report).await.map(drop)
}
