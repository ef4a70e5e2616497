use bytes::Bytes;
use kvd_storage_engine::Address;
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::lease::LeasePhase;
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::{LeaseId, WriteId};

use super::*;
use crate::Record;
use crate::ledger::Ledger;
use crate::tests::encoded::{change_value, record_value, stored_row};

#[test]
fn the_format_is_stable() {
    let id = WriteId::new(Epoch::new(1, NodeId::new(2)), Version::new(3));
    let bytes = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03value";
    assert_eq!(record_value(id, KeyMeta::default(), b"value"), bytes);
    let record = decode_record(Bytes::from_static(bytes)).expect("a record");
    assert_eq!(record, Record::new(id, Bytes::from_static(b"value")));
    let id = EntryId::new(id.epoch, LogIndex::new(3));
    assert_eq!(decode_id(&id_bytes(id.epoch, 3)), Ok(id));

    let request = RequestId { client: ClientId::new(4), sequence: 5 };
    let row = |outcome| Row { request, floor: 6, index: LogIndex::new(7), version: Version::new(7), outcome };
    let mismatch = row(Outcome::Mismatch { actual: Version::new(8) });
    assert_eq!(request_key(request).to_vec(), b"r\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05");
    assert_eq!(row_value(&mismatch).to_vec(), b"\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\x02\0\0\0\0\0\0\0\x08");
    let counted = Row { version: Version::new(2), ..row(Outcome::Applied) };
    assert_eq!(row_value(&counted)[16..26], *b"\xff\0\0\0\0\0\0\0\x02\0");
    for row in [row(Outcome::Applied), row(Outcome::NotFound), mismatch, counted] {
        let decoded = MetaRow::decode(&request_key(request), &row_value(&row));
        assert_eq!(decoded, Ok(MetaRow::Result(row)));
    }
    let member = Member { node: NodeId::new(1), address: "n:1".to_owned() };
    let configuration = Configuration { id, ..Configuration::first(vec![member]) };
    let bytes = b"\x01\x02\x03\x01\x01\x03n:1\0\0";
    assert_eq!(configuration_value(&configuration).to_vec(), bytes);
    let row = MetaRow::decode(CONFIGURATION, bytes);
    assert_eq!(row, Ok(MetaRow::Configuration(configuration)));
    let horizon = Version::new(9);
    assert_eq!(MetaRow::decode(HORIZON, b"\0\0\0\0\0\0\0\x09"), Ok(MetaRow::Horizon(horizon)));
    assert_eq!(MetaRow::decode(b"v", b"\0\0\0\0\0\0\0\x09"), Ok(MetaRow::Version(horizon)));
}

#[test]
fn other_bytes_are_refused() {
    let id = WriteId::new(Epoch::new(1, NodeId::new(2)), Version::new(3));
    assert!(decode_id(&record_value(id, KeyMeta::default(), b"x")).is_err());
    assert!(decode_record(Bytes::from_static(&[0; ID_LENGTH - 1])).is_err());
    let key = request_key(RequestId { client: ClientId::new(4), sequence: 5 });
    let good = [0; ROW_LENGTH];
    assert!(MetaRow::decode(&key, &good).is_ok());
    let mut unknown_outcome = good;
    unknown_outcome[2 * NUMBER] = 3;
    let mut actual_without_mismatch = good;
    actual_without_mismatch[ROW_LENGTH - 1] = 1;
    for bad in [&good[1..], &unknown_outcome, &actual_without_mismatch, &[]] {
        assert!(MetaRow::decode(&key, bad).is_err(), "{bad:?}");
    }
    for bad_key in [&key[1..], &key[..key.len() - 1], b"", b"a", b"x"] {
        assert!(MetaRow::decode(bad_key, &good).is_err(), "{bad_key:?}");
    }
    assert!(MetaRow::decode(HORIZON, b"short").is_err());
    let nobody_votes = configuration_value(&Configuration::UNKNOWN);
    for bad in [&nobody_votes[..], b"\x01\x02\x03\x01\x01\x03n:1\0\0\0", b""] {
        assert!(MetaRow::decode(CONFIGURATION, bad).is_err(), "{bad:?}");
    }
}

#[test]
fn the_rows_of_format_4_are_stable() {
    let numbers = |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|number| number.to_be_bytes()));
    let (id, lease) = (WriteId::new(Epoch::new(1, NodeId::new(2)), Version::new(3)), LeaseId::new(7));
    let meta = KeyMeta { created: Version::new(2), updates: 5, lease: Some(lease) };
    assert_eq!(
        *record_value(id, meta, b"v"),
        [&numbers(&[0x60 << 56 | 1, 2, 3, 2, 5, 7])[..], b"v"].concat()
    );

    assert_eq!(past_key(b"a\0b", id.version).to_vec(), b"a\0\xffb\0\0\0\0\0\0\0\0\0\x03");
    assert_eq!(
        ChangeId { version: id.version, position: 1 }.encode().to_vec(),
        b"\0\0\0\0\0\0\0\x03\0\0\0\x01"
    );
    assert_eq!(change_value(&ChangeRow::new("key", 25)), b"\0\0\0\x19key");
    assert_eq!(attached_key(lease, b"key").to_vec(), b"\0\0\0\0\0\0\0\x07key");

    assert_eq!(lease_key(lease).to_vec(), b"l\0\0\0\0\0\0\0\x07");
    let phase = LeasePhase::Checkpointed { remaining_ms: 4 };
    assert_eq!(
        lease_value(Lease { id: lease, ttl_ms: 9, phase }).to_vec(),
        b"\0\0\0\0\0\0\0\x09\x01\0\0\0\0\0\0\0\x04"
    );
    let history = Some(Retention { keep_ms: 5, max_bytes: 6 });
    let settings = settings_value(ClusterSettings { protocol: 4, history, compacted: id.version });
    assert_eq!(*settings, [b"\0\x04", &numbers(&[3, 5, 6])[..]].concat());
}

#[test]
fn the_longest_tracked_key_fits_in_past() {
    let key = vec![0; MAX_TRACKED_LENGTH];
    let stored = past_key(&key, Version::new(1));
    assert!(stored.len() <= crate::MAX_KEY_LENGTH);
    assert_eq!(decode_past_key(&stored), Ok((key.into(), Version::new(1))));
}

#[test]
fn the_rows_of_format_6_are_stable() {
    let id = WriteId::new(Epoch::new(1, NodeId::new(2)), Version::new(300));
    let (plain, lease) = (KeyMeta::default(), Some(LeaseId::new(7)));
    let updated = KeyMeta { created: Version::new(296), updates: 5, lease: None };
    let inline = || StoredValue::Inline(Bytes::from("v"));
    let logged =
        || StoredValue::Logged { address: Address { ordinal: 8, length: 128 }, checksum: 0x0a0b_0c0d };
    for (meta, value, record_length, bytes) in [
        (plain, inline(), 25, &b"\0\x01\x02\xac\x02v"[..]),
        (updated, inline(), 41, b"\x02\x01\x02\xac\x02\x04\x05v"),
        (KeyMeta { lease, ..plain }, inline(), 33, b"\x04\x01\x02\xac\x02\x07v"),
        (plain, logged(), 152, b"\x01\x01\x02\xac\x02\x08\x80\x01\x0a\x0b\x0c\x0d"),
        (
            KeyMeta { lease, ..updated },
            logged(),
            176,
            b"\x07\x01\x02\xac\x02\x04\x05\x07\x08\x80\x01\x0a\x0b\x0c\x0d",
        ),
    ] {
        let row = DataRow { id, meta, value };
        assert_eq!((&*stored_row(&row), row.record_length()), (bytes, record_length));
        assert_eq!(DataRow::decode(bytes), Ok(row));
        assert!((0..bytes.len() - 1).all(|cut| DataRow::decode(&bytes[..cut]).is_err()));
    }
    assert_eq!([DATA, META, PAST, CHANGES, ATTACHED].map(|keyspace| keyspace.0), [0, 1, 2, 3, 4]);
}

#[test]
fn malformed_rows_are_refused() {
    for (what, bytes) in [
        ("an unknown flag", &b"\x08\x01\x02\x03v"[..]),
        ("a byte after the checksum", b"\x01\x01\x02\x03\x08\x09crc!x"),
        ("a length of 33 bits", b"\x01\x01\x02\x03\x08\x80\x80\x80\x80\x10crc!"),
        ("a number of 11 bytes", b"\0\x01\x02\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01"),
    ] {
        assert!(DataRow::decode(bytes).is_err(), "{what}");
    }
    assert!(decode_record(vec![0x80; 52].into()).is_err(), "a pointer of an earlier format");
}

#[test]
fn the_note_is_stable() {
    let (id, mut ledger) = (EntryId::new(Epoch::new(1, NodeId::new(2)), LogIndex::new(9)), Ledger::default());
    for version in [4, 5, 7] {
        ledger.add(Version::new(version), 400);
    }
    let bytes = [1, 2, 9, 4, 5, 800, 7, 7, 400].map(u64::to_be_bytes).concat();
    assert_eq!(note(id, &ledger), bytes);
    assert_eq!(split_note(&bytes), Ok((id, &bytes[ID_LENGTH..])));
    assert_eq!(Ledger::decode(&bytes[ID_LENGTH..]), Ok(ledger));
    assert!(split_note(&bytes[..ID_LENGTH - 1]).is_err());
}
