//! `kvd demo` shows every step, and fails if an answer is wrong.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{kvd_binary, mutant_binary};
use quorumkv_tests::dev::{Ports, processes_in};
use quorumkv_tests::zookeeper::ZooKeeper;

/// Runs the demo without a terminal, and checks that no node is left. Returns its exit code and its output.
fn demo(program: &Path, arguments: &[&str], mutant: Option<&str>) -> Result<(Option<i32>, String)> {
    let temporary = tempfile::tempdir()?;
    let mut command = Command::new(program);
    command.arg("demo").args(arguments).env("TMPDIR", temporary.path()).stdin(Stdio::null());
    let output = command.envs(mutant.map(|name| ("QUORUMKV_MUTANT", name))).output()?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(processes_in(temporary.path())?.is_empty(), "nodes are left:\n{printed}");
    let is_deleted = temporary.path().read_dir()?.next().is_none();
    ensure!(
        is_deleted == output.status.success(),
        "the logs stay after a failure, and only then:\n{printed}"
    );
    Ok((output.status.code(), printed))
}

fn check_steps(printed: &str, coordination: &str) -> Result<()> {
    let mut rest = printed;
    for words in [
        &format!("{coordination} elects a leader"),
        "leader    epoch",
        "put greeting = \"hello\"",
        "votes: node",
        "quorum read at node 0: \"hello\"",
        "quorum read at node 1: \"hello\"",
        "quorum read at node 2: \"hello\"",
        "<- decides",
        "watch greeting at node",
        "watch event from node",
        "kill -9 node",
        "put greeting = \"hello again\"",
        "watch event from node",
        "lost no event",
        "which is stale",
        ": \"hello again\" (version",
        "heartbeats restore it",
        "which is current",
        "Every answer was right.",
    ] {
        rest = rest.split_once(words).with_context(|| format!("{words:?} is missing:\n{printed}"))?.1;
    }
    Ok(())
}

#[test]
fn it_shows_every_step_and_avoids_ports_in_use() -> Result<()> {
    // If this fails, another program has the port, which serves the test as well.
    let _taken = TcpListener::bind("127.0.0.1:5001");
    let kvd = kvd_binary()?;
    // Two that start together choose different ports.
    let demos = std::thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| demo(&kvd, &[], None))).map(|demo| demo.join())
    });
    for ended in demos {
        let (code, printed) = ended.expect("no panic")?;
        ensure!(code == Some(0) && !printed.contains(":5001 "), "{code:?}:\n{printed}");
        check_steps(&printed, "the embedded keeper")?;
    }
    Ok(())
}

#[test]
fn it_runs_on_a_zookeeper() -> Result<()> {
    let (ports, zookeeper) = (Ports::reserve()?, ZooKeeper::start(1)?);
    let ([base_port, _], address) = (ports.flags(), zookeeper.connect_string());
    // The second run finds nothing of the first below its root.
    for _ in 0..2 {
        let (code, printed) =
            demo(&kvd_binary()?, &[&base_port, "--zookeeper", &format!("{address}/my/root")], None)?;
        ensure!(code == Some(0), "{code:?}:\n{printed}");
        check_steps(&printed, &format!("ZooKeeper at {address}"))?;
    }
    Ok(())
}

#[test]
fn it_fails_on_nodes_whose_reads_sample_no_majority() -> Result<()> {
    let ports = Ports::reserve()?;
    let [base_port, _] = ports.flags();
    let (code, printed) = demo(&mutant_binary()?, &[&base_port], Some("read-local-only"))?;
    ensure!(code == Some(1) && printed.contains("the demo failed: a quorum read"), "{code:?}:\n{printed}");
    ensure!(!printed.contains("Every answer was right"), "{printed}");
    Ok(())
}
