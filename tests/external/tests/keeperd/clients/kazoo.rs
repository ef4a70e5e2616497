//! kazoo, the Python client, from PyPI.

use std::process::Command;

use anyhow::{Result, ensure};

use super::run;
use crate::keeperd::servers::Server;
use crate::python::python;

/// The version that is tested.
pub(crate) const KAZOO: &str = "kazoo==2.11.0";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/keeperd/clients/conformance.py");
pub(super) const NEEDS: &str = "install python3 and python3-venv, and have PyPI within reach";

#[test]
fn kazoo_works_with_apache_zookeeper() -> Result<()> {
    conforms(&Server::apache()?)
}

#[test]
fn kazoo_works_with_keeper() -> Result<()> {
    conforms(&Server::keeper()?)
}

#[test]
fn kazoo_does_not_notice_that_leaders_die() -> Result<()> {
    let mut keeper = Server::keeper_with_dying_leaders()?;
    conforms(&keeper)?;
    keeper.count_kills()
}

fn conforms(server: &Server) -> Result<()> {
    let printed = run(Command::new(python(&[KAZOO])?).arg(SCRIPT).arg(&server.address), NEEDS)?;
    ensure!(printed.ends_with("all passed\n"), "{printed}");
    Ok(())
}
