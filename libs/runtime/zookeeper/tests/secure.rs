//! Sessions over TLS and private znodes, against a keeper in this process.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_keeper::server::{self, Server};
use quorumkv_secure::{Mode, Security, Settings, certs};
use quorumkv_zookeeper::{Access, Config, ConnectError, Creation, OperationError, Session, establish};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const ROOT: &str = "/shared/ours";

struct Keeper {
    dir: TempDir,
    /// Those of `--secure`.
    settings: Settings,
    server: Server,
}

impl Keeper {
    async fn start(mode: Mode) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let settings =
            Settings::from_folder(&certs::ensure_local(dir.path().join("certs")).expect("made").node);
        let security = open(Settings { tls: mode, login: mode, ..settings.clone() });
        let config = server::Config { port: 0, security, ..server::Config::new(dir.path().join("data")) };
        Self { dir, settings, server: Server::start(config).await.expect("started") }
    }

    /// The settings of a node.
    fn node(&self, tls: Mode, is_private: bool) -> Settings {
        let mut settings = self.settings.clone();
        (settings.zookeeper.tls, settings.zookeeper.is_private) = (tls, is_private);
        settings
    }

    /// A private node with a secret file of its own.
    fn node_with_secrets(&self, name: &str, secrets: &str) -> Security {
        let mut settings = self.settings.clone();
        settings.zookeeper.secret_file = Some(self.dir.path().join(name));
        replace(&self.dir.path().join(name), secrets);
        open(settings)
    }

    fn config(&self, access: Access) -> Config {
        let connect = format!("localhost:{}{ROOT}", self.server.address().port()).parse().expect("valid");
        Config { connect, session_timeout: WAIT_TIMEOUT, operation_timeout: WAIT_TIMEOUT, access }
    }

    async fn session(&self, access: Access) -> Session {
        let (config, latency) = (self.config(access), Arc::default());
        timeout(WAIT_TIMEOUT, establish(&config, &latency, None)).await.expect("in time").expect("a session")
    }

    async fn refusal(&self, settings: Settings, host: &str) -> ConnectError {
        let config = self.config(server(&open(settings)));
        Session::connect(&config, host, self.server.address(), None, &Arc::default())
            .await
            .expect_err("refused")
    }
}

fn open(settings: Settings) -> Security {
    Security::open(settings).expect("usable files")
}

fn server(security: &Security) -> Access {
    Access::server(security, ROOT, &["log", "epoch"])
}

fn replace(path: &Path, content: &str) {
    fs::write(path.with_extension("new"), content).expect("written");
    fs::rename(path.with_extension("new"), path).expect("renamed");
}

fn is_refused<T>(outcome: Result<T, OperationError>) -> bool {
    outcome.is_err_and(|error| error.is_no_auth())
}

/// Waits until a session is refused a znode, or until it is not.
async fn wait_until(session: &Session, path: &str, refused: bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while is_refused(session.read(path).await) != refused {
        assert!(Instant::now() < deadline, "{path} should be refused: {refused}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_stranger_can_neither_read_nor_change_old_and_new_znodes() {
    let keeper = Keeper::start(Mode::Allow).await;
    let stranger = keeper.session(Access::default()).await;
    let mut paths: Vec<_> = (0..40).map(|number| format!("{ROOT}/log/old/{number}")).collect();
    paths.push(format!("{ROOT}/epoch"));
    for path in paths.iter().chain([&format!("{ROOT}/other-cluster/a")]) {
        stranger.create(path, b"old").await.expect("created");
    }
    // A tool and a node in `allow` lock nobody out.
    let lenient = keeper.session(server(&open(keeper.node(Mode::Allow, false)))).await;
    let tool = keeper.session(Access::tool(&open(keeper.settings.clone()))).await;
    for (session, name) in [(&lenient, "lenient"), (&tool, "tool")] {
        session.create(&format!("{ROOT}/log/{name}"), b"").await.expect("created");
        assert!(stranger.read(&format!("{ROOT}/log/{name}")).await.is_ok());
    }

    let ours = keeper.session(server(&open(keeper.settings.clone()))).await;
    for path in &paths {
        wait_until(&stranger, path, true).await;
    }
    let new = |name: &str| format!("{ROOT}/log/new/{name}");
    ours.create(&new("created"), b"").await.expect("created");
    ours.write(&new("deep/written"), b"").await.expect("written");
    ours.create_ephemeral(&new("ephemeral"), b"").await.expect("created");
    let contender = ours.create_contender(&new("deep"), "c").await.expect("created");
    let number = ours.append(&new("r"), Vec::new()).await.expect("appended");
    let created = ours.check_and_create(&new("created"), 0, vec![(new("multi"), Vec::new())]).await;
    assert_eq!(created.expect("answered"), Creation::Created);
    let tool = keeper.session(Access::tool(&open(keeper.settings.clone()))).await;
    tool.create(&new("tool"), b"").await.expect("created");
    let (contender, appended) = (format!("deep/{contender}"), format!("r{number:010}"));
    paths.extend(
        ["created", "deep", "deep/written", "ephemeral", "multi", "tool", &contender, &appended].map(new),
    );
    for path in &paths {
        assert!(is_refused(stranger.read(path).await) && is_refused(stranger.children(path).await), "{path}");
        assert!(
            is_refused(stranger.write(path, b"").await) && is_refused(stranger.delete(path).await),
            "{path}"
        );
        assert!(is_refused(stranger.create(&format!("{path}/child"), b"").await), "{path}");
        assert!(lenient.read(path).await.expect("it has the secret").is_some(), "{path}");
    }
    let error = stranger.children(ROOT).await.expect_err("refused").to_string();
    assert!(error.contains("--zookeeper-secret-file"), "{error}");
    assert!(stranger.delete(ROOT).await.is_err());
    stranger.create(&format!("{ROOT}/other-cluster/b"), b"").await.expect("it is not ours");
    stranger.create("/shared/theirs", b"").await.expect("it is shared");
}

#[tokio::test]
async fn a_session_is_resumed_with_its_login_and_closed_over_tls() {
    let keeper = Keeper::start(Mode::Require).await;
    let access = server(&keeper.node_with_secrets("secret", "the-new-secret\nthe-old-secret"));
    let (first, path, data) =
        (keeper.session(access.clone()).await, format!("{ROOT}/epoch"), vec![7; 900_000]);
    first.create(&path, &data).await.expect("created");
    first.create_ephemeral(&format!("{path}/alive"), b"").await.expect("created");
    let (id, info) = (first.id(), first.info());
    drop(first);
    let resumed = establish(&keeper.config(access), &Arc::default(), Some(info)).await.expect("resumed");
    assert_eq!((resumed.id(), resumed.read(&path).await.expect("read")), (id, Some((data, 0))));
    assert!(resumed.close(Instant::now() + WAIT_TIMEOUT).await);

    let other = keeper.session(Access::tool(&keeper.node_with_secrets("other", "the-old-secret"))).await;
    assert_eq!(other.children(&path).await.expect("listed"), Some(Vec::new()));
    // The parent of a new root stays open.
    let stranger =
        keeper.session(Access::tool(&keeper.node_with_secrets("stranger", "a-wrong-secret"))).await;
    assert!(is_refused(stranger.read(ROOT).await) && stranger.children("/shared").await.is_ok());
}

#[tokio::test]
async fn the_secret_is_rotated_without_a_new_connection() {
    let keeper = Keeper::start(Mode::Require).await;
    let security = keeper.node_with_secrets("node", "the-old-secret");
    let (node, path) = (keeper.session(server(&security)).await, format!("{ROOT}/log/a"));
    node.create(&path, b"").await.expect("created");
    let old = keeper.session(Access::tool(&keeper.node_with_secrets("old", "the-old-secret"))).await;
    let new = keeper.session(Access::tool(&keeper.node_with_secrets("new", "the-new-secret"))).await;
    assert!(is_refused(new.read(&path).await));

    replace(&keeper.dir.path().join("node"), "the-new-secret\nthe-old-secret");
    security.reload();
    wait_until(&new, &path, false).await;
    assert!(old.read(&path).await.is_ok());
    replace(&keeper.dir.path().join("node"), "the-new-secret");
    security.reload();
    wait_until(&old, &path, true).await;
    assert!(node.read(&path).await.is_ok() && new.read(&path).await.is_ok());
}

#[tokio::test]
async fn each_failure_to_connect_says_what_to_do() {
    let (secure, plain) = (Keeper::start(Mode::Require).await, Keeper::start(Mode::Off).await);
    let with = |change: fn(&mut Settings, &Settings)| {
        let mut settings = secure.settings.clone();
        change(&mut settings, &plain.settings);
        settings
    };
    let foreign_certificate =
        with(|ours, theirs| (ours.cert, ours.key) = (theirs.cert.clone(), theirs.key.clone()));
    let no_certificate = with(|ours, _| (ours.cert, ours.key) = (None, None));
    for (error, expected) in [
        (plain.refusal(plain.settings.clone(), "localhost").await, "--zookeeper-tls off"),
        (secure.refusal(plain.settings.clone(), "localhost").await, "not signed by a trusted authority"),
        (secure.refusal(secure.settings.clone(), "elsewhere").await, "not elsewhere"),
        (secure.refusal(foreign_certificate, "localhost").await, "--zookeeper-tls"),
        (secure.refusal(no_certificate, "localhost").await, "requires a login"),
    ] {
        assert!(error.to_string().contains(expected), "{error}");
    }
    let lenient = plain.session(server(&open(plain.node(Mode::Allow, true)))).await;
    assert!(lenient.create(&format!("{ROOT}/epoch"), b"").await.expect("it falls back to plain"));
}
