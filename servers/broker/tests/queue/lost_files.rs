//! A sole broker that has lost a part of its data directory refuses to start, and keeps its records.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use quorumkv_broker::core::log::Change;
use quorumkv_broker::storage::checkpoint::Checkpoint;
use quorumkv_links::LogWriter;
use quorumkv_links::log::LogOptions;
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::{all_list, match_of, play};

/// A stopped broker with ten goals, and its directory.
fn stopped() -> Result<(Cluster, PathBuf)> {
    let mut cluster = Cluster::start(1)?;
    match_of(&cluster, 0, 10)?;
    cluster.stop(0)?;
    let data = cluster.data(0);
    Ok((cluster, data))
}

/// The content of all files of records.
fn records(data: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for partition in fs::read_dir(data.join("records"))? {
        for file in fs::read_dir(partition?.path())? {
            let path = file?.path();
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

fn ensure_refusal(cluster: &mut Cluster, reason: &str) -> Result<()> {
    let before = records(&cluster.data(0))?;
    ensure!(before.values().any(|content| !content.is_empty()), "there are no records");
    cluster.spawn(0)?;
    cluster.wait_failed(0)?;
    ensure!(cluster.log(0).contains(reason), "{}", cluster.log(0));
    ensure!(records(&cluster.data(0))? == before, "the records have changed");
    Ok(())
}

/// Replaces the log with one that is trimmed up to the checkpoint, which would take 64 MiB of records.
fn trim_log(data: &Path) -> Result<()> {
    let applied = Checkpoint::read(data)?.context("a checkpoint")?.state.applied;
    fs::remove_dir_all(data.join("log"))?;
    let files = quorumkv_wal::Options::default();
    let options = LogOptions { must_exist: false, files, retain_bytes: 0, known_durable: 0 };
    let on_failure = Arc::new(|reason: &str| panic!("{reason}"));
    let (log, _) = LogWriter::<Change>::open(
        &data.join("log"),
        options,
        applied,
        Arc::default(),
        |_, _| (),
        on_failure,
    )?;
    log.close();
    Ok(())
}

#[test]
fn records_outlast_a_start_without_their_checkpoint() -> Result<()> {
    let (mut cluster, data) = stopped()?;
    trim_log(&data)?;
    let checkpoint = fs::read(data.join("checkpoint"))?;
    fs::remove_file(data.join("checkpoint"))?;
    ensure_refusal(&mut cluster, "`checkpoint` is missing or too old")?;

    fs::write(data.join("checkpoint"), checkpoint)?;
    cluster.spawn(0)?;
    all_list(&cluster, &[0], 10)
}

#[test]
fn records_outlast_a_start_without_checkpoint_and_log() -> Result<()> {
    let (mut cluster, data) = stopped()?;
    fs::remove_file(data.join("checkpoint"))?;
    fs::remove_dir_all(data.join("log"))?;
    ensure_refusal(&mut cluster, "the log is missing")
}

#[test]
fn a_log_that_ends_before_the_checkpoint_is_refused() -> Result<()> {
    let (mut cluster, data) = stopped()?;
    let (log, older) = (data.join("log"), cluster.directory().join("older"));
    fs::rename(&log, &older)?;
    fs::create_dir(&log)?;
    for file in fs::read_dir(&older)? {
        let file = file?;
        fs::copy(file.path(), log.join(file.file_name()))?;
    }
    cluster.spawn(0)?;
    all_list(&cluster, &[0], 10)?;
    play(&[&cluster.address(0)], 5, &["--first", "11"])?;
    cluster.stop(0)?;
    fs::remove_dir_all(&log)?;
    fs::rename(older, log)?;
    ensure_refusal(&mut cluster, "the log is damaged")
}

#[test]
fn data_without_its_identity_is_not_called_foreign() -> Result<()> {
    let (mut cluster, data) = stopped()?;
    fs::remove_file(data.join("broker.json"))?;
    ensure_refusal(&mut cluster, "broker.json (it is missing)")
}
