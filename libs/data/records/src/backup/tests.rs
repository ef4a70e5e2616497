use std::io::Write;

use expect_test::expect;
use flate2::Compression;
use flate2::write::GzEncoder;
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{LeaseId, Version};

use super::*;

const LEASE: LeaseId = LeaseId::new(0xa7);

/// A backup by an earlier release, which has only keys and values.
pub(super) const KEYS_ONLY: &str = r#"{"quorumkv_backup":1,"cluster":"e98c446d378215a0","version":"3","taken":"2026-12-26T14:07:10Z"}
{"key":"greeting","value":"hello"}
{"key":"user/1","value":"Anna"}
{"quorumkv_backup":1,"cluster":"e98c446d378215a0","version":"3","taken":"2026-12-26T14:07:10Z","records":"2","checksum":"8592ddccf3d8260b1b17844457287c2e"}
"#;

fn lease(id: LeaseId, ttl_ms: u64) -> Item {
    Item::Lease(Lease { id, ttl_ms, phase: LeasePhase::Fresh })
}

fn key(key: &[u8], [created, version, count]: [u64; 3], lease: Option<LeaseId>) -> Item {
    let (created, version) = (Version::new(created), Version::new(version));
    Item::Key(KeyValue { key: key.to_vec().into(), value: "\u{fc}\n".into(), version, created, count, lease })
}

pub(super) fn items() -> Vec<Item> {
    vec![
        lease(LeaseId::new(1), 1_000),
        lease(LEASE, 10_000),
        key(b"a", [5, 5, 1], None),
        key(b"b", [7, 41, 3], None),
        key(b"\xff", [42, 42, 1], Some(LEASE)),
    ]
}

/// The text of a backup with these items.
pub(super) fn encode(header: Header, items: &[Item]) -> String {
    let (mut encoder, mut text) = (Encoder::new(header), String::new());
    for item in items {
        match item {
            Item::Access(record) => encoder.access(record, &mut text),
            Item::Lease(lease) => encoder.lease(lease, &mut text),
            Item::Key(item) => encoder.key(item, &mut text),
            Item::End(_) => unreachable!("the encoder makes the trailer"),
        }
    }
    encoder.finish(&mut text);
    text
}

/// The leases and keys of a backup, and its trailer.
pub(super) fn decode(file: &[u8]) -> Result<(Vec<Item>, Summary), BackupError> {
    let (mut reader, mut items) = (Reader::open(file)?, Vec::new());
    loop {
        match reader.next_item()? {
            Item::End(summary) => return Ok((items, summary)),
            item => items.push(item),
        }
    }
}

pub(super) fn header() -> Header {
    let settings = Settings { history: Some(Retention { keep_ms: 60_000, max_bytes: 1 << 20 }) };
    Header::new("c".to_owned(), Version::new(42), "today".to_owned(), settings)
}

pub(super) fn sample() -> String {
    encode(header(), &items())
}

#[test]
fn the_format_is_stable() {
    expect![[r#"
        {"quorumkv_backup":2,"cluster":"c","version":"42","taken":"today","settings":{"history":{"keep_ms":"60000","max_bytes":"1048576"}}}
        {"lease":"0000000000000001","ttl_ms":"1000"}
        {"lease":"00000000000000a7","ttl_ms":"10000"}
        {"key":"a","value":"ü\n","version":{"modified":"5"}}
        {"key":"b","value":"ü\n","version":{"modified":"41","created":"7","count":"3"}}
        {"key_base64":"/w==","value":"ü\n","version":{"modified":"42","lease":"00000000000000a7"}}
        {"quorumkv_backup":2,"cluster":"c","version":"42","taken":"today","settings":{"history":{"keep_ms":"60000","max_bytes":"1048576"}},"records":"3","checksum":"8fd398764e58a1a4ad5e9728a8b663ed","leases":"2","metadata_checksum":"b8b495f83c5658fef54b8feeade8988a"}
    "#]].assert_eq(&sample());
    let (decoded, summary) = decode(sample().as_bytes()).unwrap();
    assert_eq!((decoded, summary.header.settings), (items(), header().settings));
}

#[test]
fn only_a_backup_with_leases_has_a_format_that_earlier_releases_refuse() {
    for (items, format) in [(&items()[..0], 1), (&items()[2..4], 1), (&items()[..1], 2)] {
        let (decoded, summary) = decode(encode(header(), items).as_bytes()).unwrap();
        assert_eq!((&decoded[..], summary.header.format), (items, format));
    }
    let later = decode(b"{\"quorumkv_backup\":4}\n").unwrap_err();
    assert_eq!(later.to_string(), "cannot be used: it has format 4: a later release reads it");
}

#[test]
fn keys_without_versions_get_that_of_the_backup_and_keep_their_checksum() {
    let (items, old) = decode(KEYS_ONLY.as_bytes()).unwrap();
    assert_eq!((old.records, old.header.settings, &old.metadata), (2, None, &None));
    let at = old.header.version;
    assert!(
        items.iter().all(|item| matches!(item, Item::Key(key) if (key.created, key.version) == (at, at)))
    );
    assert_eq!(decode(encode(header(), &items).as_bytes()).unwrap().1.checksum, old.checksum);
}

#[test]
fn a_backup_is_read_however_it_was_saved() {
    let text = sample();
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(text.as_bytes()).unwrap();
    let saved: [Vec<u8>; 6] = [
        gzip.finish().unwrap(),
        text.trim_end().into(),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', "\n\n").into(),
        format!("\u{feff}{text}").into(),
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    for file in saved {
        assert_eq!(decode(&file).unwrap().0, items());
    }
}

#[test]
fn every_missing_or_repeated_line_is_detected() {
    let text = sample();
    let lines: Vec<&str> = text.lines().collect();
    for line in 0..lines.len() {
        let without = [&lines[..line], &lines[line + 1..]].concat().join("\n");
        assert!(decode(without.as_bytes()).is_err(), "without line {line}");
        let twice = [&lines[..=line], &lines[line..]].concat().join("\n");
        assert!(decode(twice.as_bytes()).is_err(), "line {line} twice");
    }
}

#[test]
fn every_changed_byte_and_every_truncation_is_detected() {
    let file = sample().into_bytes();
    for at in 0..file.len() - 1 {
        assert!(decode(&file[..at]).is_err(), "cut at {at}");
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert!(decode(&changed).is_err(), "{}", String::from_utf8_lossy(&changed));
    }
}

#[test]
fn what_no_cluster_can_hold_is_refused_despite_valid_checksums() {
    let plain = |name| key(name, [1, 1, 1], None);
    let problems: Vec<String> = [
        vec![plain(b"a"), plain(b"a")],
        vec![plain(b"a"), lease(LEASE, 1_000)],
        vec![lease(LEASE, 1_000), lease(LEASE, 1_000)],
        vec![lease(LEASE, 999)],
        vec![key(b"a", [1, 1, 1], Some(LEASE))],
        vec![key(b"a", [1, 43, 2], None)],
        vec![key(b"a", [2, 1, 2], None)],
        vec![key(b"a", [0, 0, 1], None)],
        vec![key(b"a", [1, 1, 0], None)],
        vec![key(&[b'a'; 32_001], [1, 2, 2], None)],
    ]
    .iter()
    .map(|items| decode(encode(header(), items).as_bytes()).unwrap_err().to_string())
    .collect();
    expect![[r#"
        is damaged in line 3: the key is out of order
        is damaged in line 3: the lease is out of order
        is damaged in line 3: the lease is out of order
        is damaged in line 2: a lease lasts at least 1000 ms
        is damaged in line 2: the key's lease 00000000000000a7 is missing
        is damaged in line 2: the key's metadata is impossible at version 42
        is damaged in line 2: the key's metadata is impossible at version 42
        is damaged in line 2: the key's metadata is impossible at version 42
        is damaged in line 2: the key's metadata is impossible at version 42
        is damaged in line 2: with a lease, or while history is on, a key has at most 32000 bytes"#]]
    .assert_eq(&problems.join("\n"));
}

#[test]
fn the_second_pass_sees_keys_with_their_leases() {
    let text = sample();
    let mut lines = records(text.as_bytes());
    let leases: Vec<_> = std::iter::from_fn(|| lines.next().unwrap())
        .filter_map(|line| line.record.unwrap())
        .map(|record| record.lease)
        .collect();
    assert_eq!(leases, [None, None, Some(LEASE)]);
}
