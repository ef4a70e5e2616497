//! The logged form of a group's membership, by which the group outlives its coordinator.
//!
//! As in Kafka, a group is saved when it has an assignment, when a static member is replaced, and when it is
//! empty. A rebalance interrupted by a failover restarts from the last assignment.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::group::{Group, Member, State};

/// Maximum size of a note, which must fit into one entry. A larger group is saved without its members.
const MAX_NOTE_BYTES: usize = 8 << 20;

/// A group in its note, as JSON. The names of the fields are stable.
#[derive(Default, Serialize, Deserialize)]
struct SavedGroup {
    kind: String,
    generation: i32,
    protocol: Option<String>,
    leader: Option<String>,
    /// In the order in which they joined.
    members: Vec<SavedMember>,
}

/// A member. Bytes are hexadecimal.
#[derive(Serialize, Deserialize)]
struct SavedMember {
    id: String,
    instance: Option<String>,
    client: String,
    host: String,
    session_ms: u64,
    rebalance_ms: u64,
    protocols: Vec<(String, String)>,
    assignment: String,
}

impl Group {
    /// Encodes the note for [`Group::restore`].
    pub(super) fn save(&self) -> String {
        let empty = SavedGroup { kind: self.kind.clone(), generation: self.generation, ..Default::default() };
        let encode = |saved: &SavedGroup| serde_json::to_string(saved).unwrap_or_default();
        let without_members = encode(&empty);
        if self.state != State::Stable || self.bytes() > MAX_NOTE_BYTES / 2 {
            return without_members;
        }
        let mut members: Vec<_> = self.members.iter().collect();
        members.sort_by_key(|(_, member)| member.order);
        let members = members.into_iter().map(|(id, member)| SavedMember {
            id: id.clone(),
            instance: member.instance.clone(),
            client: member.client.clone(),
            host: member.host.clone(),
            session_ms: member.session_ms,
            rebalance_ms: member.rebalance_ms,
            protocols: member
                .protocols
                .iter()
                .map(|(name, metadata)| (name.clone(), hex(metadata)))
                .collect(),
            assignment: hex(&member.assignment),
        });
        let (protocol, leader, members) = (self.protocol.clone(), self.leader.clone(), members.collect());
        let note = encode(&SavedGroup { protocol, leader, members, ..empty });
        if note.len() > MAX_NOTE_BYTES { without_members } else { note }
    }

    /// Decodes a note; an empty note yields a new group. Each member's session restarts at `now`.
    pub(super) fn restore(note: &str, now: u64) -> Self {
        let SavedGroup { kind, generation, protocol, leader, members } =
            serde_json::from_str(note).unwrap_or_default();
        let state = if members.is_empty() { State::Empty } else { State::Stable };
        let joined = members.len() as u64;
        let members = (1..).zip(members).map(|(order, saved)| {
            let member = Member {
                order,
                instance: saved.instance,
                client: saved.client,
                host: saved.host,
                session_ms: saved.session_ms,
                rebalance_ms: saved.rebalance_ms,
                protocols: saved.protocols.into_iter().map(|(name, text)| (name, unhex(&text))).collect(),
                assignment: unhex(&saved.assignment),
                seen: now,
                ..Default::default()
            };
            (saved.id, member)
        });
        Self {
            state,
            kind,
            generation,
            protocol,
            leader,
            members: members.collect(),
            joined,
            ..Default::default()
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(u32::from(digit), 16)).collect()
}

fn unhex(text: &str) -> Bytes {
    let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).filter_map(byte).collect()
}
