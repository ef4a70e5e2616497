use quorumkv_disks::faulty::Disk;
use quorumkv_protocol::mutation::{Body, Effect, Entry, Mutation};
use quorumkv_protocol::{EntryId, Epoch};
use quorumkv_state::Options;

use super::*;

fn id_at(version: u64) -> EntryId {
    EntryId::new(Epoch::new(1, NodeId::new(9)), Version::new(version))
}

/// Puts a hundred kilobytes with each entry.
fn put_until(state: &State, last: u64) {
    for version in state.applied().version.get() + 1..=last {
        let put = |part| {
            Effect::put(
                format!("key-{version:04}-{part:02}").into(),
                rand::random::<[u8; 4096]>().to_vec().into(),
            )
        };
        let mutation = Mutation { effects: (0..25).map(put).collect(), ..Mutation::default() };
        state.apply(&[Entry { id: id_at(version), body: Body::Write(mutation).into() }]).expect("apply");
    }
}

#[test]
#[ignore = "needs root: scripts/test mounts"]
fn a_restore_continues_after_a_failed_write_and_does_not_hold_up_the_next() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::mount(&dir.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
    let state = State::open(disk.path(), Options::default()).expect("open the state");
    put_until(&state, 20);
    let snapshots = SnapshotServer::new(state.clone(), Arc::default());
    let first = snapshots.chunk(NodeId::new(7), None).expect("a chunk");
    disk.leave_free(0);
    put_until(&state, 21);
    state.move_ignoring_space().expect_err("there is no space");
    state.maintain_disk_space();
    disk.heal();
    state.move_to_database().expect("nothing has failed permanently");
    assert!(!state.view().expect("view").has_recent());
    let resume =
        SnapshotPosition { snapshot: first.position.snapshot, cursor: first.next.expect("there is more") };
    let other = snapshots.chunk(NodeId::new(7), Some(&resume)).expect("a chunk");
    assert_eq!((&other.position, resume.snapshot), (&resume, id_at(20)));
}
