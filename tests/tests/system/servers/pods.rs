//! The settings of a server in a StatefulSet. `tests/external/tests/chart` runs such servers.

use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::server::Server;

#[test]
fn settings_that_compete_with_the_stateful_set_are_refused() -> Result<()> {
    const POD: &str = "--pod-host=it-0.pods.team.invalid";
    for (program, flags, advice) in [
        ("kvd", &["--pod-host=it.pods.team.invalid"][..], "not the DNS name of a pod"),
        ("kvd", &[POD, "--advertise=127.0.0.1:1"], "--advertise cannot be used"),
        ("keeperd", &[POD, "--id=1"], "leave out --id"),
        ("keeperd", &[POD, "--reconfig-enabled"], "--reconfig-enabled"),
        ("keeperd", &[POD, "--cluster-size=10"], "1 to 9"),
        ("keeperd", &["--cluster-size=3"], "requires --pod-host"),
        ("brokerd", &[POD], "requires --zookeeper"),
        ("brokerd", &[POD, "--zookeeper=127.0.0.1:1", "--id=2"], "decides --id"),
    ] {
        let (server, directory) = (Server::prepare(program)?, tempfile::tempdir()?);
        let mut command = Command::new(server.binary());
        let output = command.env_clear().args(flags).arg("--data-dir").arg(directory.path()).output()?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(2) && message.contains(advice),
            "{program} {flags:?}: {message}"
        );
    }
    Ok(())
}
