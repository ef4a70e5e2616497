//! States at equal indexes have equal checksums, at every step (docs/design/writes.md#replication).

use quorumkv_protocol::NodeId;

use super::commits::Commits;
use crate::model::store::Store;

/// Checks an uncorrupted state after it has applied an entry.
pub(super) fn check(id: NodeId, store: &Store, commits: &Commits) {
    let expected = commits.sum_at(store.applied.index);
    assert_eq!(
        store.sum(),
        expected,
        "the state of {id} at {} differs from that of the others",
        store.applied
    );
}
