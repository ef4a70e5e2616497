//! A group's members and their assignments, as any broker can read them from the log.

use bytes::Bytes;

use super::group::{Group, State};
use super::subscriptions::CONSUMER;
use crate::core::Core;
use crate::wire::codec::{Reader, Value};

/// The outcome of a group's last completed rebalance.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Membership {
    /// The protocol type, usually `consumer`; empty if the group never had a member.
    pub kind: String,
    /// The generation.
    pub generation: i32,
    /// The assignment protocol, such as `range`.
    pub protocol: Option<String>,
    /// The members, by id.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The client id.
    pub client: String,
    /// The client's address.
    pub host: String,
    /// Whether the member has computed the assignment.
    pub is_leader: bool,
    /// Its topics with their partitions; `None` unless it has a consumer's assignment.
    pub assignment: Option<Vec<(String, Vec<i32>)>>,
}

impl Membership {
    /// Decodes the [note](crate::core::state::Group::note) of a group, which may have megabytes.
    #[must_use]
    pub fn from_note(note: &str) -> Self {
        let Group { kind, generation, protocol, leader, members, .. } = Group::restore(note, 0);
        let members = members.into_iter().map(|(id, member)| GroupMember {
            is_leader: leader.as_ref() == Some(&id),
            id,
            instance: member.instance,
            client: member.client,
            host: member.host,
            assignment: if kind == CONSUMER { assigned_partitions(member.assignment) } else { None },
        });
        Self { members: members.collect(), kind, generation, protocol }
    }
}

impl Core {
    /// The groups that are rebalancing, by name. Only the leader knows of any.
    pub fn rebalancing_groups(&self) -> impl Iterator<Item = &String> {
        let is_rebalancing = |group: &Group| !matches!(group.state, State::Empty | State::Stable);
        self.groups.active.iter().filter(move |(_, group)| is_rebalancing(group)).map(|(name, _)| name)
    }
}

/// Every version of a consumer's assignment begins with its number and the partitions.
fn assigned_partitions(assignment: Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let mut input = Reader::new(assignment, 0, false);
    i16::read(&mut input).ok()?;
    let topics = i32::read(&mut input).ok()?;
    (0..topics).map(|_| Some((String::read(&mut input).ok()?, Vec::read(&mut input).ok()?))).collect()
}
