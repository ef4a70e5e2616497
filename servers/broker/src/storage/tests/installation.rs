//! Repairs that overlap with the installation of a peer's checkpoint.

use super::*;

impl TestStore {
    /// Installs a peer's checkpoint as a running broker does.
    fn install(&self, source: &Self) {
        source.checkpoint();
        let (data_dir, snapshot) = (self.data_dir.path(), source.state.applied);
        let mut next = Some(Bytes::new());
        while let Some(cursor) = next {
            let position = SnapshotPosition { snapshot, cursor };
            let chunk = transfer::read_chunk(source.data_dir.path(), &source.store, Some(&position));
            let chunk = chunk.expect("it is read").expect("there is a checkpoint");
            next = transfer::write_chunk(data_dir, &chunk).expect("it is stored");
        }
        transfer::complete(data_dir, snapshot).expect("all is there");
        assert!(transfer::adopt(data_dir).expect("it takes its place"));
        let Checkpoint { state, files } =
            Checkpoint::read(data_dir).expect("it is read").expect("there is one");
        self.store.reopen(&state, files).expect("it opens");
    }
}

/// A source, and a lagging broker that has failed to read its first batch.
fn source_and_damaged() -> (TestStore, TestStore) {
    let (mut source, mut damaged) = (TestStore::new(), TestStore::new());
    source.append(0..25);
    damaged.append(0..15);
    damaged.flip(100);
    damaged.store.read(ID, 0, 1).expect_err("it is damaged");
    (source, damaged)
}

fn damaged_offsets(store: &Store) -> Vec<i64> {
    store.take_suspects().iter_mut().filter_map(|suspect| Some(suspect.next_damage(store)?.0)).collect()
}

#[test]
fn damage_in_a_file_that_the_checkpoint_keeps_stays_known() {
    let (source, data) = source_and_damaged();
    data.install(&source);
    assert_eq!(damaged_offsets(&data.store), [0]);
}

#[test]
fn a_repair_in_flight_is_handed_to_the_segment_that_has_the_file_now() {
    let (source, data) = source_and_damaged();
    let mut suspect = data.store.take_suspects().pop().expect("the read was noted");
    data.install(&source);
    assert!(suspect.next_damage(&data.store).is_none());
    assert_eq!(damaged_offsets(&data.store), [0]);
    suspect.retry(&data.store);
    assert_eq!(damaged_offsets(&data.store), [0]);
}

#[test]
fn a_repair_in_flight_does_not_recreate_a_file_that_the_checkpoint_has_removed() {
    let (mut source, data) = source_and_damaged();
    let mut suspect = data.store.take_suspects().pop().expect("the read was noted");
    let copy = source.store.read(ID, 0, 1).expect("it is sound");
    source.apply(&Change::Trim(vec![(ID, 20)]));
    data.install(&source);
    assert!(suspect.repair(&data.store, &copy).is_err());
    assert!(suspect.next_damage(&data.store).is_none());
    assert!(!data.first_file().exists() && data.store.take_suspects().is_empty());
}
