use quorumkv_links::log::mark;
use std::fs;

use bytes::Bytes;
use quorumkv_protocol::mutation::Body;
use quorumkv_protocol::{Encoded, EntryId, Epoch, LogIndex, NodeId};
use tempfile::TempDir;

use super::*;

/// A log after `base` with entries that have no effects.
fn log(dir: &Path, base: u64, last: u64) {
    let mark = |version| mark(EntryId::new(Epoch::new(1, NodeId::new(9)), LogIndex::new(version)));
    let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::default() };
    let (log, _) = wal::Log::open(dir, options, 0).expect("a new log");
    let mut writer = log.spawn(|_: wal::DurableGroup<()>| (), |error| panic!("{error}")).expect("threads");
    let payload = Encoded::from(Body::Open).bytes().clone();
    let entries =
        (base + 1..=last).map(|version| wal::Record::Entry { mark: mark(version), payload: payload.clone() });
    let base = (base > 0).then(|| wal::Record::Base { mark: mark(base) });
    writer
        .submit(wal::Batch { records: base.into_iter().chain(entries).collect(), ticket: () })
        .expect("taken");
    writer.close();
}

#[test]
fn a_damaged_state_is_made_anew_if_the_log_has_all_of_it() {
    for (base, is_opened) in [(0, true), (3, false)] {
        let dir = TempDir::new().expect("a directory");
        let (state, log_dir) = (dir.path().join("state"), dir.path().join("log"));
        let open = || open_state(&state, &log_dir, Options::default());
        let first = open().expect("a new state");
        first.mark_damaged(first.database()).expect("the disk works");
        drop(first);
        log(&log_dir, base, 5);
        assert_eq!(open().expect("nothing is wrong with it").database(), 1);
        fs::write(state.join("CURRENT"), Bytes::from_static(b"gibberish")).expect("written");
        match open() {
            Ok(state) => {
                assert!(is_opened && state.applied() == EntryId::ZERO);
                assert!(!state.is_marked_damaged(), "that was the other");
            }
            Err(error) => assert!(!is_opened && error.is_damage(), "{error}"),
        }
    }
}
