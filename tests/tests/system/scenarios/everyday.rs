//! kvctl's everyday commands, and the times of versions.

use std::process::Stdio;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use quorumkv_client::{Op, Txn};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, kvctl_binary, wait_until};
use serde_json::Value;
use tokio::io::AsyncReadExt;

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_moved_compared_edited_and_ranked() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    kvctl(&cluster, "history on", 0).await?;
    moves(&cluster).await?;
    versions(&cluster).await?;
    edits(&cluster).await?;
    lifetimes(&cluster).await?;
    listings(&cluster).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_time_of_a_version_holds_at_a_node_that_was_down() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let now = || anyhow::Ok(Some(u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?));
    let absent = (cluster.leader().await? + 1) % 3;
    cluster.stop(&[absent]).await?;
    let (before, version, after) = (now()?, cluster.client().put("k", "v").await?.version, now()?);
    cluster.start_node(absent)?;
    for node in 0..3 {
        let client = cluster.client_of(&[node]);
        let known = async || {
            client
                .commit_times(&[version])
                .await?
                .pop()
                .filter(|time| time.latest_ms.is_some())
                .context("not applied")
        };
        let time = wait_until(WAIT_TIMEOUT, "the node has a time", known).await?;
        ensure!(
            time.earliest_ms <= after && before <= time.latest_ms,
            "{time:?}, not {before:?} to {after:?}"
        );
    }
    let is_precise = async || {
        let client = cluster.client_of(&[absent]);
        let version = client.put("k", "w").await?.version;
        ensure!(client.commit_times(&[version]).await?[0].is_precise());
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "a new version has a precise time", is_precise).await?;
    Ok(cluster.end().await?)
}

/// The output of a command that must exit with `status`.
async fn kvctl(cluster: &Cluster, line: &str, status: i32) -> Result<String> {
    let output = cluster.kvctl(&line.split(' ').collect::<Vec<_>>()).await?;
    ensure!(output.status.code() == Some(status), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

async fn moves(cluster: &Cluster) -> Result<()> {
    cluster
        .client()
        .txn(Txn::new().then((0..600).map(|number| Op::put(format!("a/{number:03}"), "v"))))
        .await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, "key,value\n599,in the way\n")?;
    for (line, status, expected) in [
        (&*format!("import {} --prefix b/", file.path().display()), 0, "1"),
        ("mv --prefix a/ b/ --dry-run", 9, "600"),
        ("mv --prefix a/ b/ --dry-run --batches", 4, "600"),
        ("mv --prefix a/ b/ --dry-run --batches --overwrite", 0, "600"),
        ("mv a/000 old/", 2, ""),
        ("mv --prefix a/ b", 2, ""),
        ("cp --prefix a b/", 2, ""),
        ("mv --prefix a/ b/", 9, ""),
        ("mv --prefix a/ b/ --batches", 4, ""),
        ("mv --prefix a/ a/b/", 2, ""),
        ("mv a b", 3, ""),
        ("du --limit 1", 0, "3600\tprefix\ta/\n15\tkey\tb/599"),
        ("mv --prefix a/ b/ --batches --overwrite", 0, "600"),
        ("cp b/599 b0", 0, "1"),
        ("get b0", 0, "v"),
        ("dir", 0, "b/\nb0"),
        ("top b --limit 1", 0, "601\tprefix\tb/\n2\tkey\tb/599"),
        ("del --prefix b/ --atomic", 0, "600"),
    ] {
        let output = kvctl(cluster, line, status).await?;
        ensure!(output == expected, "{line}: {output}");
    }
    let lease = kvctl(cluster, "lease grant 600", 0).await?;
    let before = kvctl(cluster, &format!("put leased v --lease {lease}"), 0).await?;
    kvctl(cluster, "mv leased moved", 0).await?;
    ensure!(kvctl(cluster, "get moved --meta", 0).await?.contains(&lease));
    for (line, expected) in [
        ("cp moved b0 --overwrite --dry-run -o table", "(exists)  (expires after 10m)"),
        ("cp b0 moved --overwrite --dry-run -o table", &format!("(loses lease {lease})")),
        ("cp b0 moved --overwrite --dry-run --json", r#""leases_detached":"1""#),
        ("cp moved b0 --overwrite", "1 key will expire"),
        ("cp b0 x\u{202e} --dry-run -o table", r"x\u{202e}"),
        (&format!("diff moved {before} {before}"), "moved did not exist at either version"),
    ] {
        let output = cluster.kvctl(&line.split(' ').collect::<Vec<_>>()).await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(text.contains(expected), "{line}: {text}");
    }
    Ok(())
}

async fn versions(cluster: &Cluster) -> Result<()> {
    let first = kvctl(cluster, r#"put k {"n":1}"#, 0).await?;
    // The first value is older than the history, and still a part of it.
    let later = kvctl(cluster, "put other v", 0).await?;
    kvctl(cluster, &format!("history compact {later}"), 0).await?;
    kvctl(cluster, r#"put k {"n":2}"#, 0).await?;
    ensure!(kvctl(cluster, "diff k", 0).await?.ends_with(" {\n-  \"n\": 1\n+  \"n\": 2\n }"));
    kvctl(cluster, "revert k 1", 4).await?;
    for line in [&format!("revert k {first}"), "del k", "revert k"] {
        kvctl(cluster, line, 0).await?;
    }
    ensure!(kvctl(cluster, "get k", 0).await? == r#"{"n":1}"#);
    Ok(())
}

/// The lease of a key, or `-`.
async fn lease_of(cluster: &Cluster, key: &str) -> Result<String> {
    Ok(kvctl(cluster, &format!("get {key} --meta"), 0)
        .await?
        .split('\t')
        .nth(4)
        .context("no lease")?
        .to_owned())
}

async fn lifetimes(cluster: &Cluster) -> Result<()> {
    let lease = kvctl(cluster, "lease grant 600", 0).await?;
    kvctl(cluster, "put life/a permanent", 0).await?;
    kvctl(cluster, "revert life/a", 3).await?;
    let leased = kvctl(cluster, &format!("put life/a leased --lease {lease}"), 0).await?;
    kvctl(cluster, "revert life/a", 0).await?;
    ensure!(lease_of(cluster, "life/a").await? == "-");
    kvctl(cluster, &format!("revert life/a {leased}"), 0).await?;
    ensure!(lease_of(cluster, "life/a").await? == lease);

    let file = tempfile::NamedTempFile::new()?;
    let path = file.path().display();
    kvctl(cluster, &format!("export life/ --file {path}"), 0).await?;
    kvctl(cluster, &format!("export typo/ --file {path}"), 3).await?;
    kvctl(cluster, &format!("import {path} --prefix imported/"), 0).await?;
    kvctl(cluster, "cp life/a life/b", 0).await?;
    kvctl(cluster, &format!("lease revoke {lease}"), 0).await?;
    for key in ["life/b", "imported/life/a"] {
        let status = kvctl(cluster, &format!("lease show {}", lease_of(cluster, key).await?), 0).await?;
        ensure!(status.split('\t').nth(1) == Some("600000"), "{key}: {status}");
    }
    Ok(())
}

/// A key is renamed from the last page to the first, while a full pipe holds the listing at the first.
async fn listings(cluster: &Cluster) -> Result<()> {
    kvctl(cluster, "history off", 0).await?;
    for first in [0, 700] {
        let puts = (first..first + 700).map(|number| Op::put(format!("l/{number:04}"), "v".repeat(500)));
        cluster.client().txn(Txn::new().then(puts)).await?;
    }
    for (command, last) in [("scan", "l/1399"), ("export", "l/1398")] {
        let mut listing = tokio::process::Command::new(kvctl_binary()?);
        listing.args([command, "l/", "-e", cluster.endpoint(0)]).stdout(Stdio::piped()).kill_on_drop(true);
        let mut listing = listing.spawn()?;
        let mut stdout = listing.stdout.take().context("no pipe")?;
        let mut text = String::from(char::from(stdout.read_u8().await?));
        kvctl(cluster, &format!("mv {last} l/-{command}"), 0).await?;
        stdout.read_to_string(&mut text).await?;
        ensure!(listing.wait().await?.success() && text.contains(last), "{command} lacks {last}");
        ensure!(text.lines().count() == 1400, "{command}");
    }
    Ok(())
}

async fn edits(cluster: &Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    for (editor, status, value, kept) in [
        ("sed -i s/1/3/", 0, r#"{"n":3}"#, None),
        ("sed -i s/3/x/", 1, r#"{"n":3}"#, Some(r#""n": x"#)),
        (r#"version=$("$KVCTL" put k theirs); sed -i s/3/4/"#, 4, "theirs", Some(r#""n": 4"#)),
        ("echo mine >", 0, "mine", None),
    ] {
        let mut command = tokio::process::Command::new(kvctl_binary()?);
        command.env("KVCTL", kvctl_binary()?).env("KVCTL_ENDPOINTS", cluster.endpoint(0));
        let output = command
            .env("VISUAL", editor)
            .env("TMPDIR", folder.path())
            .args(["edit", "k", "--json"])
            .output()
            .await?;
        ensure!(output.status.code() == Some(status), "{editor}: {output:?}");
        ensure!(cluster.client().get("k").await?.value.context("no key")?.value == value, "{editor}");
        if let Some(kept) = kept {
            let error: Value = serde_json::from_slice(&output.stderr)?;
            ensure!(
                std::fs::read_to_string(error["error"]["file"].as_str().context("no file")?)?.contains(kept)
            );
        }
    }
    ensure!(folder.path().read_dir()?.count() == 2);
    Ok(())
}
