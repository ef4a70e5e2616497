//! A replica's memory is bounded under all faults (docs/design/limits.md).

use quorumkv_protocol::NodeId;
use quorumkv_protocol::mutation::Body;
use quorumkv_replica::Settings;

use crate::kvd::node::Process;
use crate::model::disk::Image;

/// Maximum number of parked samples, and maximum sizes of a client entry and of an epoch's opening entry.
const PARKED: usize = 4096;
const ENTRY: usize = 4096;
const OPENING: usize = 256;

/// Checks a node after it has handled input.
pub(super) fn check(id: NodeId, process: &Process, log: &Image, settings: &Settings) {
    let load = process.replica.load();
    assert!(load.reads <= settings.reads, "{id} has admitted too many reads: {load:?}");
    assert!(load.barriers <= settings.reads, "{id} has admitted too many barriers: {load:?}");
    assert!(load.queued <= settings.reads, "{id} has queued too many writes: {load:?}");
    assert!(load.parked <= PARKED, "{id} has parked too many samples: {load:?}");
    assert!(load.in_flight <= settings.pipeline, "{id} has sent too much without an answer: {load:?}");
    // The bound also allows for entries of earlier leaders, entries adopted at takeover, and entries
    // recovered at startup, however old the checkpoint.
    let taken = 4 * (settings.backlog_bytes + settings.cache_bytes + settings.append_bytes) + 64 * ENTRY;
    let most = taken + process.recovered_bytes;
    if load.log_bytes > most {
        // Each leader that is deposed before it commits anything leaves one opening entry.
        let applied = process.replica.status().applied;
        let opens = log.entries.iter().rev().take_while(|entry| entry.id.index > applied);
        let openings = opens.filter(|entry| matches!(*entry.body, Body::Open)).count() * OPENING;
        let most = most + openings;
        assert!(load.log_bytes <= most, "{id} keeps too much of its log in memory: {load:?}, at most {most}");
    }
}
