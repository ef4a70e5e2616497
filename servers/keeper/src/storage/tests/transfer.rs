//! Receiving a peer's snapshot.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorumkv_wal::Operation;

use super::{Server, open, open_with, small, snapshots};
use crate::storage::transfer::INCOMING;
use crate::storage::{Faults, Options};

#[test]
fn a_transfer_that_outlives_the_storage_leaves_the_directory_alone() {
    let [peer_dir, dir] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let mut peer = open(peer_dir.path());
    peer.write_to(3);
    peer.snapshot();
    let source = peer.storage.source().expect("it has a snapshot");
    let chunk = source.chunk(&Bytes::new()).expect("read");

    let running: Arc<Mutex<Option<Server>>> = Arc::default();
    let stopped = Arc::clone(&running);
    let stop_during_sync = move |operation, path: &Path| {
        if operation == Operation::Sync && path.ends_with(INCOMING) {
            stopped.lock().take().expect("it runs").storage.close();
        }
        Ok(())
    };
    let faults = Faults { hook: Some(Arc::new(stop_during_sync)), ..Faults::default() };
    let server = open_with(dir.path(), Options { faults, ..small() }).expect("opened");
    let receiver = server.storage.incoming();
    *running.lock() = Some(server);

    receiver.store(&chunk).expect("stored");
    let before = snapshots(&dir);
    assert!(receiver.install(source.id()).is_err());
    assert!(receiver.store(&chunk).is_err());
    assert_eq!(snapshots(&dir), before);
}
