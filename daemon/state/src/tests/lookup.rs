//! Single keys: what the row cache holds, and what needs the database.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorumkv_protocol::range::Projection;
use tempfile::tempdir;

use super::intercepted::open_intercepted;
use super::*;
use crate::{Need, Pin};

fn write(state: &State, effects: Vec<Effect>) -> EntryId {
    let entry = write_entry(state.applied().index.get() + 1, effects, Outcome::Applied);
    state.apply(&[entry]).expect("apply");
    state.persist().expect("persist")
}

/// Opens a state that has nothing in the page cache, and no rows in its manifest.
fn open_cold(dir: &Path, cache_bytes: u64) -> State {
    open_intercepted(dir, Options { cache_bytes, file_bytes: 1 << 10, ..options() }, |_, _| Ok(()))
        .expect("open")
}

fn value(state: &State, key: &str) -> Option<Bytes> {
    state.get(key.as_bytes()).expect("get").map(|record| record.value)
}

#[test]
fn only_a_counted_read_uses_the_disk() {
    let dir = tempdir().expect("a directory");
    let keys = Vec::from_iter((0..2000).map(|key| format!("{key:04}")));
    let id =
        write(&open(dir.path()), keys.iter().step_by(2).map(|key| put(key.clone(), noise(1000))).collect());
    let operations = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&operations);
    let count = move |_: &str, _: &Path| {
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    let state = open_intercepted(dir.path(), options(), count).expect("open");
    let has_used_disk = || operations.swap(0, Ordering::Relaxed) > 0;
    assert!(has_used_disk());
    for (number, key) in keys.iter().enumerate() {
        let [.., is_resident] = [Need::Metadata, Need::ValueUnless(written_by(id)), Need::Value]
            .map(|need| state.is_resident(key.as_bytes(), need));
        assert!(!has_used_disk(), "{key}");
        assert_eq!(value(&state, key).is_some(), number % 2 == 0);
        assert_eq!(
            (has_used_disk(), state.take_blocking_reads()),
            (!is_resident, u64::from(!is_resident)),
            "{key}"
        );
    }
}

#[test]
fn written_rows_are_resident_and_follow_later_writes() {
    let dir = tempdir().expect("a directory");
    let state = open_cold(dir.path(), 1 << 20);
    let id = write(&state, vec![put("a", "0"), put("small", "1"), put("large", noise(8 << 10))]);
    assert!(
        state.is_resident(b"small", Need::Value)
            && state.is_resident(b"large", Need::ValueUnless(written_by(id)))
    );
    assert!(!state.is_resident(b"large", Need::Value), "large values would displace many rows");
    assert_eq!((value(&state, "small"), state.take_blocking_reads()), (Some("1".into()), 0));
    assert_eq!(
        (value(&state, "absent"), value(&state, "absent"), state.take_blocking_reads()),
        (None, None, 1)
    );

    write(&state, vec![put("absent", "2"), delete("small"), put("large", "3")]);
    assert_eq!(
        ["absent", "small", "large"].map(|key| value(&state, key)),
        [Some("2".into()), None, Some("3".into())]
    );
}

#[test]
fn writes_update_a_full_cache_and_evict_nothing() {
    let dir = tempdir().expect("a directory");
    let state = open_intercepted(dir.path(), options(), |_, _| Ok(())).expect("open");
    write(&state, vec![put("read", "old")]);
    for batch in 0..200 {
        write(&state, (0..50).map(|key| put(format!("{batch}/{key}"), noise(200))).collect());
    }
    assert!(!state.is_resident(b"199/0", Need::Value) && state.cached_bytes().rows <= options().cache_bytes);
    // Too large a batch to enter the cache.
    write(&state, (0..500).map(|key| put(key.to_string(), noise(200))).chain([put("read", "new")]).collect());
    assert_eq!((value(&state, "read"), state.take_blocking_reads()), (Some("new".into()), 0));
}

#[test]
fn pinned_rows_stay_in_a_cache_of_no_size() {
    let dir = tempdir().expect("a directory");
    let state = open_cold(dir.path(), 0);
    let keys: Vec<String> = (0..100).map(|key| key.to_string()).collect();
    write(&state, keys.iter().filter(|key| *key != "1").map(|key| put(key.clone(), noise(1000))).collect());
    let mut pin = Pin::default();
    for key in &keys {
        assert!(!state.is_resident(key.as_bytes(), Need::Metadata));
        state.prefetch(key.as_bytes(), Need::Value, &mut pin);
    }
    assert_eq!(keys.iter().filter_map(|key| value(&state, key)).count(), 99);
    assert_eq!(state.take_blocking_reads(), 0);

    drop(pin);
    for key in 100..200 {
        state.prefetch(key.to_string().as_bytes(), Need::Value, &mut Pin::default());
    }
    assert!(keys.iter().all(|key| !state.is_resident(key.as_bytes(), Need::Metadata)));
}

#[test]
fn a_pin_takes_a_bounded_number_of_bytes() {
    let dir = tempdir().expect("a directory");
    let state = open_cold(dir.path(), 1 << 20);
    write(&state, (0..3).map(|key| put(key.to_string(), noise(5 << 20))).collect());
    let mut pin = Pin::default();
    let is_loaded = [b"0", b"1", b"2"].map(|key| {
        state.prefetch(key, Need::Value, &mut pin);
        state.is_resident(key, Need::Value)
    });
    assert_eq!(is_loaded, [true, true, false]);
}

#[test]
fn the_checksum_of_a_value_does_not_need_its_file() {
    let dir = tempdir().expect("a directory");
    let values = [("inline", noise(100)), ("compressed", vec![7; 20_000].into()), ("raw", noise(20_000))];
    let id = write(&open(dir.path()), values.iter().map(|(key, value)| put(*key, value.clone())).collect());
    let check = |state: &State, (key, value): &(&str, Bytes)| {
        assert_eq!(
            state.checksum(key.as_bytes(), written_by(id)).expect("read"),
            Some(crc32c::crc32c(value)),
            "{key}"
        );
    };
    let state = open(dir.path());
    for pair in &values {
        check(&state, pair);
        assert_eq!(
            state.checksum(pair.0.as_bytes(), written_by(id_at(9))).expect("read"),
            None,
            "another entry wrote it"
        );
    }
    assert_eq!(state.checksum(b"absent", written_by(id)).expect("read"), None);
    drop(state);

    let state = open(dir.path());
    for file in table_files(&state) {
        fs::remove_file(file).expect("remove");
    }
    for pair in &values {
        check(&state, pair);
    }
    assert!(state.item(&"compressed".into(), Projection::Keys).expect("read").0.is_some());
    assert!(state.get(b"raw").is_err() && state.get(b"compressed").is_err());
}
