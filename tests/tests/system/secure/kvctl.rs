//! What an operator and a user do with the real kvctl in a closed cluster.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::{Cluster, kvctl_binary};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

const PASSWORD: &str = "correct horse battery";

/// A working directory in which kvctl runs against a cluster. It remembers all that kvctl has printed.
pub(crate) struct Shell {
    directory: TempDir,
    printed: Mutex<String>,
}

/// Who runs a command.
#[derive(Clone, Copy)]
pub(crate) enum Caller<'a> {
    Stranger,
    /// The user of a folder of certificates.
    Certified(&'a str),
    /// The user whose secret is in `NAME.secret`.
    User(&'a str),
}

pub(crate) const ADMIN: Caller = Caller::Certified("admin");

impl Shell {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { directory: tempfile::tempdir()?, printed: Mutex::default() })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn command(&self, cluster: &Cluster, caller: Caller, line: &str) -> Result<Command> {
        let mut command = Command::new(kvctl_binary()?);
        command.env_clear().env("KVCTL_ENDPOINTS", cluster.endpoints().join(","));
        match caller {
            Caller::Stranger => &mut command,
            Caller::Certified(name) => command.env("KVCTL_SECURE", cluster.certs().root().join(name)),
            Caller::User(name) => command
                .env("KVCTL_TLS_CA", cluster.certs().ca())
                .env("KVCTL_USER", name)
                .env("KVCTL_SECRET_FILE", format!("{name}.secret")),
        };
        command.args(line.split(' ')).current_dir(self.path()).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }

    /// Runs a command that must exit with `code`. Returns its stdout, followed by its stderr.
    pub(crate) async fn run(
        &self,
        cluster: &Cluster,
        caller: Caller<'_>,
        line: &str,
        code: i32,
    ) -> Result<String> {
        let output = self.command(cluster, caller, line)?.output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code), "kvctl {line}: {}: {text}", output.status);
        self.printed.lock().expect("no thread panics").push_str(&text);
        Ok(text)
    }

    /// Runs a command of the administrator with stdout redirected to `file`, which must become private.
    pub(crate) async fn redirect(&self, cluster: &Cluster, line: &str, file: &str) -> Result<String> {
        let path = self.path().join(file);
        let status = self.command(cluster, ADMIN, line)?.stdout(File::create(&path)?).status().await?;
        ensure!(status.success(), "kvctl {line}: {status}");
        ensure!(path.metadata()?.permissions().mode() & 0o777 == 0o600, "others can read {file}");
        Ok(fs::read_to_string(path)?.trim_end().to_owned())
    }

    /// Ends the cluster, after a search for the secrets in what it and kvctl have written.
    pub(crate) async fn end(&self, cluster: Cluster, secrets: &[&str]) -> Result<()> {
        let printed = self.printed.lock().expect("no thread panics").clone();
        ensure!(
            !secrets.iter().chain(&["SCRAM-SHA-256$"]).any(|secret| printed.contains(secret)),
            "{printed}"
        );
        cluster.end_without(secrets).await
    }
}

pub(crate) fn has(text: &str, part: &str) -> Result<()> {
    ensure!(text.contains(part), "{part:?} is not in {text:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_manages_users_and_roles() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).secure().etcd().start_with_zookeeper().await?;
    let shell = Shell::new()?;
    shell.run(&cluster, ADMIN, "role add app --read app/ --write app/ --read shared/", 0).await?;
    let first = shell.redirect(&cluster, "user add web --role app", "web.secret").await?;
    ensure!(first.starts_with("qkv_") && first.len() == 44, "stdout has more than the secret");

    a_user_has_exactly_its_rights(&shell, &cluster).await?;
    previews_check_the_right_to_write(&shell, &cluster).await?;
    strangers_are_told_what_to_do(&shell, &cluster).await?;
    mistakes_change_nothing(&shell, &cluster).await?;
    passwords_and_certificates_log_in(&shell, &cluster).await?;

    benchmarks_log_in(&shell, &cluster).await?;

    let second = shell.redirect(&cluster, "user passwd web", "new.secret").await?;
    shell.run(&cluster, Caller::User("web"), "get app/k", 8).await?;
    fs::rename(shell.path().join("new.secret"), shell.path().join("web.secret"))?;
    a_lost_key_of_the_administrator_is_replaced(&shell, &cluster).await?;
    a_removal_takes_effect_at_once(&shell, &cluster).await?;
    a_node_that_is_cut_off_calls_no_password_wrong(&shell, &cluster).await?;
    shell.end(cluster, &[&first, &second, PASSWORD]).await
}

async fn a_user_has_exactly_its_rights(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let web = Caller::User("web");
    // `user add` has waited for every node.
    for endpoint in cluster.endpoints() {
        shell.run(cluster, web, &format!("-e {endpoint} put app/k hello"), 0).await?;
    }
    for (line, code) in [
        ("get app/k", 0),
        ("scan app/", 0),
        ("export app/", 0),
        ("get shared/absent", 3),
        ("lock app/lock -- /bin/true", 0),
        ("put app/short v --ttl 10min", 0),
        ("mv app/short app/moved", 4),
        ("mv app/short app/moved --keep-leases", 0),
        ("member list", 0),
        ("put shared/k v", 8),
        ("get app2", 8),
        ("scan", 8),
        ("export", 8),
        ("del --all", 8),
        ("backup all.jsonl", 8),
        ("watch other --count 1", 8),
        ("lock other -- /bin/true", 8),
        ("verify", 8),
        ("kill-leader", 8),
        ("user list", 8),
        ("user grant web --role root", 8),
    ] {
        shell.run(cluster, web, line, code).await?;
    }
    let whoami: Value = serde_json::from_str(&shell.run(cluster, web, "whoami --json", 0).await?)?;
    ensure!(
        (&whoami["user"], &whoami["roles"], &whoami["admin"])
            == (&json!("web"), &json!(["app"]), &json!(false))
    );
    // A named user does not act with the certificate of the exported folder.
    shell.run(cluster, ADMIN, "--user web --secret-file web.secret user list", 8).await?;

    shell.run(cluster, ADMIN, "role revoke app --write app/", 0).await?;
    shell.run(cluster, web, "put app/k again", 8).await?;
    has(&shell.run(cluster, ADMIN, "role grant app --write app", 0).await?, "also covers keys such as app2")?;
    shell.run(cluster, web, "put app2 v", 0).await?;
    has(
        &shell.run(cluster, ADMIN, "role list", 0).await?,
        "app\tweb\t--read app/ --read shared/ --write app\n",
    )?;

    has(
        &shell.run(cluster, web, "status -o table", 0).await?,
        "--tls require --login require; 0 plain and 0 anon",
    )?;
    let status: Value = serde_json::from_str(&shell.run(cluster, web, "status --json", 0).await?)?;
    ensure!(status["nodes"][2]["security"]["login"] == "require", "{status}");
    Ok(())
}

async fn previews_check_the_right_to_write(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let web = Caller::User("web");
    for line in ["history on", "put shared/k 1", "put shared/k 2"] {
        shell.run(cluster, ADMIN, line, 0).await?;
    }
    for (line, code) in [
        ("put app/r 1 --ttl 10min", 0),
        ("put app/r 2", 0),
        ("revert app/r", 4),
        ("revert app/r --keep-leases", 0),
    ] {
        shell.run(cluster, web, line, code).await?;
    }
    shell.run(cluster, web, "cp shared/k app/copy --dry-run", 0).await?;
    for (line, code) in [
        ("mv shared/k app/copy", 8),
        ("cp app/k shared/copy", 8),
        ("revert shared/k", 8),
        ("del shared/k --atomic", 8),
        ("del --prefix shared/ --atomic", 8),
        ("del --prefix shared/", 0),
    ] {
        has(&shell.run(cluster, web, &format!("{line} --dry-run"), code).await?, "may not write")?;
    }
    let edit = shell.command(cluster, web, "edit shared/k")?.env("EDITOR", "true").output().await?;
    ensure!(edit.status.code() == Some(8), "{edit:?}");
    Ok(())
}

/// With a day for each command, one that is retried fails the test.
async fn strangers_are_told_what_to_do(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let (other, ca) = (Certs::new()?, cluster.certs().ca());
    let (foreign, ca) = (other.admin().display().to_string(), ca.display());
    for (options, code, sentence) in [
        (String::new(), 8, "give --secure DIR or --tls-ca FILE"),
        (format!(" --tls-ca {ca}"), 8, "login"),
        (format!(" --tls-ca {ca} --secure {foreign}"), 8, "authority of our certificate"),
        (format!(" --secure {foreign}"), 5, "not signed by a trusted authority"),
    ] {
        for command in ["get k", "put k v", "status", "export", "watch k", "lock k --try", "verify", "bench"]
        {
            let line = format!("{command} --timeout 24h{options}");
            has(&shell.run(cluster, Caller::Stranger, &line, code).await?, sentence)?;
        }
    }
    Ok(())
}

async fn mistakes_change_nothing(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let before = shell.run(cluster, ADMIN, "user list --json", 0).await?;
    for (line, code) in [
        ("user add web", 4),
        ("user add admin", 4),
        ("role add app", 4),
        ("user add anna --role ap", 3),
        ("user remove wbe", 3),
        ("user revoke web --role app --role ap", 3),
        ("role revoke app --read app", 3),
        ("role remove ap", 3),
        ("user grant web --role app", 0),
    ] {
        shell.run(cluster, ADMIN, line, code).await?;
    }
    ensure!(shell.run(cluster, ADMIN, "user list --json", 0).await? == before);
    Ok(())
}

async fn passwords_and_certificates_log_in(shell: &Shell, cluster: &Cluster) -> Result<()> {
    fs::write(shell.path().join("anna.secret"), format!("{PASSWORD}\n"))?;
    let printed =
        shell.run(cluster, ADMIN, "user add anna --role root --password-file anna.secret", 0).await?;
    ensure!(printed.is_empty(), "{printed}");
    let (anna, batch) = (Caller::User("anna"), Caller::Certified("batch"));

    let line = format!("certs client {} batch", cluster.certs().root().display());
    shell.run(cluster, Caller::Stranger, &line, 0).await?;
    shell.run(cluster, batch, "get app/k", 8).await?;
    shell.run(cluster, anna, "user add batch --role app --certificate-only", 0).await?;
    shell.run(cluster, batch, "get app/k", 0).await?;
    has(&shell.run(cluster, anna, "user show batch", 0).await?, "batch\tcertificate\tapp\t")?;
    shell.run(cluster, anna, "user revoke batch --role app", 0).await?;
    shell.run(cluster, batch, "get app/k", 8).await?;

    // This change ends the connection that makes it.
    fs::write(shell.path().join("other.secret"), "another long password")?;
    for (old, new) in [("anna.secret", "other.secret"), ("other.secret", "anna.secret")] {
        let line = format!("--secret-file {old} user passwd anna --password-file {new}");
        shell.run(cluster, anna, &line, 0).await?;
        shell.run(cluster, anna, &format!("--secret-file {old} get app/k"), 8).await?;
    }
    Ok(())
}

async fn benchmarks_log_in(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let address = cluster.etcd_url(0).replace("https://", "");
    let line = format!("bench etcd put --etcd {address} --clients 1 --connections 1 --keys 1 --seconds 1");
    shell.run(cluster, Caller::User("anna"), &line, 0).await.map(drop)
}

async fn a_removal_takes_effect_at_once(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let web = Caller::User("web");
    let leader = cluster.leader().await?;
    let line = format!("-e {} watch app/k --progress", cluster.endpoint(leader));
    let mut watch =
        shell.command(cluster, web, &line)?.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().context("no stdout")?).lines();
    shell.run(cluster, web, "put app/k watched", 0).await?;
    lines.next_line().await?.context("the watch has ended")?;

    let (down, up) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(down)?;
    let removed = shell.run(cluster, ADMIN, "user remove web --json", 0).await?;
    let removed: Value = serde_json::from_str(removed.lines().next().context("no output")?)?;
    ensure!(removed["unconfirmed"] == json!([cluster.endpoint(down)]), "{removed}");
    shell.run(cluster, web, &format!("-e {} get app/k --consistency local", cluster.endpoint(up)), 8).await?;
    ensure!(watch.wait().await?.code() == Some(8), "the watch has not ended with 8");
    Ok(())
}

async fn a_lost_key_of_the_administrator_is_replaced(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let certs = cluster.certs();
    fs::remove_dir_all(certs.admin())?;
    shell
        .run(cluster, Caller::Stranger, &format!("certs client {} admin", certs.root().display()), 0)
        .await?;
    has(&shell.run(cluster, ADMIN, "user list", 0).await?, "web")
}

async fn a_node_that_is_cut_off_calls_no_password_wrong(shell: &Shell, cluster: &Cluster) -> Result<()> {
    let running = cluster.running();
    cluster.kill(running[0])?;
    let line = format!("-e {} --timeout 4s get app/k --consistency local", cluster.endpoint(running[1]));
    let output = shell.command(cluster, Caller::User("web"), &line)?.output().await?;
    let message = String::from_utf8(output.stderr)?;
    ensure!(!matches!(output.status.code(), Some(0 | 2 | 8)), "{}: {message}", output.status);
    Ok(())
}
