use kvd_state::{Options, Staging};
use quorumkv_disks::faulty::Disk;
use quorumkv_protocol::mutation::{Body, Effect, Entry, Mutation};
use quorumkv_protocol::{EntryId, Epoch};

use super::*;

fn id_at(version: u64) -> EntryId {
    EntryId::new(Epoch::new(1, NodeId::new(9)), LogIndex::new(version))
}

/// Puts a hundred kilobytes with each entry.
fn put_until(state: &State, last: u64) {
    for version in state.applied().index.get() + 1..=last {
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

const REPLICA: NodeId = NodeId::new(7);

fn server_of(entries: u64) -> (SnapshotServer, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a directory");
    let state = State::open(dir.path(), Options::default()).expect("open the state");
    put_until(&state, entries);
    (SnapshotServer::new(state, Arc::default()), dir)
}

#[test]
fn a_restore_under_writes_ends() {
    let (server, _dir) = server_of(25);
    let mut resume = None;
    for version in 26..300 {
        let chunk = server.chunk(REPLICA, resume.as_ref()).expect("a chunk");
        put_until(&server.state, version);
        let Some(cursor) = chunk.next else {
            let next = server.chunk(REPLICA, None).expect("a chunk");
            return assert_eq!(
                next.position.snapshot,
                id_at(version),
                "the next restore gets a new snapshot"
            );
        };
        resume = Some(SnapshotPosition { cursor, ..chunk.position });
    }
    panic!("the restore keeps beginning again");
}

#[test]
fn a_restore_holds_the_log_while_it_advances_and_until_the_replica_has_caught_up() {
    let (server, _dir) = server_of(15);
    let fall_silent = || server.open.lock().values_mut().for_each(|snapshot| snapshot.used -= ACTIVE_WITHIN);
    let mut chunk = server.chunk(REPLICA, None).expect("a chunk");
    server.release(REPLICA);
    assert!(server.is_restoring(), "a replica with a damaged state is caught up while it copies");
    fall_silent();
    assert!(!server.is_restoring());
    while let Some(cursor) = chunk.next {
        chunk = server.chunk(REPLICA, Some(&SnapshotPosition { cursor, ..chunk.position })).expect("a chunk");
    }
    server.release(REPLICA);
    fall_silent();
    assert_eq!((server.is_restoring(), server.oldest()), (true, Some(LogIndex::new(15))));
    server.release(REPLICA);
    assert_eq!((server.is_restoring(), server.oldest()), (false, None));
}

#[test]
fn a_snapshot_of_a_replaced_state_is_not_served() {
    let ((server, _dir), (leader, _leader_dir)) = (server_of(15), server_of(16));
    let first = server.chunk(REPLICA, None).expect("a chunk");
    let resume = SnapshotPosition { cursor: first.next.expect("there is more"), ..first.position };

    let source = SnapshotSource::open(&leader.state).expect("a source");
    let mut staging = Staging::begin(&server.state, source.identity()).expect("begin");
    staging.write(&source.chunk(b"", usize::MAX).expect("a chunk")).expect("write");
    staging.install().expect("install");

    let next = server.chunk(REPLICA, Some(&resume)).expect("a chunk");
    assert_eq!(next.position, SnapshotPosition { snapshot: id_at(16), cursor: Bytes::new() });
}

#[test]
fn chunks_follow_the_speed_of_the_disk() {
    let settle = |first, bytes_per_ms| {
        (0..10).fold(first, |bytes, _| {
            next_chunk_bytes(bytes, Duration::from_millis(bytes as u64 / bytes_per_ms))
        })
    };
    assert_eq!(settle(MAX_CHUNK_BYTES, 300), 128 << 10);
    assert_eq!(settle(MAX_CHUNK_BYTES, 1), MIN_CHUNK_BYTES);
    assert_eq!(settle(MIN_CHUNK_BYTES, 100_000), MAX_CHUNK_BYTES);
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
