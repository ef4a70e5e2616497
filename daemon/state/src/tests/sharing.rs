//! Which values share the memory of their entries. A slice keeps its whole frame allocated.

use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::mutation::Control;
use tempfile::tempdir;

use super::versions::entry_of;
use super::*;

/// Applies a put in memory, and returns a handle to the memory of its entry.
fn gather_put(state: &State, value: Bytes) -> Bytes {
    let entry = entry_of(state.applied().index.get() + 1, vec![put("key", value)], Vec::new());
    let frame = entry.body.bytes().clone();
    let _ = state.gather(&[entry]);
    frame
}

#[test]
fn only_the_write_buffer_retains_an_entry_and_only_for_the_history() {
    let dir = tempdir().expect("a directory");
    let state = open(dir.path());
    assert!(gather_put(&state, noise(100)).is_unique(), "without history, most values are soon replaced");

    let settings =
        ClusterSettings { protocol: 4, history: Some(Retention::default()), compacted: Version::new(2) };
    state.apply(&[entry_of(2, Vec::new(), vec![Control::Settings(settings)])]).expect("apply");
    assert!(gather_put(&state, noise(2000)).is_unique(), "the row cache shares a long value");

    let value = noise(100);
    let frame = gather_put(&state, value.clone());
    assert!(!frame.is_unique(), "a short value is not copied");
    let read =
        [state.get(b"key"), state.reader().get(b"key")].map(|record| record.expect("get").expect("a record"));
    state.persist().expect("persist");
    assert!(frame.is_unique(), "a reader or the row cache retains the entry");
    let cached = state.get(b"key").expect("get").expect("a record");
    assert_eq!((&cached.value, &read), (&value, &[cached.clone(), cached.clone()]));
}
