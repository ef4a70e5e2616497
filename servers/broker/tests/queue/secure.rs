//! A closed cluster: logins at every broker, forwarding, the console, restarts and the subcommands.

mod client;
mod console;

use std::cell::OnceCell;
use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_broker::server::client::is_refusal;
use quorumkv_broker::wire::login::{EnvelopeRequest, SaslHandshakeRequest};
use quorumkv_broker::wire::meta::{ApiVersionsRequest, MetadataRequest};
use quorumkv_broker::wire::{Request, Response};
use quorumkv_secure::Secret;
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::certs::Certs;
use quorumkv_tests::command::run;
use quorumkv_tests::secrets::ensure_no_secrets;

use self::client::{Client, allow, create_topic, remove_user, set_user};

const PASSWORD: &str = "the-password-of-web";
const WRONG: &str = "not-the-password-of-web";
const IN_FILE: &str = "the-password-in-the-file";

/// Kafka's numbers of operations.
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DESCRIBE: i8 = 8;
const DESCRIBE_CONFIGS: i8 = 10;

struct Closed {
    cluster: Cluster,
    certs: Certs,
    admin: Client,
    web: Client,
    follower: usize,
}

#[test]
fn a_closed_cluster_serves_its_users_and_nobody_else() -> Result<()> {
    let certs = Certs::new()?;
    let users = certs.root().join("users.txt");
    fs::write(&users, format!("\"filed\" \"{IN_FILE}\"\n"))?;
    let flags = [certs.flag(), format!("--users={}", users.display())];
    let cluster = Cluster::start_with(3, &[&flags[0]], &[&flags[0], &flags[1]])?;
    let admin = Client::with_folder(&certs.admin())?;
    let web = Client::with_password(&certs.ca(), "web", PASSWORD)?;
    let follower = (cluster.leader().context("a leader")? + 1) % 3;
    let mut closed = Closed { cluster, certs, admin, web, follower };
    closed.followers_forward_with_the_rights_of_the_client()?;
    closed.strangers_are_refused()?;
    closed.the_console_shows_what_the_user_may_see()?;
    closed.the_console_follows_the_rights_on_groups_settings_and_sizes()?;
    closed.users_survive_restarts_and_lost_disks()?;
    closed.a_new_password_ends_the_connections_of_the_old_one()?;
    closed.a_removed_user_is_disconnected()?;
    closed.a_broker_without_a_quorum_calls_no_password_wrong()?;
    let audit = closed.cluster.audit_logs();
    for action in
        ["password of web", "add ACL: Allow User:web", "Create on the topic other", "without a login"]
    {
        ensure!(audit.contains(action), "{action} is not in {audit}");
    }
    let keys = closed.certs.secrets()?;
    let secrets: Vec<&str> = keys.iter().map(String::as_str).chain([PASSWORD, WRONG, IN_FILE]).collect();
    ensure_no_secrets(closed.cluster.directory(), &secrets)
}

impl Closed {
    /// Repeats a change while elections interrupt it.
    fn administer(&self, request: &Request) -> Result<()> {
        self.cluster.wait_until("a change is accepted", |cluster| {
            let code = self.admin.error_code(&cluster.address(self.follower), request);
            // An interrupted attempt may have created the topic, or removed the user.
            Ok(matches!(code, Ok(0 | 36 | 91)))
        })
    }

    fn sees(&self, at: usize, expected: &[&str]) -> Result<()> {
        self.cluster.wait_until("the user's topics", |cluster| match self.web.topics(&cluster.address(at)) {
            Err(error) if is_refusal(&error) => Err(error.into()),
            topics => Ok(topics.is_ok_and(|topics| topics == expected)),
        })
    }

    fn followers_forward_with_the_rights_of_the_client(&self) -> Result<()> {
        // A broker that has no leader yet closes logins, or could miss the changes.
        self.cluster.wait_until("all brokers are ready", |_| {
            Ok((0..3)
                .all(|at| self.get(&self.admin, at, "/health/ready").is_ok_and(|it| it.contains(" 200 "))))
        })?;
        for request in [set_user("web", PASSWORD), create_topic("hidden"), create_topic("listed")] {
            self.administer(&request)?;
        }
        for (operation, topic) in [(READ, "goals"), (WRITE, "goals"), (CREATE, "goals"), (DESCRIBE, "listed")]
        {
            self.administer(&allow("web", operation, topic))?;
        }
        let follower = self.cluster.address(self.follower);
        self.cluster.wait_until("the leader refuses", |_| {
            Ok(self.web.error_code(&follower, &create_topic("other")).is_ok_and(|code| code == 29))
        })?;
        ensure!(self.web.error_code(&follower, &allow("web", READ, "hidden"))? == 31);
        let secret = self.certs.root().join("web.secret");
        fs::write(&secret, PASSWORD)?;
        // The follower has the leader create the topic.
        let mut demo = Command::new(env!("CARGO_BIN_EXE_brokerd"));
        demo.args(["demo", "--only", "--goals=1", "--minute=0ms", "--user=web", "--broker", &follower]);
        run(demo.arg("--tls-ca").arg(self.certs.ca()).arg("--secret-file").arg(secret))?;
        (0..3).try_for_each(|at| self.sees(at, &["goals", "listed"]))
    }

    fn strangers_are_refused(&self) -> Result<()> {
        let (at, ca) = (self.cluster.address(0), self.certs.ca());
        let versions = Request::ApiVersions(ApiVersionsRequest::default());
        ensure!(Client::plain()?.call(&at, &versions).is_err(), "a plain connection is served");
        let stranger = Client::anonymous(&ca)?;
        stranger.call(&at, &versions)?;
        ensure!(stranger.topics(&at).is_err(), "a connection without a login is served");
        let kerberos = Request::SaslHandshake(SaslHandshakeRequest { mechanism: "GSSAPI".to_owned() });
        ensure!(stranger.error_code(&at, &kerberos)? == 33);
        let refusal = |user| {
            // During an election a wrong password gets no verdict.
            let (client, refusal) = (Client::with_password(&ca, user, WRONG)?, OnceCell::new());
            self.cluster.wait_until("a verdict", |_| {
                let error = client.topics(&at).err().context("a wrong password is accepted")?;
                Ok(is_refusal(&error) && refusal.set(error.to_string()).is_ok())
            })?;
            anyhow::Ok(refusal.into_inner())
        };
        let (known, unknown) = (refusal("web")?, refusal("nobody")?);
        ensure!(
            known == unknown && known.as_ref().is_some_and(|it| it.contains("wrong")),
            "{known:?} {unknown:?}"
        );
        ensure!(Client::with_password(&ca, "filed", IN_FILE)?.topics(&at)?.is_empty());
        ensure!(self.admin.error_code(&at, &Request::Envelope(EnvelopeRequest::default()))? == 31);
        let node = Client::with_folder(&self.certs.node())?;
        ensure!(node.error_code(&at, &allow("web", READ, "hidden"))? == 31, "a node is no user");
        let brokers = |flags: &[String]| {
            run(Command::new(env!("CARGO_BIN_EXE_brokerd")).args(["brokers", "--broker", &at]).args(flags))
        };
        ensure!(brokers(&[]).is_err_and(|error| format!("{error:#}").contains("pass --secure")));
        ensure!(brokers(&[format!("--secure={}", self.certs.admin().display())])?.contains("follower"));
        Ok(())
    }

    fn get(&self, client: &Client, at: usize, path: &str) -> Result<String> {
        client.get(self.cluster.page_address(at).trim_start_matches("http://"), path)
    }

    fn users_survive_restarts_and_lost_disks(&mut self) -> Result<()> {
        // A graceful stop writes a checkpoint.
        self.cluster.stop(self.follower)?;
        self.cluster.spawn(self.follower)?;
        self.sees(self.follower, &["goals", "listed"])?;
        self.cluster.lose_disk(self.follower)?;
        self.cluster.spawn(self.follower)?;
        self.sees(self.follower, &["goals", "listed"])
    }

    fn a_new_password_ends_the_connections_of_the_old_one(&self) -> Result<()> {
        let mut open =
            (0..3).map(|at| self.web.connect(&self.cluster.address(at))).collect::<Result<Vec<_>, _>>()?;
        self.administer(&set_user("web", Secret::generate().expose()))?;
        open.iter_mut().try_for_each(|stream| self.web.await_close(stream))?;
        self.administer(&set_user("web", PASSWORD))?;
        self.cluster.wait_until("the password is back", |cluster| {
            Ok((0..3).all(|at| self.web.topics(&cluster.address(at)).is_ok()))
        })
    }

    fn a_removed_user_is_disconnected(&self) -> Result<()> {
        let mut open =
            (0..3).map(|at| self.web.connect(&self.cluster.address(at))).collect::<Result<Vec<_>, _>>()?;
        let metadata = Request::Metadata(MetadataRequest::default());
        ensure!(matches!(self.web.exchange(&mut open[0], &metadata)?, Response::Metadata(_)));
        self.administer(&remove_user("web"))?;
        self.administer(&set_user("web", Secret::generate().expose()))?;
        open.iter_mut().try_for_each(|stream| self.web.await_close(stream))
    }

    /// The others could have changed the password, and clients never retry a refused login.
    fn a_broker_without_a_quorum_calls_no_password_wrong(&mut self) -> Result<()> {
        let (at, ca) = (self.cluster.address(0), self.certs.ca());
        let filed = Client::with_password(&ca, "filed", IN_FILE)?;
        self.cluster.wait_until("the broker knows the users", |_| Ok(filed.topics(&at).is_ok()))?;
        (1..3).try_for_each(|other| self.cluster.stop(other))?;
        let error = Client::with_password(&ca, "new", PASSWORD)?.connect(&at).err().context("a login")?;
        ensure!(!error.to_string().contains("wrong"), "{error}");
        // Known users still log in, to read what the broker has.
        filed.connect(&at)?;
        Ok(())
    }
}

#[test]
fn a_cluster_with_logins_needs_tls() -> Result<()> {
    let flags = ["--data-dir=unused", "--zookeeper=127.0.0.1:1", "--login=allow"];
    let output = Command::new(env!("CARGO_BIN_EXE_brokerd")).args(flags).output()?;
    let message = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(2) && message.contains("requires --secure or --tls"), "{message}");
    Ok(())
}
