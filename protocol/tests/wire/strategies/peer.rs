//! Strategies for peer messages.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{
    Append, AppendReply, Compare, Compared, Digest, Heartbeat, HeartbeatReply, KeyAnswer, KeyProbe,
    LastWrite, PeerEnvelope, PeerMessage, Propagate, PropagateReply, ReadSample, ReadSampleReply,
    SnapshotChunk, SnapshotPosition, Standing, Vote, VoteReply,
};

use super::{bytes, entry, entry_id, epoch, index, number, write_id};

fn append() -> impl Strategy<Value = Append<Mutation>> {
    let entries = vec(entry().prop_map(Arc::new), 0..4);
    (epoch(), entry_id(), entries, index()).prop_map(|(epoch, previous, entries, committed)| Append {
        epoch,
        previous,
        entries,
        committed,
    })
}

fn vote() -> impl Strategy<Value = Vote<Mutation>> {
    prop_oneof![
        (epoch(), entry_id()).prop_map(|(epoch, configuration)| Vote::Prepare { epoch, configuration }),
        append().prop_map(Vote::Write),
    ]
}

fn append_reply() -> impl Strategy<Value = AppendReply> {
    prop_oneof![
        (epoch(), index()).prop_map(|(epoch, durable)| AppendReply::Accepted { epoch, durable }),
        (epoch(), index(), entry_id()).prop_map(|(epoch, at, hint)| AppendReply::Diverged {
            epoch,
            at,
            hint
        }),
    ]
}

fn vote_reply() -> impl Strategy<Value = VoteReply> {
    prop_oneof![
        (epoch(), entry_id(), index()).prop_map(|(epoch, last, committed)| VoteReply::Granted {
            epoch,
            last,
            committed
        }),
        append_reply().prop_map(VoteReply::Write),
        (epoch(), epoch()).prop_map(|(epoch, promise)| VoteReply::Refused { epoch, promise }),
    ]
}

fn position() -> impl Strategy<Value = SnapshotPosition> {
    (entry_id(), bytes()).prop_map(|(snapshot, cursor)| SnapshotPosition { snapshot, cursor })
}

fn propagate() -> impl Strategy<Value = Propagate<Mutation>> {
    prop_oneof![
        (epoch(), index()).prop_map(|(epoch, committed)| Propagate::Committed { epoch, committed }),
        append().prop_map(Propagate::Entries),
        epoch().prop_map(|epoch| Propagate::Restore { epoch }),
        (epoch(), entry_id(), option::of(position()), any::<bool>())
            .prop_map(|(epoch, after, resume, whole)| Propagate::Fetch { epoch, after, resume, whole }),
        (epoch(), number(), any::<u128>()).prop_map(|(epoch, round, right)| Propagate::Differs {
            epoch,
            round,
            right: Digest(right)
        }),
    ]
}

fn chunk() -> impl Strategy<Value = SnapshotChunk> {
    (position(), option::of(bytes()), bytes(), any::<u32>())
        .prop_map(|(position, next, data, checksum)| SnapshotChunk { position, next, data, checksum })
}

fn propagate_reply() -> impl Strategy<Value = PropagateReply<Mutation>> {
    let entries = vec(entry().prop_map(Arc::new), 0..4);
    prop_oneof![
        append_reply().prop_map(PropagateReply::Entries),
        (epoch(), entry_id(), entries).prop_map(|(epoch, previous, entries)| PropagateReply::Fetched {
            epoch,
            previous,
            entries
        }),
        (epoch(), chunk()).prop_map(|(epoch, chunk)| PropagateReply::Chunk { epoch, chunk }),
        epoch().prop_map(|epoch| PropagateReply::Unavailable { epoch }),
        (epoch(), epoch()).prop_map(|(epoch, promise)| PropagateReply::Refused { epoch, promise }),
    ]
}

fn read_sample() -> impl Strategy<Value = ReadSample> {
    let probe = (bytes(), option::of(write_id())).prop_map(|(key, held)| KeyProbe { key, held });
    (entry_id(), option::of(entry_id()), vec(probe, 0..5))
        .prop_map(|(configuration, pass, keys)| ReadSample { configuration, pass, keys })
}

fn standing() -> impl Strategy<Value = Standing> {
    (entry_id(), epoch(), index()).prop_map(|(last, promise, committed)| Standing {
        last,
        promise,
        committed,
    })
}

fn last_write() -> impl Strategy<Value = LastWrite> {
    (write_id(), option::of(index()))
        .prop_map(|(id, index)| index.map_or(LastWrite::applied(id), |index| LastWrite { id, index }))
}

fn key_answer() -> impl Strategy<Value = KeyAnswer> {
    prop_oneof![
        option::of(last_write()).prop_map(|deleted| KeyAnswer::Absent { deleted }),
        (last_write(), any::<u32>(), option::of(bytes()))
            .prop_map(|(write, checksum, value)| KeyAnswer::Present { write, checksum, value }),
    ]
}

fn read_sample_reply() -> impl Strategy<Value = ReadSampleReply> {
    (entry_id(), standing(), vec(key_answer(), 0..5))
        .prop_map(|(configuration, standing, keys)| ReadSampleReply { configuration, standing, keys })
}

fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    let compare = (number(), index(), bytes(), any::<u32>())
        .prop_map(|(round, index, begin, bytes)| Compare { round, index, begin, bytes });
    (epoch(), index(), index(), option::of(compare)).prop_map(|(epoch, committed, last, compare)| Heartbeat {
        epoch,
        committed,
        last,
        compare,
    })
}

fn heartbeat_reply() -> impl Strategy<Value = HeartbeatReply> {
    let compared =
        (number(), any::<u128>()).prop_map(|(round, digest)| Compared { round, digest: Digest(digest) });
    let compared = option::of(compared);
    (epoch(), epoch(), entry_id(), index(), any::<bool>(), any::<[bool; 2]>(), compared).prop_map(
        |(epoch, promise, durable, applied, restoring, [disk_full, damaged], compared)| HeartbeatReply {
            epoch,
            promise,
            durable,
            applied,
            restoring,
            disk_full,
            damaged,
            compared,
        },
    )
}

/// Any peer message.
pub(crate) fn peer_envelope() -> impl Strategy<Value = PeerEnvelope<Mutation>> {
    let body = prop_oneof![
        vote().prop_map(PeerMessage::Vote),
        vote_reply().prop_map(PeerMessage::VoteReply),
        propagate().prop_map(PeerMessage::Propagate),
        propagate_reply().prop_map(PeerMessage::PropagateReply),
        read_sample().prop_map(PeerMessage::ReadSample),
        read_sample_reply().prop_map(PeerMessage::ReadSampleReply),
        heartbeat().prop_map(PeerMessage::Heartbeat),
        heartbeat_reply().prop_map(PeerMessage::HeartbeatReply),
        epoch().prop_map(|epoch| PeerMessage::Doubt { epoch }),
        (epoch(), entry_id()).prop_map(|(promise, last)| PeerMessage::Leaderless { promise, last }),
        (entry_id(), entry_id()).prop_map(|(since, named)| PeerMessage::NotMember { since, named }),
    ];
    (number(), body).prop_map(|(correlation, body)| PeerEnvelope { correlation, body })
}
