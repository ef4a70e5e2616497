//! Which trimmed segments become spares, and how fast a new spare is made.

use super::*;
use crate::format::{LogId, SegmentHeader};
use crate::record::Mark;
use crate::segment::{install_spare, is_spare};

/// Retires the segment number `sequence` with `size` bytes. Returns the name that its file has
/// afterwards, if it still exists.
fn retired(
    keeper: &Housekeeper,
    sequence: u64,
    size: u64,
    prepare: impl FnOnce(&Arc<Segment>),
) -> Option<String> {
    let Worker { disk, directory, .. } = &*keeper.state;
    let start = (sequence - 1) * size;
    let (log, promise, last) = (LogId::new(1), None, Mark::ZERO);
    let header = SegmentHeader { log, sequence, start, size, previous: 0, promise, last };
    let spare = prepare_spare(disk, directory, size, |_| true).unwrap().unwrap();
    let segment = Arc::new(install_spare(disk, directory, spare, &header).unwrap());
    prepare(&segment);
    keeper.retire(vec![segment]);
    let names = disk.files().names(directory).unwrap().unwrap();
    names.into_iter().find(|name| name.starts_with(&format!("{sequence:016x}")))
}

#[test]
fn a_trimmed_segment_is_a_spare_unless_it_is_read_or_bad_or_one_too_many() {
    let directory = tempfile::tempdir().unwrap();
    let keeper = Housekeeper::without_thread(Disk::default(), directory.path().to_owned(), 8192);
    assert_eq!(retired(&keeper, 1, 12288, |_| ()), None, "segments have another size now");
    assert_eq!(retired(&keeper, 2, 8192, |segment| segment.mark_damaged()), None);
    let mut reader = None;
    assert_eq!(retired(&keeper, 3, 8192, |segment| reader = Some(Arc::clone(segment))), None);
    let header = reader.unwrap().file.read_all(false).unwrap();
    assert_eq!(SegmentHeader::decode(&header[..4096]).unwrap().sequence, 3, "it can still be read");

    let name = retired(&keeper, 4, 8192, |_| ()).expect("it is a spare");
    assert!(is_spare(&name), "{name}");
    let next = 4 + MAX_SPARES as u64;
    assert!((5..next).all(|sequence| retired(&keeper, sequence, 8192, |_| ()).is_some()));
    assert_eq!(retired(&keeper, next, 8192, |_| ()), None, "there are enough already");
    for taken in 0..MAX_SPARES {
        let content = keeper.take_spare().unwrap().file.read_all(false).unwrap();
        assert!(SegmentHeader::decode(&content[..4096]).unwrap().sequence >= 4, "spare {taken}");
    }
    assert!(keeper.take_spare().unwrap().file.read_all(false).unwrap().iter().all(|byte| *byte == 0));
}

#[test]
fn spare_creation_is_throttled_unless_the_log_needs_it() {
    let state = Worker::new(Disk::default(), PathBuf::new(), 100, Mutex::default());
    assert!(state.should_continue(0), "after a pause");
    state.tasks.lock().spare_awaited = true;
    assert!(state.should_continue(50));
    state.tasks.lock().spare_awaited = false;
    state.filled.store(u64::MAX, Ordering::Relaxed);
    assert!(state.should_continue(50), "the last segment is nearly full");
    state.stop();
    assert!(!state.should_continue(50) && !state.should_continue(0));
}
