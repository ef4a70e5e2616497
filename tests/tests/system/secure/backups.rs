//! Users and roles survive a backup with either restore, and a recovery.

use std::fs;
use std::process::Stdio;

use anyhow::{Result, ensure};
use quorumkv_tests::certs::Certs;
use quorumkv_tests::cluster::{Cluster, ClusterBuilder, kvd_binary};
use quorumkv_tests::zookeeper::ZooKeeper;
use serde_json::Value;
use tokio::process::Command;

use crate::secure::kvctl::{ADMIN, Caller, Shell, has};

const WEB: Caller = Caller::User("web");

fn single(root: &str) -> ClusterBuilder {
    Cluster::builder().nodes(1).secure().root(root)
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_in_an_administrators_backup_and_come_back() -> Result<()> {
    let (zookeeper, shell) = (ZooKeeper::start_secure(1, &Certs::new()?)?, Shell::new()?);
    let old = single("/old").start(&zookeeper).await?;
    shell.run(&old, ADMIN, "role add app --read app/ --write app/", 0).await?;
    shell.run(&old, ADMIN, "role add all --read= --write=", 0).await?;
    let secret = shell.redirect(&old, "user add web --role app", "web.secret").await?;
    let other = shell.redirect(&old, "user add copier --role all", "copier.secret").await?;
    let secrets = [secret.as_str(), &other];
    shell.run(&old, WEB, "put app/k hello", 0).await?;

    let backup = shell.redirect(&old, "backup -", "full.jsonl").await?;
    ensure!(backup.starts_with(r#"{"quorumkv_backup":3,"#) && !backup.contains(&secret), "{backup}");
    has(&shell.run(&old, ADMIN, "backup --check full.jsonl -o table", 0).await?, "2 users and 2 roles")?;
    has(&shell.run(&old, Caller::User("copier"), "backup keys.jsonl", 0).await?, "lacks the users")?;
    ensure!(!fs::read_to_string(shell.path().join("keys.jsonl"))?.contains("web"));
    ensure!(shell.run(&old, ADMIN, "export", 0).await? == "{\"key\":\"app/k\",\"value\":\"hello\"}\n");
    a_backup_without_users_stays_closed(&shell).await?;
    let checksum = access_checksum(&shell, &old).await?;

    let copy = single("/copy").start(&zookeeper).await?;
    restore_online(&shell, &copy).await?;
    ensure!(access_checksum(&shell, &copy).await? == checksum);
    shell.end(copy, &secrets).await?;

    old.terminate(0).await?;
    let source = old.data_dir(0).display().to_string();
    for (root, arguments, has_users) in [
        ("/restored", &["restore", "full.jsonl"][..], true),
        ("/bare", &["restore", "full.jsonl", "--without-users"], false),
        ("/recovered", &["recover", &source, "--force"], true),
    ] {
        // These nodes have their own certificates, which these keepers would not accept.
        let keepers = ZooKeeper::start(1)?;
        let new = single(root).prepare(&keepers.connect_string()).await?;
        let mut kvd = Command::new(kvd_binary()?);
        kvd.args(arguments).arg("--to").arg(new.data_dir(0)).args(["--address", new.endpoint(0)]);
        let made = kvd.current_dir(shell.path()).stdin(Stdio::null()).output().await?;
        ensure!(made.status.success(), "{made:?}");
        let report = if has_users { "2 users and 2 roles are as they were" } else { "were left out" };
        has(&String::from_utf8(made.stdout)?, report)?;
        new.start_node(0)?;
        new.wait_node_ready(0).await?;
        shell.run(&new, WEB, "get app/k", if has_users { 0 } else { 8 }).await?;
        ensure!((access_checksum(&shell, &new).await? == checksum) == has_users);
        if has_users {
            shell.run(&new, WEB, "put other v", 8).await?;
            shell.run(&new, ADMIN, "user remove web", 0).await?;
            shell.run(&new, WEB, "get app/k", 8).await?;
        }
        shell.end(new, &secrets).await?;
    }
    shell.end(old, &secrets).await
}

async fn a_backup_without_users_stays_closed(shell: &Shell) -> Result<()> {
    let keepers = ZooKeeper::start(1)?;
    let plain = Cluster::builder().nodes(1).prepare(&keepers.connect_string()).await?;
    let mut kvd = Command::new(kvd_binary()?);
    kvd.args(["restore", "keys.jsonl", "--address", plain.endpoint(0), "--to"]).arg(plain.data_dir(0));
    has(&String::from_utf8(kvd.current_dir(shell.path()).output().await?.stdout)?, "requires a login")?;
    plain.start_node(0)?;
    plain.wait_node_ready(0).await?;
    ensure!(plain.kvctl(&["get", "app/k"]).await?.status.code() == Some(8));
    Ok(plain.end().await?)
}

async fn restore_online(shell: &Shell, cluster: &Cluster) -> Result<()> {
    shell.run(cluster, ADMIN, "role add all --read= --write= --operate", 0).await?;
    shell.run(cluster, ADMIN, "user add copier --role all --password-file copier.secret", 0).await?;
    let copier = Caller::User("copier");
    has(&shell.run(cluster, copier, "restore full.jsonl", 8).await?, "--without-users")?;
    has(&shell.run(cluster, ADMIN, "restore full.jsonl", 4).await?, "another role all")?;
    shell.run(cluster, ADMIN, "get app/k", 3).await?;

    shell.run(cluster, copier, "restore full.jsonl --without-users", 0).await?;
    has(&shell.run(cluster, ADMIN, "restore keys.jsonl --merge", 0).await?, "lacks the users")?;
    shell.run(cluster, WEB, "get app/k", 8).await?;
    has(&shell.run(cluster, ADMIN, "restore full.jsonl --merge -o table", 0).await?, "2 users and 2 roles")?;
    shell.run(cluster, WEB, "get app/k", 0).await.map(drop)
}

async fn access_checksum(shell: &Shell, cluster: &Cluster) -> Result<Value> {
    let summary: Value =
        serde_json::from_str(&shell.run(cluster, ADMIN, "backup again.jsonl --json", 0).await?)?;
    // The next backup is of another cluster, and would warn that it replaces this one.
    fs::remove_file(shell.path().join("again.jsonl"))?;
    Ok(summary["access_checksum"].clone())
}
