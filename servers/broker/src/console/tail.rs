//! Finds the newest records of a topic, in memory that does not grow with its partitions.

use std::cmp::Reverse;

use crate::core::log::PartitionId;
use crate::storage::Store;
use crate::storage::records::Preview;

/// The last `limit` records of these partitions, newest first, each with its partition index. Blocks.
pub(super) fn newest(
    store: &Store,
    partitions: &[(PartitionId, i64, i64)],
    limit: usize,
) -> Vec<(i32, Preview)> {
    let with_time = |&(id, start, end): &(PartitionId, i64, i64)| {
        Some((store.partition(id)?.newest_ms()?, id, start, end))
    };
    let mut partitions: Vec<_> = partitions.iter().filter_map(with_time).collect();
    partitions.sort_unstable_by_key(|partition| Reverse(*partition));
    let mut found: Vec<(i32, Preview)> = Vec::new();
    for (newest_ms, id, start, end) in partitions {
        let oldest = found.last().filter(|_| found.len() == limit);
        if oldest.is_some_and(|(index, record)| (record.time_ms, *index) > (newest_ms, id.index)) {
            break;
        }
        let first = start.max(end.saturating_sub_unsigned(limit as u64));
        found.extend(store.records(id, first..end).into_iter().map(|record| (id.index, record)));
        found.sort_by_key(|(index, record)| Reverse((record.time_ms, *index, record.offset)));
        found.truncate(limit);
    }
    found
}

#[cfg(test)]
mod tests {
    use quorumkv_fuzzing::peak_of;
    use quorumkv_protocol::membership::Configuration;

    use super::*;
    use crate::core::log::{Change, PartitionBatch};
    use crate::core::state::State;
    use crate::wire::batch::single;
    use crate::wire::batch::with_base_offset;
    use crate::wire::codec::Uuid;

    #[test]
    fn the_newest_records_of_many_partitions_take_little_memory() {
        let root = tempfile::tempdir().expect("a directory");
        let mut state = State::new(Configuration::UNKNOWN);
        let store = Store::open(root.path(), &state, Vec::new()).expect("it opens");
        let topic =
            Change::CreateTopic { name: "t".to_owned(), id: Uuid(1), partitions: 40, settings: Vec::new() };
        store.apply(&topic, &state).expect("it is created");
        state.apply(&topic);
        let ids = (0..40).map(|index| PartitionId { topic: Uuid(1), index });
        for (partition, offset) in ids.clone().flat_map(|id| (0..5).map(move |offset| (id, offset))) {
            let time_ms = offset * 100 + i64::from(partition.index);
            let batch = with_base_offset(&single(b"", &vec![b'x'; 50_000], time_ms), offset, 1);
            store
                .apply(&Change::Append(vec![PartitionBatch { partition, batch }]), &state)
                .expect("it is written");
        }
        let partitions: Vec<_> = ids.map(|id| (id, 0, 5)).collect();
        let (found, taken) = peak_of(|| newest(&store, &partitions, 45));
        let times: Vec<i64> = found.iter().map(|(_, record)| record.time_ms).collect();
        assert_eq!(times, (335..340).chain(400..440).rev().collect::<Vec<_>>());
        assert!(taken < 2 << 20, "it took {taken} bytes");
    }
}
