//! The bytes of the files, and the detection of any change in them.

use super::*;
use crate::{Access, Error, FileSystem, OsFileSystem};

/// The files of [`Fixture::sample`], each as its name and its content in hex. Releases must continue to read them.
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/golden.txt");

/// Reads every frame of the sample. A read may fail, but must not return other data.
fn read_sample(database: &Database) -> Result<()> {
    let snapshot = database.snapshot();
    assert_eq!((snapshot.note(), snapshot.mark(), snapshot.usage().values), (&b"note"[..], 5, 1));
    let expected = [("key-a".into(), "the first".into()), ("key-c".into(), Bytes::new())];
    assert_eq!(rows(&mut snapshot.scan(PLAIN, ALL, Direction::Ascending))?, expected);
    assert_eq!(snapshot.get(PLAIN, b"key-a", Access::CACHED, <[u8]>::len)?, Some(9));
    let address = snapshot.get(TIMED, &7_u64.to_be_bytes(), Access::CACHED, address)?.flatten();
    assert_eq!(*snapshot.value(address.expect("a row"), Access::CACHED)?, [b'v'; 100]);
    // Only cleaning reads the released value and its list.
    while database.maintain(NO_GARBAGE, &mut |_| true)? != Step::Done {}
    // Reads do without a damaged index or filter, and cleaning goes around its table.
    scrub(database)?;
    assert_eq!(database.snapshot().usage().garbage_bytes, 0);
    Ok(())
}

fn scrub(database: &Database) -> Result<()> {
    let snapshot = database.snapshot();
    let mut numbers = snapshot.table_numbers();
    while snapshot.verify_next(&mut numbers)?.is_some() {}
    database.verify_manifest()
}

#[test]
fn the_golden_files_are_written_and_read() {
    let (files, mut written) = (Fixture::sample().files, String::new());
    let directory = tempfile::tempdir().expect("a directory");
    for name in files.names() {
        let content = files.get(&name);
        written += &format!("{name} {:x}\n", Bytes::copy_from_slice(&content));
        std::fs::write(directory.path().join(name), content).expect("write");
    }
    assert!(written == std::fs::read_to_string(GOLDEN).expect("read"), "the format has changed:\n{written}");
    let database = Database::open(Arc::new(OsFileSystem), directory.path(), options(8 << 20)).expect("open");
    scrub(&database).and_then(|()| read_sample(&database)).expect("read");
}

#[test]
fn reads_and_scrubs_find_every_flipped_bit_truncation_and_missing_file() {
    let fixture = Fixture::sample();
    assert_eq!(fixture.files.names(), ["1.table", "2.table", "MANIFEST"]);
    for name in fixture.files.names() {
        let is_found = || {
            let is_damage = |result: &Result<()>| matches!(result, Err(Error::Damaged { path, .. }) if path.ends_with(&name));
            // Without an error, all data was right. A merge may have replaced a table with a damaged filter.
            let read = fixture.open().and_then(|database| read_sample(&database));
            is_damage(&scrub(&fixture.database)) && (is_damage(&read) || (read.is_ok() && name != "MANIFEST"))
        };
        let mut content = fixture.files.get(&name);
        for at in 0..content.len() {
            fixture.files.set(&name, &content[..at]);
            assert!(is_found(), "{name} ends at {at}");
            for mask in [1, 2, 4, 8, 16, 32, 64, 128, 255] {
                content[at] ^= mask;
                fixture.files.set(&name, &content);
                assert!(is_found(), "byte {at} of {name} differs by {mask}");
                content[at] ^= mask;
            }
        }
        fixture.files.remove(Path::new(&name)).expect("remove");
        assert!(is_found(), "{name} is missing");
        fixture.files.set(&name, &content);
    }
    read_sample(&fixture.open().expect("open")).expect("read");
}

#[test]
fn a_table_under_the_name_of_another_is_damaged() {
    let fixture = Fixture::new(1 << 10);
    for value in [[1; 40], [2; 40]] {
        fixture.commit(&mut |edit| edit.put(PLAIN, b"key", &value));
    }
    fixture.database.checkpoint().expect("checkpoint");
    fixture.files.set("2.table", &fixture.files.get("1.table"));
    let read = fixture.open().expect("open").snapshot().get(PLAIN, b"key", Access::CACHED, <[u8]>::len);
    assert!(matches!(read, Err(Error::Damaged { .. })), "{read:?}");
}

#[test]
fn a_frame_is_valid_only_at_its_own_place() {
    let places = (0..64).flat_map(|table| (0..1024).map(move |offset| crate::frame::seed(table, offset)));
    assert_eq!(std::collections::HashSet::<u32>::from_iter(places).len(), 64 * 1024);
}

#[test]
fn a_checkpoint_repairs_a_manifest_that_a_scrub_found_damaged() {
    let fixture = Fixture::sample();
    fixture.files.set("MANIFEST", b"damaged");
    assert!(scrub(&fixture.database).is_err());
    fixture.database.checkpoint().expect("checkpoint");
    read_sample(&fixture.open().expect("open")).expect("read");
}
