//! The intervals, against a list of all deletes. The tests with a state are in `tests/idle.rs`.

use quorumkv_protocol::Version;
use quorumkv_protocol::range::Span;

use super::intervals::{Intervals, MAX_INTERVALS};

#[test]
fn no_compacted_delete_is_overlooked() {
    let mut random = fastrand::Rng::with_seed(1);
    let key = |random: &mut fastrand::Rng| {
        let prefix = vec![b'p'; [0, 0, 0, 125][random.usize(..4)]];
        [prefix, (0..random.usize(1..7)).map(|_| random.u8(..6)).collect()].concat()
    };
    let (mut intervals, mut deletes, mut mark) = (Intervals::default(), Vec::new(), 1);
    for version in 1..=6 * MAX_INTERVALS as u64 {
        let deleted = key(&mut random);
        intervals.add(&deleted, Version::new(version));
        deletes.push((deleted, version));
        if random.usize(..50) == 0 {
            mark = random.u64(mark..=version + 1);
            intervals.compact(Version::new(mark));
        }
        let (from, at) = deletes[random.usize(..deletes.len())].clone();
        let spans = [
            Span::key(from.clone()),
            Span::prefix(from.clone()),
            Span::range(key(&mut random), key(&mut random)),
        ];
        for span in spans.iter().filter(|span| at < mark && span.contains(&from)) {
            assert!(intervals.has_compacted(span, Version::new(at - 1)), "{span:?} at {at}");
        }
        assert!(!intervals.has_compacted(&Span::ALL, Version::new(mark - 1)));
    }
    let mut row = Vec::new();
    intervals.encode(&mut row);
    assert_eq!(Intervals::decode(&row), Some(intervals));
    assert_eq!(Intervals::decode(&row[..row.len() - 1]), None);
}

#[test]
fn a_busy_prefix_does_not_blur_the_others() {
    let (mut intervals, mut random) = (Intervals::default(), fastrand::Rng::with_seed(2));
    for version in 1..20_000 {
        let key = match version % 100 {
            0 => "/service/locks/a".to_owned(),
            1 => "/service/locks/c".to_owned(),
            _ => format!("/{}/{:016x}", ["e", "t"][random.usize(..2)], random.u64(..)),
        };
        intervals.add(key.as_bytes(), Version::new(version));
    }
    intervals.compact(Version::new(20_000));
    let has_compacted = |prefix: &'static str| intervals.has_compacted(&Span::prefix(prefix), Version::ZERO);
    assert_eq!(
        ["/f", "/service/locks/b", "/service/locks/", "/t/"].map(has_compacted),
        [false, false, true, true]
    );
}
