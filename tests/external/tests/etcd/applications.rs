//! Real applications on kvd, unchanged. The scripts in `applications/` start them, and kvd too.

use std::env;
use std::ffi::OsStr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{keeperd_binary, kvctl_binary, kvd_binary};
use quorumkv_tests::command::run;
use quorumkv_tests::postgres;

use crate::python::python;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/etcd/applications");
/// The scripts start clusters and Kubernetes as the benchmarks do.
const SHARED_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/benchmark");
/// The shell stays as the first process, to reap orphans. When it exits, the kernel kills all others.
const INIT: &str = r#"ip link set lo up && "$@"; exit $?"#;

#[test]
fn patroni_keeps_one_primary_while_leaders_are_killed() -> Result<()> {
    let python = python(&["patroni[etcd3]==4.1.5", "psycopg[binary]==3.3.11"])?;
    drive(python, "patroni_under_faults.py", &[&postgres::binaries()?])
}

#[test]
fn kubeadm_adds_promotes_and_removes_members_under_a_running_api_server() -> Result<()> {
    drive(python(&["pyyaml==6.0.2"])?, "kubeadm_members.py", &[])
}

/// Runs a script of `applications/` in namespaces of its own, where the network has only loopback.
pub(crate) fn drive(python: impl AsRef<OsStr>, script: &str, arguments: &[&Path]) -> Result<()> {
    drive_with_path(&env::var("PATH")?, python, script, arguments)
}

/// The same with the programs that `path` finds.
pub(crate) fn drive_with_path(
    path: &str,
    python: impl AsRef<OsStr>,
    script: &str,
    arguments: &[&Path],
) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    for (name, binary) in [("kvd", kvd_binary()?), ("kvctl", kvctl_binary()?), ("keeperd", keeperd_binary()?)]
    {
        symlink(binary.canonicalize()?, scratch.path().join(name))?;
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", "-c", INIT, "init"]);
    command.arg(python).arg("-B").arg(Path::new(SCRIPTS).join(script)).args(arguments);
    command.env("PATH", path).env("PYTHONPATH", SHARED_MODULES).env("TMPDIR", scratch.path());
    let printed = run(command.env("KV_TEST_PROGRAMS", scratch.path()))?;
    println!("{printed}");
    ensure!(printed.ends_with("all is well\n"), "{script} has ended early");
    Ok(())
}

mod timed {
    use super::*;

    #[test]
    fn kubernetes_works_while_nodes_are_killed() -> Result<()> {
        drive("python3", "kubernetes_under_faults.py", &[])
    }
}
