//! Scans and counts without values.

use std::time::Duration;

use tempfile::tempdir;

use super::*;
use crate::Values;

#[test]
fn keys_are_listed_and_counted_without_reading_the_value_files() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    for (version, length) in [(1, 200 << 10), (2, 1), (3, 200 << 10)] {
        let mut value = vec![0; length];
        fastrand::fill(&mut value);
        let effects = vec![put(format!("key-{version}"), value)];
        state.apply(&[write_entry(version, effects, Outcome::Applied)]).expect("apply");
    }
    state.persist().expect("persist");
    drop(state);
    let state = open(dir.path());
    let view = state.view().expect("view");
    // So few rows are in the manifest.
    for file in table_files(&state) {
        fs::write(file, "").expect("truncated");
    }
    assert!(view.scan(b"key-", None, 10, usize::MAX).is_err(), "the values are gone");

    let page = view.page((b"key-", None), Values::Omit, 10, 100).expect("keys");
    let key =
        |version| (format!("key-{version}").into(), Record::new(written_by(id_at(version)), Bytes::new()));
    assert_eq!((page.items, page.more), ([1, 2, 3].map(key).to_vec(), false));

    let count = |after, keys, time| view.count(b"key-", after, keys, time).expect("count");
    assert_eq!(count(None, 3, Duration::MAX), (3, None));
    assert_eq!(count(None, 2, Duration::MAX), (2, Some("key-2".into())));
    assert_eq!(count(Some(b"key-2"), 2, Duration::MAX), (1, None));
    assert_eq!(count(Some(b"key-3"), 2, Duration::MAX), (0, None));
    assert_eq!(count(None, 0, Duration::ZERO), (1, Some("key-1".into())), "each step makes progress");
}
