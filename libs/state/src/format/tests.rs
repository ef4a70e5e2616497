use bytes::Bytes;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::lease::LeasePhase;
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::mutation::KeyMeta;

use super::*;
use crate::Record;

#[test]
fn the_format_is_stable() {
    let id = EntryId::new(Epoch::new(1, NodeId::new(2)), Version::new(3));
    let bytes = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03value";
    assert_eq!(record_value(id, KeyMeta::default(), b"value"), bytes);
    let record = decode_record(Bytes::from_static(bytes)).expect("a record");
    assert_eq!(record, Record::new(id, Bytes::from_static(b"value")));
    assert_eq!(decode_id(&id_value(id)), Ok(id));

    let request = RequestId { client: ClientId::new(4), sequence: 5 };
    let row = |outcome| Row { request, floor: 6, version: Version::new(7), outcome };
    let mismatch = row(Outcome::Mismatch { actual: Version::new(8) });
    assert_eq!(request_key(request), b"r\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05");
    assert_eq!(row_value(&mismatch), b"\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x07\x02\0\0\0\0\0\0\0\x08");
    for row in [row(Outcome::Applied), row(Outcome::NotFound), mismatch] {
        let decoded = MetaRow::decode(&request_key(request), &row_value(&row));
        assert_eq!(decoded, Ok(MetaRow::Result(row)));
    }
    let member = Member { node: NodeId::new(1), address: "n:1".to_owned() };
    let configuration = Configuration { id, ..Configuration::first(vec![member]) };
    let bytes = b"\x01\x02\x03\x01\x01\x03n:1\0\0";
    assert_eq!(configuration_value(&configuration), bytes);
    let row = MetaRow::decode(CONFIGURATION, bytes);
    assert_eq!(row, Ok(MetaRow::Configuration(configuration)));
    let horizon = Version::new(9);
    assert_eq!(MetaRow::decode(HORIZON, &horizon_value(horizon)), Ok(MetaRow::Horizon(horizon)));
}

#[test]
fn other_bytes_are_refused() {
    let id = EntryId::new(Epoch::new(1, NodeId::new(2)), Version::new(3));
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
    for bad_key in [&key[1..], &key[..key.len() - 1], b"", APPLIED, b"x"] {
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
    let (id, lease) = (EntryId::new(Epoch::new(1, NodeId::new(2)), Version::new(3)), LeaseId::new(7));
    let meta = KeyMeta { created: Version::new(2), updates: 5, lease: Some(lease) };
    assert_eq!(
        *record_value(id, meta, b"v"),
        [&numbers(&[0x60 << 56 | 1, 2, 3, 2, 5, 7])[..], b"v"].concat()
    );
    let pointer = ValuePointer { file: 8, offset: 9, length: 1, value_length: 2, checksum: 3 };
    let in_file = [&numbers(&[0x80 << 56 | 1, 2, 3, 8, 9, 1 << 32 | 2])[..], b"\0\0\0\x03"].concat();
    assert_eq!(*pointer_value(id, KeyMeta::default(), &pointer), in_file);
    assert_eq!(*pointer.place(None).encode(), numbers(&[8, 9]));
    assert_eq!(*pointer.place(Some(id.version)).encode(), numbers(&[8, 9, 3]));

    assert_eq!(past_key(b"a\0b", id.version), b"a\0\xffb\0\0\0\0\0\0\0\0\0\x03");
    assert_eq!(ChangeId { version: id.version, position: 1 }.encode(), b"\0\0\0\0\0\0\0\x03\0\0\0\x01");
    assert_eq!(ChangeRow::new("key", 25).encode(), b"\0\0\0\x19key");
    assert_eq!(attached_key(lease, b"key"), b"\0\0\0\0\0\0\0\x07key");

    assert_eq!(lease_key(lease), b"l\0\0\0\0\0\0\0\x07");
    let phase = LeasePhase::Checkpointed { remaining_ms: 4 };
    assert_eq!(
        lease_value(Lease { id: lease, ttl_ms: 9, phase }),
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
