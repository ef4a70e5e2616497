//! Compaction, against a model of what a consumer rebuilds, and with crashes, transfers and repairs.

use super::*;
use crate::storage::records::tests::{batch, compressed, previews};
use crate::wire::batch::put_varint;

/// A record: its offset, its key, and its value unless it is a tombstone.
type Row = (i64, u8, Option<u8>);

const HOUR_MS: i64 = 3_600_000;

impl TestStore {
    /// A compacted topic whose active segment is always due.
    fn compacted(more: &[(&str, &str)]) -> Self {
        let mut data = Self::new();
        let usual = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1"),
            ("delete.retention.ms", "3600000"),
        ];
        let settings =
            usual.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        data.apply(&Change::Configure { id: ID.topic, settings: settings.collect() });
        data
    }

    /// Appends one batch with the timestamp 1,000, and returns its records.
    fn put(&mut self, compression: u8, records: &[(u8, Option<u8>)]) -> Vec<Row> {
        let mut plain = Vec::new();
        for (delta, (key, value)) in (0..).zip(records) {
            let mut body = vec![0, 0];
            put_varint(&mut body, delta);
            body.extend([2, *key]);
            body.extend(value.map_or_else(|| vec![1, 0], |value| vec![2, value, 0]));
            put_varint(&mut plain, i64::try_from(body.len()).expect("it fits"));
            plain.extend(body);
        }
        let count = i32::try_from(records.len()).expect("it fits");
        let sent = batch(compression.into(), &compressed(&plain)[usize::from(compression)], count);
        let end = self.append_batch(&sent);
        (end..).zip(records).map(|(offset, (key, value))| (offset, *key, *value)).collect()
    }

    fn append_batch(&mut self, sent: &Bytes) -> i64 {
        let end = self.state.partition(ID).expect("it exists").end;
        self.apply(&Change::Append(vec![PartitionBatch {
            partition: ID,
            batch: with_base_offset(sent, end, 1),
        }]));
        end
    }

    fn compact(&self, hours: i64, max_keys: usize) -> bool {
        self.store.compact(ID, now_ms() + 1 + hours * HOUR_MS, max_keys, &|| false).expect("it is compacted")
    }

    /// Reads as a consumer does. Every fetch must yield a record.
    fn rows(&self) -> Vec<Row> {
        let crate::core::state::Partition { start: mut next, end, .. } =
            *self.state.partition(ID).expect("it exists");
        let mut rows = Vec::new();
        while next < end {
            let fetched = self.store.read(ID, next, 1).expect("it is read");
            let (found, after) = previews(&fetched, &(next..end));
            let is_unreadable = !fetched.is_empty() && records::read(&fetched, |_| true).is_err();
            assert!(!found.is_empty() || is_unreadable, "a fetch of {next} yields no record");
            let first = |field: &Option<records::Excerpt>| field.as_ref().map(|field| field.start[0]);
            rows.extend(found.iter().map(|it| (it.offset, first(&it.key).expect("a key"), first(&it.value))));
            next = after;
        }
        rows
    }

    fn restart(&mut self) {
        let (state, store) = reopened(self.data_dir.path());
        (self.state, self.store) = (state, Arc::new(store));
    }

    fn file_count(&self) -> usize {
        fs::read_dir(self.store.root().join(directory(ID))).expect("a directory").count()
    }

    fn catch_up_with(&mut self, source: &Self) {
        source.checkpoint();
        let (data_dir, snapshot, mut next) = (self.data_dir.path(), source.state.applied, Some(Bytes::new()));
        while let Some(cursor) = next {
            let chunk = transfer::read_chunk(
                source.data_dir.path(),
                &source.store,
                Some(&SnapshotPosition { snapshot, cursor }),
            );
            next = transfer::write_chunk(data_dir, &chunk.expect("it is read").expect("a checkpoint"))
                .expect("it is stored");
        }
        transfer::complete(data_dir, snapshot).expect("all is there");
        transfer::adopt(data_dir).expect("it takes its place");
        self.restart();
    }

    /// Damages a segment, and repairs it as the server does.
    fn damage_and_repair(&self, segment: usize, source: &Self) {
        let mut segments = self.store.partition(ID).expect("it exists").segments();
        segments.retain(|segment| segment.bytes() > 0);
        let Some(segment) = segments.get(segment % segments.len().max(1)) else { return };
        fs::write(segment.path(), "damaged").expect("it is written");
        self.store.read(ID, segment.base, 1).expect_err("it is damaged");
        let mut suspect = self.store.take_suspects().pop().expect("the read was noted");
        let fetch = |offset| source.store.read(ID, offset, 200).expect("it is sound");
        while let Some((offset, _)) = suspect.next_damage(&self.store) {
            if suspect.needs_replacement(&self.store, &fetch(offset)) {
                let mut replacement = suspect.replacement(&self.store).expect("it begins");
                while let Some(offset) = replacement.next_offset() {
                    replacement.push(fetch(offset)).expect("it is written");
                }
                return replacement.install().expect("it is installed");
            }
            suspect.repair(&self.store, &fetch(offset)).expect("it is written");
        }
    }
}

/// The table that a consumer builds from these records.
fn table(rows: &[Row]) -> BTreeMap<u8, (i64, u8)> {
    let last: BTreeMap<u8, _> = rows.iter().map(|(offset, key, value)| (*key, (*offset, *value))).collect();
    last.into_iter().filter_map(|(key, (offset, value))| Some((key, (offset, value?)))).collect()
}

#[test]
fn brokers_that_compact_crash_catch_up_and_repair_by_themselves_keep_the_last_value_of_each_key() {
    for seed in 0..12 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let policy = [("cleanup.policy", if seed % 2 == 0 { "compact" } else { "compact,delete" })];
        let (mut one, mut other) = (TestStore::compacted(&policy), TestStore::compacted(&policy));
        let (mut produced, mut hours) = (Vec::new(), 0);
        for _ in 0..60 {
            if rng.bool() {
                std::mem::swap(&mut one, &mut other);
            }
            match rng.u8(0..10) {
                0..5 => {
                    let record = |_| (rng.u8(0..8), (rng.u8(0..3) > 0).then(|| rng.u8(..)));
                    let records: Vec<_> = (0..=produced.len() % 4).map(record).collect();
                    let compression = rng.u8(0..5);
                    produced.extend(one.put(compression, &records));
                    other.put(compression, &records);
                }
                5 | 6 => {
                    hours += rng.i64(0..3);
                    one.compact(hours, rng.usize(1..10));
                }
                7 => {
                    one.checkpoint();
                    one.compact(hours, 100);
                    one.restart();
                }
                8 => one.catch_up_with(&other),
                _ => one.damage_and_repair(rng.usize(..), &other),
            }
            let rows = one.rows();
            assert!(rows.iter().all(|row| produced.contains(row)), "seed {seed}: {rows:?}");
            assert_eq!(table(&rows), table(&produced), "seed {seed}");
        }
        produced.extend(one.put(0, &[(9, Some(0))]));
        // Tombstones expire in up to two rounds after the one that compacts them.
        (1..=3).for_each(|round| _ = one.compact(hours + 2 * round, 100));
        assert_eq!(one.rows().len(), table(&produced).len(), "seed {seed}");
    }
}

#[test]
fn a_tombstone_stays_for_its_retention_even_across_a_restart() {
    let mut data = TestStore::compacted(&[]);
    data.put(0, &[(1, Some(1)), (1, None), (2, Some(2))]);
    assert!(data.compact(0, 100));
    data.checkpoint();
    assert_eq!(data.file_count(), 1);
    data.restart();
    assert!(!data.compact(0, 100));
    assert_eq!(data.rows(), [(1, 1, None), (2, 2, Some(2))]);
    assert!(data.compact(2, 100) && !data.compact(4, 100));
    assert_eq!(data.rows(), [(2, 2, Some(2))]);
}

#[test]
fn a_tombstone_outlives_a_batch_that_cannot_be_opened() {
    let mut data = TestStore::compacted(&[]);
    data.put(0, &[(1, Some(1))]);
    data.append_batch(&batch(1, b"no gzip", 1));
    data.put(0, &[(1, None), (2, Some(2))]);
    assert!(data.compact(0, 100) && !data.compact(9, 100));
    assert_eq!(data.rows(), [(2, 1, None), (3, 2, Some(2))]);
    assert_eq!(data.first(0), Some(1));
}

#[test]
fn compaction_waits_for_the_minimum_lag_and_the_dirty_ratio() {
    let lags = [("min.compaction.lag.ms", "3600000"), ("max.compaction.lag.ms", "36000000")];
    let mut data = TestStore::compacted(&[lags[0], lags[1], ("segment.bytes", "1048576")]);
    assert_eq!(data.store.compacted_partitions(), [ID]);
    let append = |data: &mut TestStore, keys: Range<u8>| {
        keys.for_each(|key| _ = data.append_batch(&single(&[key], &vec![0; 600_000], -1)));
    };
    append(&mut data, 0..4);
    assert!(!data.compact(0, 100) && data.compact(2, 100));
    append(&mut data, 0..1);
    assert!(!data.compact(2, 100), "a quarter is dirty");
    assert!(data.compact(11, 100));
    assert_eq!(data.rows().iter().map(|row| row.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn a_transfer_restarts_when_compaction_replaces_the_files_of_its_checkpoint() {
    let mut data = TestStore::compacted(&[]);
    data.put(0, &[(1, Some(1)), (1, None), (2, Some(2))]);
    let mut resume: Option<SnapshotPosition> = None;
    for hours in [0, 2, 4] {
        data.checkpoint();
        let chunk = transfer::read_chunk(data.data_dir.path(), &data.store, resume.as_ref())
            .expect("it is read")
            .expect("a checkpoint");
        assert_eq!(chunk.position.cursor, Bytes::new(), "after {hours} hours");
        resume = chunk.next.map(|cursor| SnapshotPosition { cursor, ..chunk.position });
        data.compact(hours, 100);
    }
}

#[test]
fn an_interrupted_compaction_leaves_no_files() {
    let mut data = TestStore::compacted(&[]);
    let rows = data.put(0, &[(1, Some(1)), (1, Some(2))]);
    let is_cancelled = || data.file_count() > 1;
    data.store.compact(ID, now_ms() + 1, 100, &is_cancelled).expect_err("it is interrupted");
    assert_eq!((data.file_count(), data.rows()), (1, rows));
}

#[test]
fn a_repair_during_a_compaction_resurrects_no_key() {
    let (mut data, mut source) = (TestStore::compacted(&[]), TestStore::compacted(&[]));
    for broker in [&mut data, &mut source] {
        broker.put(0, &[(1, Some(1)), (1, None), (2, Some(2))]);
    }
    assert!(data.compact(0, 100));
    data.put(0, &[(3, Some(3))]);
    let repair = std::sync::Once::new();
    let is_cancelled = || {
        repair.call_once(|| data.damage_and_repair(0, &source));
        false
    };
    data.store.compact(ID, now_ms() + 2 * HOUR_MS, 100, &is_cancelled).expect("it ends");
    (2..5).for_each(|round| _ = data.compact(2 * round, 100));
    assert_eq!(data.rows(), [(2, 2, Some(2)), (3, 3, Some(3))]);
}

#[test]
fn a_copy_is_refused_if_its_source_removes_a_tombstone_meanwhile() {
    let settings = [("delete.retention.ms", "100")];
    let (mut data, mut source) = (TestStore::compacted(&settings), TestStore::compacted(&settings));
    for record in [(1, Some(1)), (1, None), (2, Some(2))] {
        data.put(0, &[record]);
        source.put(0, &[record]);
    }
    assert!(data.compact(0, 100));
    data.store.partition(ID).expect("it exists").segments()[0].suspect();
    data.store.suspect(ID);
    let suspect = data.store.take_suspects().pop().expect("it was noted");
    let copy = |meanwhile: &dyn Fn()| {
        let mut replacement = suspect.replacement(&data.store).expect("it begins");
        while let Some(offset) = replacement.next_offset() {
            replacement.push(source.store.read(ID, offset, 1).expect("it is sound")).expect("it is written");
            meanwhile();
        }
        replacement.install()
    };
    copy(&|| (0..2).for_each(|hours| _ = source.compact(hours, 100))).expect_err("it has the deleted record");
    copy(&|| {}).expect("it is installed");
    assert_eq!(data.rows(), [(2, 2, Some(2))]);
}

#[test]
fn a_tombstone_outlives_a_batch_that_is_too_long_when_it_is_recompressed() {
    // Random bytes grow in the framing that the broker puts around snappy.
    let mut value = vec![0; settings::MAX_BATCH_BYTES - 2_000];
    fastrand::Rng::with_seed(1).fill(&mut value);
    let record = |key: u8, value: &[u8]| single(&[key], value, 0).slice(crate::wire::batch::HEADER_BYTES..);
    let plain = [record(1, &[1]), record(2, &value)].concat();
    let mut data = TestStore::compacted(&[]);
    data.append_batch(&batch(2, &snap::raw::Encoder::new().compress_vec(&plain).expect("it is packed"), 2));
    for hours in [0, 2] {
        data.put(0, if hours == 0 { &[(1, None), (3, Some(3))] } else { &[(3, None), (4, Some(4))] });
        let compacted = data.store.compact(ID, now_ms() + 1 + hours * HOUR_MS, 100, &|| false);
        assert!(compacted.expect_err("it is kept whole").to_string().contains("offset 0 is too long"));
    }
    assert_eq!(table(&data.rows()).into_keys().collect::<Vec<_>>(), [2, 4]);
}

#[test]
fn small_files_are_merged_within_a_tenth_of_the_retention() {
    for (retention_ms, files) in [("-1", 1), ("10000", 2), ("10", 6)] {
        let mut data =
            TestStore::compacted(&[("cleanup.policy", "compact,delete"), ("retention.ms", retention_ms)]);
        for key in 0..6 {
            data.append_batch(&single(&[key], b"v", 1_000 + 300 * i64::from(key)));
            assert!(data.compact(0, 100));
        }
        data.checkpoint();
        assert_eq!((data.file_count(), data.rows().len()), (files, 6), "{retention_ms}");
    }
}

#[test]
fn a_tiny_segment_size_causes_compaction_and_no_tiny_files() {
    let mut data =
        TestStore::compacted(&[("segment.bytes", "200"), ("max.compaction.lag.ms", "9223372036854775807")]);
    data.put(0, &[(1, Some(0))]);
    assert!(!data.compact(0, 100));
    (1..=20).for_each(|value| _ = data.put(0, &[(1, Some(value))]));
    assert_eq!(data.file_count(), 1);
    assert!(data.compact(0, 100));
    assert_eq!(data.rows(), [(20, 1, Some(20))]);
}

#[test]
fn a_rewrite_uses_the_reserve_only_if_producers_are_refused_already() {
    assert_eq!([5_000, 300, 257].map(|free| rewrite::min_free(free << 20) >> 20), [384, 384, 128]);
}
