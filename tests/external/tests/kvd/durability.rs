//! A command succeeds only when a power cut can no longer undo what it has written. strace shows its syncs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{Cluster, kvctl_binary, kvd_binary};
use quorumkv_tests::zookeeper::ReservedPort;
use tokio::process::Command;

const CALLS: &str = "--trace=/^(mkdir|open|rename|unlink),write,fsync,fdatasync";

/// The files and directories in `folder` that the traced calls change, and those of them that are not synced afterwards.
fn changes(trace: &str, folder: &Path) -> (BTreeSet<PathBuf>, BTreeSet<PathBuf>) {
    let (mut changed, mut unsynced) = (BTreeSet::new(), BTreeSet::new());
    for (call, arguments) in trace.lines().filter_map(|line| line.split_once('(')) {
        let call = call.rsplit(' ').next().unwrap_or_default();
        let file = PathBuf::from(arguments.split(['<', '>']).nth(1).unwrap_or_default());
        let name = arguments.split('"').nth(1).unwrap_or_default();
        let path = match call {
            "fsync" | "fdatasync" => {
                unsynced.remove(&file);
                continue;
            }
            "write" => file,
            "open" | "openat" if !arguments.contains("O_CREAT") => continue,
            // Without its partial file, the origin of an export means nothing.
            "unlink" | "unlinkat" if name.ends_with(".partial.origin") => continue,
            _ => folder.join(name).with_file_name(""),
        };
        if path.starts_with(folder) {
            changed.insert(path.clone());
            unsynced.insert(path);
        }
    }
    (changed, unsynced)
}

/// Runs its arguments, and fails their syncs of this directory.
fn failing_to_sync(directory: &Path) -> Command {
    let mut strace = Command::new("strace");
    strace
        .args(["-f", "--trace=fsync", "--inject=fsync:error=EIO", "-P"])
        .arg(directory)
        .stdin(Stdio::null());
    strace
}

#[tokio::test(flavor = "multi_thread")]
async fn kvctl_syncs_the_files_and_directories_that_it_changes() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).secure().start_with_peers().await?;
    let (place, trace) = (tempfile::tempdir()?, tempfile::NamedTempFile::new()?);
    let folder = place.path().canonicalize()?;
    fs::write(folder.join("keys.csv"), "key,value\na,b\n")?;
    for (line, stdout) in [
        ("certs init new/certs kv1", None),
        ("certs node new/certs kv2", None),
        ("certs client new/certs web", None),
        ("certs renew new/certs", None),
        ("user add web", Some("web.secret")),
        ("import keys.csv", None),
        ("export --file keys.jsonl", None),
        ("backup backups/daily --keep 2", None),
    ] {
        let mut kvctl = Command::new("strace");
        kvctl
            .args(["-f", "--successful-only", "--decode-fds", "--string-limit=0", CALLS, "-o"])
            .arg(trace.path());
        kvctl.arg(kvctl_binary()?).args(line.split(' ')).current_dir(&folder);
        kvctl.env("KVCTL_ENDPOINTS", cluster.endpoint(0)).env("KVCTL_SECURE", cluster.certs().admin());
        kvctl.stdin(Stdio::null()).stderr(Stdio::piped()).stdout(match stdout {
            Some(name) => File::create(folder.join(name))?.into(),
            None => Stdio::piped(),
        });
        let output = kvctl.spawn().context("strace must be installed")?.wait_with_output().await?;
        ensure!(output.status.success(), "kvctl {line}: {output:?}");
        let (changed, unsynced) = changes(&fs::read_to_string(&trace)?, &folder);
        ensure!(!changed.is_empty(), "kvctl {line} has changed nothing");
        ensure!(unsynced.is_empty(), "kvctl {line} has not synced {unsynced:?}");
    }
    Ok(cluster.end().await?)
}

/// A leftover would make the next restore skip lines, and the check that the cluster is empty.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_whose_directory_fails_to_sync_is_still_removed() -> Result<()> {
    let (cluster, folder) = (Cluster::builder().nodes(1).start_with_peers().await?, tempfile::tempdir()?);
    let backup = folder.path().join("backup").display().to_string();
    ensure!(cluster.kvctl(&["backup", &backup]).await?.status.success());
    let mut kvctl = failing_to_sync(folder.path());
    kvctl.arg(kvctl_binary()?).args(["restore", &backup, "--endpoints", cluster.endpoint(0)]);
    let output = kvctl.output().await.context("strace must be installed")?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && printed.contains("cannot write the checkpoint"), "{printed}");
    ensure!(folder.path().read_dir()?.count() == 1, "a file is left: {printed}");
    Ok(cluster.end().await?)
}

#[tokio::test]
async fn kvd_does_not_start_in_a_new_directory_whose_name_is_not_durable() -> Result<()> {
    let (folder, port) = (tempfile::tempdir()?, ReservedPort::reserve()?);
    let mut kvd = failing_to_sync(folder.path());
    kvd.args(["timeout", "60"]).arg(kvd_binary()?).env_remove("KVD_BIN").current_dir(&folder);
    kvd.args(["--data-dir=new/data", "--admin-port=0", &format!("--port={}", port.port())]);
    kvd.arg(format!("--peers=127.0.0.1:{}", port.port()));
    let output = kvd.output().await.context("strace must be installed")?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(printed.contains("cannot sync the directory that contains new:"), "{printed}");
    ensure!(output.status.code() == Some(1), "{}: {printed}", output.status);
    Ok(())
}
