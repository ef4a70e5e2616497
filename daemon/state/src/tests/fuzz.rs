//! Arbitrary bytes into what is stored and into the chunks of snapshots.

use bytes::Bytes;
use kvd_storage_engine::Address;
use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of};
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{KeyMeta, Outcome};
use quorumkv_protocol::{EntryId, Epoch, LeaseId, LogIndex, NodeId, Version, WriteId};
use quorumkv_replica::requests::Row;

use super::access::user_row;
use super::encoded::{change_value, record_value, stored_row};
use super::{configuration_at, request_at};
use crate::KeyVersion;
use crate::format::{self, ChangeId, ChangeRow, DataRow, MetaRow, StoredValue};
use crate::ledger::Ledger;
use crate::snapshot::{self, Table};
use crate::state_dir::{InvalidCurrent, current_text, parse_current};
use crate::tests::written_by;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn id() -> EntryId {
    EntryId::new(Epoch::new(1, NodeId::new(2)), LogIndex::new(9))
}

/// Key and value of a row of each kind.
fn meta_rows() -> Vec<(Vec<u8>, Vec<u8>)> {
    let outcomes = [Outcome::Applied, Outcome::NotFound, Outcome::Mismatch { actual: Version::new(8) }];
    let mut rows = vec![
        (format::CONFIGURATION.to_vec(), format::configuration_value(&configuration_at(7)).to_vec()),
        (format::HORIZON.to_vec(), 9_u64.to_be_bytes().to_vec()),
    ];
    rows.push(stored(&MetaRow::Version(Version::new(5))));
    for (outcome, version) in outcomes.into_iter().zip([7, 7, 5].map(Version::new)) {
        let request = request_at(5);
        let row = Row { request, floor: 6, index: LogIndex::new(7), version, outcome };
        rows.push((format::request_key(request).to_vec(), format::row_value(&row).to_vec()));
    }
    for history in [None, Some(Retention::default())] {
        rows.push(stored(&MetaRow::Settings(ClusterSettings {
            protocol: 4,
            history,
            compacted: Version::new(3),
        })));
    }
    for phase in [LeasePhase::Fresh, LeasePhase::Checkpointed { remaining_ms: 5 }, LeasePhase::Ending] {
        rows.push(stored(&MetaRow::Lease(Lease { id: LeaseId::new(7), ttl_ms: 1000, phase })));
    }
    rows.push(stored(&MetaRow::Access(user_row("ann", 7).into())));
    rows
}

fn metas() -> [KeyMeta; 4] {
    let (plain, lease) = (KeyMeta::default(), Some(LeaseId::new(7)));
    let updated = KeyMeta { created: Version::new(2), updates: 3, lease: None };
    [plain, updated, KeyMeta { lease, ..plain }, KeyMeta { lease, ..updated }]
}

/// The key and the value that a row is stored as.
fn stored(row: &MetaRow) -> (Vec<u8>, Vec<u8>) {
    match row {
        MetaRow::Access(row) => {
            (format::access_key(&row.record.key()).to_vec(), format::access_value(row).to_vec())
        }
        MetaRow::Configuration(configuration) => {
            (format::CONFIGURATION.to_vec(), format::configuration_value(configuration).to_vec())
        }
        MetaRow::Deletions(deletions) => (format::DELETIONS.to_vec(), deletions.encode().to_vec()),
        MetaRow::Horizon(horizon) => (format::HORIZON.to_vec(), horizon.get().to_be_bytes().to_vec()),
        MetaRow::Version(version) => (format::COUNTER.to_vec(), version.get().to_be_bytes().to_vec()),
        MetaRow::Lease(lease) => (format::lease_key(lease.id).to_vec(), format::lease_value(*lease).to_vec()),
        MetaRow::Settings(settings) => {
            (format::SETTINGS.to_vec(), format::settings_value(*settings).to_vec())
        }
        MetaRow::Result(row) => (format::request_key(row.request).to_vec(), format::row_value(row).to_vec()),
    }
}

/// The first byte is the key's length.
#[test]
fn meta_row() {
    let sample = |(key, value): (Vec<u8>, Vec<u8>)| {
        [&[u8::try_from(key.len()).expect("short")][..], &key, &value].concat()
    };
    fuzz!(meta_rows().into_iter().map(sample).collect(), |case: &mut Case| {
        let (length, rest) = case.bytes.split_first().unwrap_or((&0, &[]));
        let (key, value) = rest.split_at(usize::from(*length).min(rest.len()));
        if let Ok(row) = MetaRow::decode(key, value) {
            assert_eq!(stored(&row), (key.to_vec(), value.to_vec()), "accepted a form that is not stored");
        }
    });
}

#[test]
fn record() {
    let rows =
        |meta| [record_value(written_by(id()), meta, b""), record_value(written_by(id()), meta, b"value")];
    fuzz!(metas().into_iter().flat_map(rows).collect(), |case: &mut Case| {
        let Ok(record) = format::decode_record(Bytes::copy_from_slice(&case.bytes)) else { return };
        assert_eq!(record_value(record.id, record.meta, &record.value), case.bytes);
        let row = DataRow::from(record);
        assert_eq!(row.record_length(), case.bytes.len());
        assert_eq!(DataRow::decode(&stored_row(&row)), Ok(row), "every record can be stored");
    });
}

/// Nodes never compare these bytes, so a number may have a longer encoding too.
#[test]
fn data_row() {
    let logged = |ordinal, length| StoredValue::Logged { address: Address { ordinal, length }, checksum: 5 };
    let rows = |meta| {
        let values = [StoredValue::Inline("value".into()), logged(1, 300), logged(u64::MAX, u32::MAX)];
        values.map(|value| stored_row(&DataRow { id: written_by(id()), meta, value }))
    };
    fuzz!(metas().into_iter().flat_map(rows).collect(), |case: &mut Case| {
        let (row, taken) = peak_of(|| DataRow::decode(&case.bytes));
        assert!(taken <= case.bytes.len(), "{} bytes took {taken}", case.bytes.len());
        let Ok(row) = row else { return };
        let again = stored_row(&row);
        assert!(again.len() <= case.bytes.len());
        assert_eq!(DataRow::decode(&again), Ok(row));
    });
}

/// A row in the temporary file of an export: that of the data unless it is a delete, the key, and its length.
#[test]
fn key_version() {
    let put = stored_row(&DataRow {
        id: written_by(id()),
        meta: metas()[3],
        value: StoredValue::Inline("value".into()),
    });
    fuzz!(vec![[&put[..], b"key\0\x03"].concat(), b"key\0\x03".to_vec()], |case: &mut Case| {
        let Some(version) = KeyVersion::decode(&case.bytes) else { return };
        let mut again = Vec::new();
        version.encode(&mut again);
        assert!(again.len() <= case.bytes.len());
        assert_eq!(KeyVersion::decode(&again), Some(version));
    });
}

#[test]
fn note() {
    let mut ledger = Ledger::default();
    let samples = (1..4).map(|version| {
        ledger.add(Version::new(version), 2000);
        format::note(id(), &ledger).to_vec()
    });
    let samples = samples.collect();
    fuzz!(samples, |case: &mut Case| {
        let Ok((applied, ledger)) = format::split_note(&case.bytes) else { return };
        let Ok(mut ledger) = Ledger::decode(ledger) else { return };
        assert_eq!(format::note(applied, &ledger), case.bytes);
        let total = ledger.bytes_from(Version::ZERO);
        assert_eq!(
            ledger.compact(applied.index.as_version()) + ledger.bytes_from(applied.index.as_version()),
            total
        );
    });
}

#[test]
fn history_row() {
    let mut ledger = Ledger::default();
    (1..4).for_each(|version| ledger.add(Version::new(version), 2000));
    let samples = [
        format::past_key(b"a\0\xff\0", Version::new(9)),
        ChangeId { version: Version::new(9), position: 1 }.encode(),
        change_value(&ChangeRow::new("key", 30)).into(),
        ledger.encode().into(),
    ];
    fuzz!(samples.iter().map(|sample| sample.to_vec()).collect(), |case: &mut Case| {
        let bytes = &case.bytes[..];
        let ledger = Ledger::decode(bytes).ok();
        let again = [
            format::decode_past_key(bytes).ok().map(|(key, replaced)| format::past_key(&key, replaced)),
            ChangeId::decode(bytes).ok().map(ChangeId::encode),
            ChangeRow::decode(bytes).ok().map(|row| change_value(&row).into()),
            ledger.as_ref().map(|ledger| ledger.encode().into()),
        ];
        assert!(again.iter().flatten().all(|again| **again == *bytes), "accepted a form that is not stored");
        assert!(ledger.is_none_or(
            |ledger| ledger.start_within(id().index.as_version(), 100) >= id().index.as_version()
        ));
    });
}

#[test]
fn entry_id() {
    fuzz!(vec![format::id_bytes(id().epoch, id().index.get()).to_vec()], |case: &mut Case| {
        if let Ok(id) = format::decode_id(&case.bytes) {
            assert_eq!(format::id_bytes(id.epoch, id.index.get())[..], case.bytes);
        }
    });
}

#[test]
fn current_file() {
    let samples = [0, 1, u64::MAX].map(|number| current_text(number).into_bytes());
    fuzz!(samples.to_vec(), |case: &mut Case| {
        let Ok(text) = std::str::from_utf8(&case.bytes) else { return };
        match parse_current(text) {
            Ok((format::VERSION, number)) => assert_eq!(current_text(number), text),
            Ok((format, _)) => assert!((format::OLDEST_VERSION..format::VERSION).contains(&format)),
            Err(InvalidCurrent::Format(format)) => assert_ne!(format, format::VERSION),
            Err(InvalidCurrent::Damaged(_)) => {}
        }
    });
}

/// A row of a chunk: its keyspace, the lengths, the key and the value.
fn chunk_row(keyspace: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
    let key_length = u16::try_from(key.len()).expect("a key is short");
    let value_length = u32::try_from(value.len()).expect("a value is short");
    [&[keyspace][..], &key_length.to_be_bytes(), &value_length.to_be_bytes(), key, value].concat()
}

#[test]
fn snapshot_chunk() {
    let data = |key: &str, value: &str| {
        chunk_row(0, key.as_bytes(), &record_value(written_by(id()), metas()[3], value.as_bytes()))
    };
    let meta: Vec<_> = meta_rows().iter().map(|(key, value)| chunk_row(1, key, value)).collect();
    let old = record_value(WriteId::new(id().epoch, Version::new(5)), metas()[1], b"old");
    let past = chunk_row(2, &format::past_key(b"k\0", id().index.as_version()), &old);
    let change = change_value(&ChangeRow::new("k\0", old.len()));
    let samples = vec![
        [past, chunk_row(3, &ChangeId::first_of(id().index.as_version()).encode(), &change)].concat(),
        [data("a", "1"), data("key", "a longer value"), data("z", "")].concat(),
        meta.concat(),
        [data("a", "1"), meta[2].clone()].concat(),
        meta[0].clone(),
        Vec::new(),
    ];
    fuzz!(samples, |case: &mut Case| {
        let chunk = Bytes::copy_from_slice(&case.bytes);
        let (rows, taken) = peak_of(|| snapshot::decode(chunk, id()));
        assert!(taken <= 64 * case.bytes.len() + (32 << 10), "{} bytes took {taken}", case.bytes.len());
        let Ok(rows) = rows else { return };
        let mut again = Vec::new();
        for row in &rows {
            let keyspace = match &row.table {
                Table::Data(_) => 0,
                Table::Meta(meta) => {
                    assert_eq!(stored(meta), (row.key.to_vec(), row.value.to_vec()));
                    1
                }
                Table::Past { .. } => 2,
                Table::Change(..) => 3,
            };
            again.extend(chunk_row(keyspace, &row.key, &row.value));
        }
        assert_eq!(again, case.bytes, "what was taken in is not what came");
    });
}
