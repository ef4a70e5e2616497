//! keeperd takes over from Debian's ZooKeeper, and from its own backup. `scenarios.py` has the steps.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::keeperd_binary;
use quorumkv_tests::command::run;
use quorumkv_tests::zookeeper::ReservedPort;

use super::clients::KAZOO;
use crate::java::class_path;
use crate::python::python;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/keeperd/moving/scenarios.py");

/// Enough for two ensembles of three.
const PORTS: usize = 18;

#[test]
fn keepers_take_over_a_stopped_ensemble_with_an_observer_and_an_empty_server() -> Result<()> {
    scenario("stopped")
}

#[test]
fn keepers_take_over_an_ensemble_that_was_killed_under_load() -> Result<()> {
    scenario("killed")
}

#[test]
fn a_zookeeper_that_runs_or_has_run_again_is_noticed() -> Result<()> {
    scenario("standalone")
}

#[test]
fn a_backup_under_load_restores_one_moment() -> Result<()> {
    scenario("restored")
}

fn scenario(name: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let ports = (0..PORTS).map(|_| ReservedPort::reserve()).collect::<Result<Vec<_>>>()?;
    let mut script = Command::new(python(&[KAZOO])?);
    script.args(["-B", SCRIPT, name]).arg(keeperd_binary()?).arg(class_path()).arg(directory.path());
    script.args(ports.iter().map(|reserved| reserved.port().to_string()));
    let printed = run(&mut script).context("this test needs libzookeeper-java and a JRE")?;
    ensure!(printed.ends_with("all passed\n"), "{printed}");
    Ok(())
}
