//! Compares the lines that an earlier run has written with the cluster, which may have changed since.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorumkv_client::Client;
use quorumkv_records::lines::Record;

use super::{Limits, Reader};
use crate::checkpoint::{Checkpoint, Mark};
use crate::commands::transfer;
use crate::exit::Failure;
use crate::warnings::warn;

/// The maximum memory for records that have to be written again.
const MAX_STALE_BYTES: usize = 64 << 20;

/// The memory that such a record takes besides its key and value.
const RECORD_OVERHEAD: usize = 128;

/// Reads the lines up to `mark`, and rewrites the keys that are absent. Another value is that of a later write,
/// and stays.
///
/// Nothing is written before the last of these lines, because only then does the checksum show that the
/// checkpoint belongs to this input, and because a later line may have replaced a value.
pub(super) async fn catch_up(
    client: &Client,
    reader: &mut Reader,
    checkpoint: &Checkpoint,
    mark: &Mark,
    limits: &Limits,
) -> Result<(), Failure> {
    let (unit, lines, timeout) = (reader.unit, mark.lines, limits.timeout);
    let foreign =
        || checkpoint.mismatch(&format!("belongs to another input, of which {lines} {unit}s were written"));
    let (mut stale, mut is_last_deleted) = (StaleKeys::default(), false);
    let (mut read, mut checksum) = (0, 0);
    while read < lines {
        let batch = reader.batch_up_to(lines)?;
        let last = batch.last().filter(|line| line.record.is_ok()).ok_or_else(foreign)?;
        (read, checksum) = (last.number, last.checksum);
        if stale.is_full() {
            continue;
        }
        let records = batch.into_iter().filter_map(|line| line.record.ok().flatten());
        let compare = |record: Record| async move {
            let held = transfer::get(client, &record.key, timeout).await?;
            Ok::<_, Failure>((held.is_some(), record))
        };
        let mut compared = stream::iter(records).map(compare).buffered(limits.window);
        while let Some((exists, record)) = compared.try_next().await? {
            // A key with a lease is expected to expire between two runs.
            is_last_deleted = !exists && record.lease.is_none() && record.ttl_ms.is_none();
            // Only a backup can give it its lease back.
            let has_expired = record.ttl_ms.is_some();
            stale.update(record, exists || has_expired);
        }
    }
    if checksum != mark.crc32c {
        return Err(foreign());
    }
    if stale.is_full() {
        return Err(checkpoint.mismatch(&format!(
            "does not match the cluster, which is missing more than {} MiB of the first {lines} {unit}s",
            MAX_STALE_BYTES >> 20
        )));
    }
    // The cluster was probably emptied on purpose, so the user decides whether it is filled again.
    if is_last_deleted {
        let why = format!("does not match the cluster, where the key of {unit} {lines} was deleted since");
        return Err(checkpoint.mismatch(&why));
    }
    if !stale.records.is_empty() {
        let keys = stale.records.len();
        warn(&format!("{keys} keys of the first {lines} {unit}s are absent, and are written again"));
    }
    let puts = stream::iter(stale.records.into_values()).map(|record| transfer::put(client, record, timeout));
    puts.buffer_unordered(limits.window).try_collect().await
}

/// The keys that the cluster lacks, with their last lines so far.
#[derive(Default)]
struct StaleKeys {
    records: BTreeMap<Bytes, Record>,
    bytes: usize,
}

impl StaleKeys {
    /// Overflow is final, because later records were not stored.
    const fn is_full(&self) -> bool {
        self.bytes > MAX_STALE_BYTES
    }

    fn update(&mut self, record: Record, is_in_cluster: bool) {
        if self.is_full() {
            return;
        }
        if let Some(earlier) = self.records.remove(&record.key) {
            self.bytes -= RECORD_OVERHEAD + earlier.key.len() + earlier.value.len();
        }
        if !is_in_cluster {
            self.bytes += RECORD_OVERHEAD + record.key.len() + record.value.len();
            self.records.insert(record.key.clone(), record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_of_a_key_takes_memory_and_an_overflow_is_final() {
        let value = Bytes::from(vec![0; MAX_STALE_BYTES / 2]);
        let record = |key: &'static str| Record::new(key.into(), value.clone());
        let mut stale = StaleKeys::default();
        for (key, is_in_cluster) in [("a", false), ("a", false), ("a", true), ("b", false)] {
            stale.update(record(key), is_in_cluster);
            assert!(!stale.is_full());
        }
        assert_eq!(stale.records.keys().collect::<Vec<_>>(), ["b"]);
        stale.update(record("c"), false);
        stale.update(record("c"), true);
        assert!(stale.is_full());
    }
}
