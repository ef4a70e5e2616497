//! Arbitrary bytes as the file of commit times.

use std::fs;

use quorumkv_fuzzing::{Case, fuzz};
use quorumkv_protocol::Version;

use super::file::TimesFile;
use super::index::Period;

/// The periods before any damage are kept, and the next one that is saved repairs the file.
#[test]
fn times_file() {
    let period = |n| Period { last: Version::new(n), earliest_ms: 10 * n, latest_ms: 10 * n + 5 };
    let (log, periods) = (tempfile::tempdir().unwrap(), [1, 2, 3].map(period));
    let (open, path) = (|| TimesFile::open(log.path(), "owner"), log.path().join("times"));
    open().0.save(periods[2], true, || periods.to_vec()).unwrap();
    let sample = fs::read(&path).unwrap();
    fuzz!(vec![sample.clone()], |case: &mut Case| {
        fs::write(&path, &case.bytes).unwrap();
        let (mut file, mut found) = open();
        let intact = sample.iter().zip(&case.bytes).take_while(|(one, other)| one == other).count();
        assert!(found.starts_with(&periods[..intact * periods.len() / sample.len()]), "{found:?}");
        found.push(period(9));
        file.save(period(9), false, || found.clone()).unwrap();
        assert_eq!(open().1, found);
    });
}
