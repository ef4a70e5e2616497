//! Retention, compaction, and a disk that fills.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_disks::faulty::Disk;
use quorumkv_disks::volume::Volume;
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::{all_list, match_of, play};
use quorumkv_tests::command::run;

use super::clients::{OLD_CLIENTS, newest};
use crate::python::python;

const RETENTION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/brokerd/retention.py");

const SETTINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/brokerd/settings.py");

/// The bytes of all files below a directory.
fn bytes(path: &Path) -> u64 {
    let Ok(found) = fs::read_dir(path) else { return fs::metadata(path).map_or(0, |file| file.len()) };
    found.flatten().map(|file| bytes(&file.path())).sum()
}

/// A script writes a hundred times as much as a topic may keep.
#[test]
fn retention_deletes_old_records_and_frees_space() -> Result<()> {
    let cluster = Cluster::start(3)?;
    let printed = run(Command::new(newest()?).args([RETENTION, &cluster.addresses()]))?;
    ensure!(printed.ends_with("all is well\n"), "{printed}");
    cluster.wait_until("little is left on the disk", |cluster| {
        // The limit covers the retained records, and a segment that is being written.
        let is_little = |data: &Path| bytes(&data.join("records")) < 8 << 20 && bytes(data) < 512 << 20;
        Ok((0..3).all(|at| is_little(&cluster.data(at))))
    })
}

/// Every broker compacts by itself, so a damaged one has to copy records that it has in another form.
#[test]
fn topics_are_compacted_and_compressed_for_real_clients_and_repaired_afterwards() -> Result<()> {
    let (new, old) = (newest()?, python(OLD_CLIENTS)?);
    let mut cluster = Cluster::start(3)?;
    let addresses = cluster.addresses();
    let script = |python: &Path, step: &str| {
        let printed = run(Command::new(python).args([SETTINGS, &addresses, step]))?;
        ensure!(printed.ends_with("all is well\n"), "{step}: {printed}");
        Ok(())
    };
    script(&new, "write")?;
    script(&new, "confluent")?;
    script(&new, "kafka")?;
    script(&old, "kafka")?;
    let is_small =
        |cluster: &Cluster| Ok((0..3).all(|at| bytes(&cluster.data(at).join("records")) < 1 << 20));
    cluster.wait_until("the space is free", is_small)?;
    let page = |cluster: &Cluster, at| {
        let page = cluster.page(at, "/topics/compacted-zstd").unwrap_or_default();
        page.split("<li id=").skip(1).map(ToOwned::to_owned).collect::<Vec<_>>()
    };
    cluster.stop(2)?;
    script(&new, "refused")?;
    for partition in fs::read_dir(cluster.data(2).join("records"))? {
        fs::read_dir(partition?.path())?.try_for_each(|segment| fs::remove_file(segment?.path()))?;
    }
    cluster.spawn(2)?;
    cluster.wait_until("the repair", |cluster| {
        Ok(!page(cluster, 2).is_empty() && page(cluster, 2) == page(cluster, 0))
    })
}

#[test]
fn a_nearly_full_disk_refuses_records_and_loses_nothing() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let disk =
        Disk::mount(&directory.path().join("disk")).context("a disk: that needs root and /dev/fuse")?;
    let cluster = Cluster::start_on(3, Some(disk.path().to_owned()))?;
    match_of(&cluster, 0, 10)?;
    disk.leave_free(200 << 20);
    // The next free-space check detects it.
    let mut sent = 10;
    let refused = loop {
        match play(&[&cluster.address(0)], 1, &["--first", &(sent + 1).to_string()]) {
            Ok(()) => sent += 1,
            Err(refused) => break refused.to_string(),
        }
        ensure!(sent < 1000, "nothing is refused");
    };
    ensure!(refused.contains("disk"), "{refused}");
    cluster.wait_until("the log and the metrics report it", |cluster| {
        Ok(cluster.log(0).contains("is nearly full")
            && cluster.page(0, "/metrics")?.contains("brokerd_disk_full 1"))
    })?;
    all_list(&cluster, &[0, 1, 2], sent)?;
    disk.heal();
    cluster.wait_until("it takes more", |cluster| {
        Ok(play(&[&cluster.address(0)], 1, &["--first", &(sent + 1).to_string()]).is_ok())
    })?;
    all_list(&cluster, &[0, 1, 2], sent + 1)
}

#[test]
fn a_broker_without_a_free_byte_stops_nobody_and_recovers() -> Result<()> {
    let (directory, volume) = (tempfile::tempdir()?, Volume::tmpfs("size=200m")?);
    fs::create_dir(volume.path().join("data"))?;
    std::os::unix::fs::symlink(volume.path().join("data"), directory.path().join("2"))?;
    let cluster = Cluster::start_on(3, Some(directory.path().to_owned()))?;
    cluster.wait_until("the small broker follows", |cluster| {
        let readiness = cluster.page(2, "/health/ready").unwrap_or_default();
        Ok(readiness.contains("nearly full") && matches!(cluster.leader(), Some(0 | 1)))
    })?;
    volume.take_all_bytes()?;
    match_of(&cluster, 0, 10)?;
    cluster.wait_until("it counts as down", |cluster| {
        Ok(cluster.page(2, "/health/ready")?.contains("counts as down"))
    })?;
    for at in [0, 1] {
        ensure!(cluster.page(at, "/metrics")?.contains("brokerd_disk_full 0"), "broker {at} raises an alarm");
    }
    fs::remove_file(volume.path().join("other"))?;
    all_list(&cluster, &[0, 1, 2], 10)
}
