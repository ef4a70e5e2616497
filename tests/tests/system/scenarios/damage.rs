//! Data that the disk has changed is detected, reported and repaired, while the cluster serves.

use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use crc32c::crc32c_append;
use futures::future::try_join_all;
use memchr::memmem;
use quorumkv_client::{DamageFound, DamagedPart};
use quorumkv_tests::cluster::compare_states::wait_identical;
use quorumkv_tests::cluster::writers::Load;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

/// The size of the load's values, with which flushes and merges go on during a repair.
const VALUE_BYTES: usize = 7 << 10;

/// A value that is short enough to be stored in its row. Rows are not compressed, so a search finds it.
const MARK: &str = "the value that the disk changes";

/// With this setting, the row of a [`long_key`] is too large to be embedded in the manifest.
const SMALL_FILES: &str = "--state-file-kib=16";

fn long_key(number: usize) -> String {
    format!("key-{number:0300}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_corrupt_tables_is_repaired() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 8, VALUE_BYTES);
    let follower = (cluster.leader().await? + 1) % 3;
    corrupt_rows(&cluster, follower).await?;
    let found = repaired(&cluster, follower, DamagedPart::State).await?;
    // The scrubber finds it, or a task that reads the table: a comparison or a merge.
    let known = ["does not match its checksum", "cannot read the state"];
    ensure!(known.iter().any(|known| found.what.contains(known)), "it says {:?}", found.what);
    load.progress(100).await?;
    let output = cluster.kvctl(&["status", "-o", "table"]).await?;
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(table.contains("found damage in its state"), "{table}");
    for (name, least) in [("kvd_damage_found_total", 1.0), ("kvd_snapshots_received_total", 1.0)] {
        let count = cluster.metric(follower, name).await?;
        ensure!(count >= least, "{name} is {count}");
    }
    cluster.wait_ready().await?;
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_corrupt_large_values_is_repaired() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 4, 60 << 10);
    load.progress(400).await?;
    let follower = (cluster.leader().await? + 1) % 3;
    let mut incompressible = vec![0; 60 << 10];
    fastrand::fill(&mut incompressible);
    cluster.client().put("large", [MARK.as_bytes(), &incompressible].concat()).await?;
    corrupt_marks(&cluster, follower).await?;
    repaired(&cluster, follower, DamagedPart::State).await?;
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_corrupt_tables_steps_down_and_is_repaired() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 8, VALUE_BYTES);
    let leader = cluster.leader().await?;
    let node = cluster.status(leader).await?.node;
    corrupt_rows(&cluster, leader).await?;
    cluster.leader_among(&[(leader + 1) % 3, (leader + 2) % 3]).await?;
    repaired(&cluster, leader, DamagedPart::State).await?;
    load.progress(100).await?;
    cluster.wait_ready().await?;
    ensure!(cluster.status(leader).await?.node == node, "it is another node now");
    let record = load.stop().await?;
    record.verify_without_failures(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_after_a_repair_marks_the_new_state_on_the_disk() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let leader = cluster.leader().await?;
    let (follower, others) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
    let load = Load::start(&cluster, "load", 8, VALUE_BYTES);
    corrupt_rows(&cluster, follower).await?;
    repaired(&cluster, follower, DamagedPart::State).await?;
    let record = load.stop().await?;
    wait_identical(&cluster).await?;

    // Without the others, there is no repair.
    cluster.stop(&others).await?;
    let installed = database(cluster.data_dir(follower))?;
    let marker = installed.with_extension("damaged");
    ensure!(!marker.exists(), "the repaired state is marked as damaged");
    let is_marked = async || -> Result<()> {
        if marker.exists() {
            return Ok(());
        }
        flip_marks(&installed)?;
        bail!("{} is missing", marker.display())
    };
    wait_until(WAIT_TIMEOUT * 2, "the state is marked as damaged", is_marked).await?;
    cluster.kill(follower)?;

    cluster.restart(&[0, 1, 2]).await?;
    record.verify(&wait_identical(&cluster).await?)?;
    ensure!(database(cluster.data_dir(follower))? != installed, "the damaged state was kept");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_all_damaged_repair_each_other() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let mut values = [(); 3].map(|()| vec![0; 20 << 10]);
    for (i, value) in values.iter_mut().enumerate() {
        fastrand::fill(value);
        cluster.client().put(format!("key-{i}"), value.clone()).await?;
    }
    let expected = wait_identical(&cluster).await?;
    for i in 0..3 {
        cluster.terminate(i).await?;
    }
    for (i, value) in values.iter().enumerate() {
        let database = database(cluster.data_dir(i))?;
        for table in files(&database, "table")? {
            if let Some(at) = memmem::find(&fs::read(&table)?, value) {
                flip(&table, at as u64)?;
            }
        }
        // With the mark, none of them leads before it knows of its damage.
        fs::write(database.with_extension("damaged"), "bad blocks\n")?;
    }
    cluster.restart(&[0, 1, 2]).await?;
    for i in 0..3 {
        repaired(&cluster, i, DamagedPart::State).await?;
    }
    ensure!(wait_identical(&cluster).await? == expected, "something has changed");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_damaged_on_all_members_comes_from_their_logs() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let mut value = vec![0; 20 << 10];
    fastrand::fill(&mut value);
    cluster.client().put("key", value.clone()).await?;
    let expected = wait_identical(&cluster).await?;
    for i in 0..3 {
        cluster.terminate(i).await?;
    }
    for i in 0..3 {
        for table in files(&database(cluster.data_dir(i))?, "table")? {
            if let Some(at) = memmem::find(&fs::read(&table)?, &value) {
                flip(&table, at as u64)?;
            }
        }
    }
    cluster.restart(&[0, 1, 2]).await?;
    for i in 0..3 {
        repaired(&cluster, i, DamagedPart::State).await?;
    }
    ensure!(wait_identical(&cluster).await? == expected, "something has changed");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_manifest_is_rewritten_without_another_node() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).start_with_zookeeper().await?;
    cluster.client().put("key", "value").await?;
    let manifest = database(cluster.data_dir(0))?.join("MANIFEST");
    let is_found = async || -> Result<()> {
        // A checkpoint may replace the file before the scrubber reads it. With the handle, a repaired one is spared.
        let file = OpenOptions::new().write(true).open(&manifest)?;
        if !cluster.log(0)?.contains("It is written again from memory") {
            file.write_all_at(b"junk", 0)?;
            bail!("the log does not tell");
        }
        ensure!(!fs::read(&manifest)?.starts_with(b"junk"), "it is still damaged");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the manifest is rewritten", is_found).await?;
    cluster.kill(0)?;
    cluster.restart(&[0]).await?;
    ensure!(!cluster.log(0)?.contains("rebuilt from the log"), "the state could not be opened");
    ensure!(cluster.client().get("key").await?.value.context("the key is there")?.value == "value");
    Ok(cluster.end().await?)
}

/// One replica's value is changed along with its checksums, so that only a comparison can detect it.
#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_silently_differs_is_found_by_comparison() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).arg(SMALL_FILES).start_with_zookeeper().await?;
    let client = cluster.client();
    for i in 0..100 {
        client.put(long_key(i), format!("the value of key {i:03}")).await?;
    }
    let odd = (cluster.leader().await? + 1) % 3;
    let expected = wait_identical(&cluster).await?;
    // Unlike a kill, a stop flushes the write buffer, which may still hold the value.
    cluster.terminate(odd).await?;
    forge(cluster.data_dir(odd), b"the value of key 042", b"the VALUE of key 042")?;
    cluster.start_node(odd)?;
    let found = repaired(&cluster, odd, DamagedPart::State).await?;
    ensure!(found.what.contains("differs from that of a majority"), "it says {:?}", found.what);
    let leader = cluster.leader().await?;
    let counted = cluster.metric(leader, "kvd_replicas_differ_total").await?;
    ensure!(counted >= 1.0, "the leader counts {counted} replicas that differ");
    ensure!(wait_identical(&cluster).await? == expected, "something else has changed");
    client.close().await;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_states_that_differ_raise_the_alarm_of_etcd() -> Result<()> {
    let cluster = Cluster::builder().nodes(2).arg(SMALL_FILES).etcd().start_with_zookeeper().await?;
    cluster.client().put(long_key(0), "the value of the key").await?;
    let odd = (cluster.leader().await? + 1) % 2;
    wait_identical(&cluster).await?;
    cluster.terminate(odd).await?;
    forge(cluster.data_dir(odd), b"the value of the key", b"the VALUE of the key")?;
    cluster.start_node(odd)?;
    let is_raised = async || -> Result<()> {
        let leader = cluster.leader().await?;
        let alarms = cluster.etcd_http(leader, "POST", "/v3/maintenance/alarm", "{}").await?;
        ensure!(alarms.body.contains(r#""alarm":"CORRUPT""#), "{alarms:?}");
        let ready = cluster.etcd_http(leader, "GET", "/readyz/data_corruption", "").await?;
        ensure!(ready.status == 503, "{ready:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the leader has an alarm", is_raised).await?;
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_log_segment_is_discarded_before_it_is_needed() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let load = Load::start(&cluster, "load", 4, 100);
    load.progress(200).await?;
    let leader = cluster.leader().await?;
    for i in [leader, (leader + 1) % 3] {
        let node = cluster.status(i).await?.node;
        let segment = files(&cluster.data_dir(i).join("log"), "wal")?
            .into_iter()
            .max()
            .context("the log has a segment")?;
        flip(&segment, 8 << 10)?;
        let found = repaired(&cluster, i, DamagedPart::Log).await?;
        ensure!(found.what.contains(&segment.display().to_string()), "it says {:?}", found.what);
        // The log's helper may have something else to do first.
        let gone = async || -> Result<()> {
            ensure!(!segment.exists(), "{} is still there", segment.display());
            Ok(())
        };
        wait_until(WAIT_TIMEOUT, "the damaged segment is removed", gone).await?;
        load.progress(50).await?;
        cluster.kill(i)?;
        cluster.restart(&[i]).await?;
        ensure!(cluster.status(i).await?.node == node, "it has lost its memory, and is another node");
    }
    let record = load.stop().await?;
    record.verify(&wait_identical(&cluster).await?)?;
    Ok(cluster.end().await?)
}

/// Waits until a node has detected and repaired damage and is ready. Returns its report.
async fn repaired(cluster: &Cluster, i: usize, part: DamagedPart) -> Result<DamageFound> {
    let repaired = async || -> Result<DamageFound> {
        let status = cluster.status(i).await?;
        let found = status.damage.context("it has found nothing")?;
        ensure!(found.part == part, "it has found {found:?}");
        ensure!(found.repaired_s.is_some() && status.ready, "it is not repaired: {}", status.remarks);
        Ok(found)
    };
    Ok(wait_until(WAIT_TIMEOUT * 2, &format!("node {i} is repaired"), repaired).await?)
}

/// Writes more rows than the manifest embeds, and corrupts them at one node.
async fn corrupt_rows(cluster: &Cluster, i: usize) -> Result<()> {
    let client = cluster.client();
    try_join_all((0..200).map(|number| client.put(format!("row-{number}"), MARK))).await?;
    corrupt_marks(cluster, i).await
}

/// Changes [`MARK`] in a node's tables until the node notices. A merge may have read a table just before its change.
async fn corrupt_marks(cluster: &Cluster, i: usize) -> Result<()> {
    // A repair makes another database, which stays intact.
    let database = database(cluster.data_dir(i))?;
    let is_noticed = async || -> Result<()> {
        if cluster.status(i).await?.damage.is_some() {
            return Ok(());
        }
        flip_marks(&database)?;
        bail!("it has found nothing")
    };
    Ok(wait_until(WAIT_TIMEOUT * 2, &format!("node {i} finds the damage"), is_noticed).await?)
}

/// Changes the first [`MARK`] in each table.
fn flip_marks(database: &Path) -> Result<()> {
    for table in files(database, "table")? {
        if let Some(at) = memmem::find(&fs::read(&table)?, MARK.as_bytes()) {
            flip(&table, at as u64)?;
        }
    }
    Ok(())
}

/// The directory of the database that is the state.
fn database(data_dir: &Path) -> Result<PathBuf> {
    let current = fs::read_to_string(data_dir.join("state/CURRENT"))?;
    let number = current.lines().nth(1).context("CURRENT names a database")?;
    Ok(data_dir.join(format!("state/state-{number}")))
}

/// Flips the bits of one byte.
fn flip(path: &Path, offset: u64) -> Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[!byte[0]], offset)?;
    Ok(())
}

fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let files = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files: Vec<PathBuf> = files.collect::<Result<_, _>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    Ok(files)
}

/// Changes a value in the tables of a stopped node, along with the checksum of its frame.
fn forge(data_dir: &Path, from: &[u8], to: &[u8]) -> Result<()> {
    let mut is_forged = false;
    for path in files(&database(data_dir)?, "table")? {
        let mut table = fs::read(&path)?;
        let Some(at) = memmem::find(&table, from) else { continue };
        let number = path.file_stem().context("a table has a name")?.to_string_lossy().parse()?;
        let (seed, checked) = frame_around(&table, number, at).context("the value is in a frame")?;
        table[at..at + from.len()].copy_from_slice(to);
        let checksum = crc32c_append(seed, &table[checked.clone()]);
        table[checked.end..checked.end + 4].copy_from_slice(&checksum.to_le_bytes());
        fs::write(&path, table)?;
        is_forged = true;
    }
    ensure!(is_forged, "no table has the value");
    Ok(())
}

/// The seed and the checked bytes of the frame that has the byte at `wanted`. A frame ends with its checksum: see
/// `daemon/storage-engine/src/frame.rs`.
fn frame_around(table: &[u8], number: u64, wanted: usize) -> Option<(u32, Range<usize>)> {
    let mut start = 0;
    loop {
        let seed =
            crc32c_append(crc32c::crc32c(&number.to_le_bytes()), &u32::try_from(start).ok()?.to_le_bytes());
        let is_end =
            |&end: &usize| table[end..].starts_with(&crc32c_append(seed, &table[start..end]).to_le_bytes());
        let end = (start..table.len()).find(is_end)?;
        if wanted < end {
            return Some((seed, start..end));
        }
        start = end + 4;
    }
}
