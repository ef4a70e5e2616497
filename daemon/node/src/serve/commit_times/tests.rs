use super::index::{MAX_PERIODS, Period};
use super::*;

const fn seen(applied: u64, confirmed_ms: Option<u64>, time_ms: u64) -> Sample {
    Sample { confirmed_ms, applied: Version::new(applied), time_ms }
}

#[test]
fn a_node_that_catches_up_knows_only_bounds() {
    let mut index = TimeIndex::default();
    for sample in [seen(5, Some(900), 1_000), seen(6, Some(1_400), 1_500), seen(7, Some(1_400), 9_000)] {
        index.observe(sample);
    }
    // It restarts, and replays its log.
    let mut index = TimeIndex::new(index.periods().to_vec());
    assert_eq!(index.observe(seen(6, None, 20_000)), None);
    let times = [5, 6, 7, 8, 9].map(|version| index.time_of(Version::new(version), seen(8, None, 21_000)));
    assert_eq!(times.map(|time| time.earliest_ms), [None, Some(900), Some(1_400), Some(1_400), None]);
    assert_eq!(times.map(|time| time.latest_ms), [Some(1_000), Some(1_500), Some(9_000), Some(21_000), None]);
}

#[test]
fn thinning_keeps_every_time_within_its_bounds() {
    let (mut index, versions, time) = (TimeIndex::default(), 200_000, |version| 1_000_000 + 500 * version);
    for version in 0..=versions {
        index.observe(seen(version, Some(time(version) + 1), time(version) + 100));
        index.thin(time(version) + 100);
        assert!(index.periods().len() < MAX_PERIODS);
    }
    for version in 1..=versions {
        let found = index.time_of(Version::new(version), seen(0, None, 0));
        assert!((found.earliest_ms.unwrap()..=found.latest_ms.unwrap()).contains(&time(version)));
        assert!(found.is_precise() || found.uncertainty_ms() < (time(versions) - time(version)) / 1_000);
    }
}

#[test]
fn a_damaged_or_foreign_file_yields_only_intact_periods() {
    let folder = tempfile::tempdir().unwrap();
    let (open, path) = (|owner| TimesFile::open(folder.path(), owner), folder.path().join("times"));
    let periods = [1, 2, 3].map(|n| Period { last: Version::new(n), earliest_ms: n, latest_ms: n + 1 });
    for period in periods {
        open("a").0.save(period, false, Vec::new).unwrap();
    }
    assert_eq!((open("a").1, open("b").1), (periods.to_vec(), Vec::new()));
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &whole[..at]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(open("a").1, periods[..at / 32]);
        }
    }
    open("a").0.save(periods[2], false, || periods.to_vec()).unwrap();
    assert_eq!(open("a").1, periods);
}
