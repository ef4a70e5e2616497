//! The cleanup after a `kvd dev` that was killed.

use anyhow::{Result, ensure};
use quorumkv_tests::dev::{Dev, Ports, command, until_none_in};
use rustix::process::Signal;

#[tokio::test(flavor = "multi_thread")]
async fn the_next_start_deletes_only_the_leftovers_of_a_killed_run() -> Result<()> {
    let (ports, place) = (Ports::reserve()?, tempfile::tempdir()?);
    let arguments = ports.flags();
    let start = || -> Result<_> {
        let mut command = command(&arguments)?;
        command.env("TMPDIR", place.path());
        Ok(command)
    };
    // A user's directory with a similar name.
    let foreign = place.path().join("kvd-dev-notes");
    std::fs::create_dir(&foreign)?;
    std::fs::write(foreign.join("dev.json"), "my notes on it")?;

    let mut dev = Dev::spawn(start()?)?;
    dev.until_begun().await?;
    let left = dev.directory()?;
    ensure!(left.starts_with(place.path()), "{left:?}");
    dev.signal(Signal::KILL)?;
    dev.end().await?;
    until_none_in(&left).await?;
    ensure!(left.exists());
    drop(dev);

    let dev = Dev::spawn(start()?)?;
    dev.until_begun().await?;
    dev.until(&format!("deleted {}, which was left by a killed kvd dev", left.display())).await?;
    ensure!(!left.exists());
    // This start cleans up before it fails on the ports in use.
    let second = start()?.output()?;
    ensure!(second.status.code() == Some(1), "{second:?}");
    ensure!(dev.directory()?.join("node-2").exists(), "the one that runs keeps its directory");
    ensure!(foreign.join("dev.json").exists());
    dev.interrupt().await?;
    Ok(())
}
