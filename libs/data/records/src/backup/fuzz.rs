//! Arbitrary bytes as a backup.

use std::io::Read;

use flate2::Compression;
use flate2::read::GzEncoder;
use quorumkv_fuzzing::{Case, fuzz, texts};
use quorumkv_protocol::access::{Grant, Record, Role, Scope, User};

use super::tests::{KEYS_ONLY, decode, encode, header, sample};
use super::{BackupError, Header, Item, Reader, Settings, access_tests};

/// Backups with the optional members that the other samples lack, and without those that they have.
fn rare_members() -> [String; 2] {
    let scope = Scope::Range { from: "a".into(), to: Some(vec![0xff].into()) };
    let role = Role { grants: vec![Grant { scope, read: false, write: true }], ..Role::new("r") };
    let user = User { roles: vec!["r".to_owned(), "root".to_owned()], ..User::new("u") };
    let without_users =
        Header { settings: Some(Settings::default()), lacks_users: true, requires_login: true, ..header() };
    [
        encode(header(), &[Record::Role(role), Record::User(user)].map(Item::Access)),
        encode(without_users, &[]),
    ]
}

/// Any input is refused as a defect, or has as many records as it says.
#[test]
fn backup() {
    let (mut samples, mut packed) = (texts(&[&sample(), &access_tests::sample(), KEYS_ONLY]), Vec::new());
    GzEncoder::new(KEYS_ONLY.as_bytes(), Compression::fast())
        .read_to_end(&mut packed)
        .expect("memory is read");
    samples
        .extend([packed, format!("\u{feff}{KEYS_ONLY}").encode_utf16().flat_map(u16::to_le_bytes).collect()]);
    samples.extend(rare_members().map(String::into_bytes));
    fuzz!(samples, |case: &mut Case| {
        match decode(&case.bytes) {
            Ok((items, summary)) => {
                assert_eq!(
                    items.iter().filter(|item| matches!(item, Item::Key(_))).count() as u64,
                    summary.records
                );
            }
            Err(error) => assert!(!matches!(error, BackupError::Io(_)), "{error}"),
        }
        rewrite(&case.bytes);
    });
}

/// The items before the first defect, which mostly is the checksum, are written and read back unchanged.
fn rewrite(file: &[u8]) {
    let Ok(mut reader) = Reader::open(file) else { return };
    let header = reader.header().clone();
    if header.settings.is_some() {
        let next = || reader.next_item().ok().filter(|item| !matches!(item, Item::End(_)));
        let items = Vec::from_iter(std::iter::from_fn(next));
        assert_eq!(decode(encode(header, &items).as_bytes()).expect("it was just written").0, items);
    }
}
