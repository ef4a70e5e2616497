//! The Helm chart on a real control plane, with its pods in Docker. `scenarios.py` has the scenarios.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::cluster::{brokerd_binary, keeperd_binary, kvctl_binary, kvd_binary};
use quorumkv_tests::command::run;
use quorumkv_tests::zookeeper::docker::{OWNER_LABEL, check, remove_leftovers, remove_owned};
use quorumkv_tests::zookeeper::{Lock, random};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/chart/scenarios.py");
/// The client of Kubernetes' API is that of the benchmarks.
const SHARED_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/benchmark");

#[test]
fn a_release_grows_heals_updates_and_shrinks_without_a_failed_request() -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let programs = scratch.path().join("bin");
    fs::create_dir(&programs)?;
    // Docker's daemon may not see the build directory, and cargo may replace the files in it.
    for (name, binary) in [
        ("kvd", kvd_binary()?),
        ("kvctl", kvctl_binary()?),
        ("keeperd", keeperd_binary()?),
        ("brokerd", brokerd_binary()?),
    ] {
        fs::copy(binary, programs.join(name))?;
    }
    check()?;
    remove_leftovers()?;
    let owner = format!("quorumkv-chart-{:x}", random());
    let lock = Lock::acquire(&owner)?;
    // When the script exits, the kernel kills the control plane.
    let mut command = Command::new("unshare");
    command.args(["--pid", "--mount-proc", "--kill-child", "python3", "-B", SCRIPT]);
    command.arg(scratch.path()).arg(format!("{OWNER_LABEL}={owner}")).env("PYTHONPATH", SHARED_MODULES);
    let printed = run(&mut command);
    let removed = remove_owned(&owner);
    let printed = printed?;
    println!("{printed}");
    ensure!(printed.ends_with("all is well\n"), "the script has ended early");
    removed.map(|()| lock.remove())
}
