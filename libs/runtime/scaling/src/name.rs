//! The DNS names that Kubernetes gives to the pods of a StatefulSet.

use std::fmt;
use std::str::FromStr;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, Configuration, MAX_MEMBERS, Member};
use thiserror::Error;

/// The DNS name of a pod: `SET-ORDINAL.SERVICE.NAMESPACE`, and any further labels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodName {
    set: String,
    ordinal: u8,
    namespace: String,
    /// Everything after the first label.
    domain: String,
}

/// A text that is not the DNS name of a pod.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "--pod-host {0:?} is not the DNS name of a pod of a StatefulSet with an ordinal below {MAX_MEMBERS}, such as kvd-0.SERVICE.NAMESPACE.svc.cluster.local"
)]
pub struct PodNameError(String);

impl PodName {
    /// The name of the StatefulSet.
    #[must_use]
    pub fn set(&self) -> &str {
        &self.set
    }

    /// The namespace of the StatefulSet.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The number of the pod, from 0.
    #[must_use]
    pub const fn ordinal(&self) -> u8 {
        self.ordinal
    }

    /// The DNS name of the pod with this ordinal.
    #[must_use]
    pub fn sibling(&self, ordinal: u8) -> String {
        format!("{}-{ordinal}.{}", self.set, self.domain)
    }

    /// The ordinal of a member, if it is a pod of the same StatefulSet.
    #[must_use]
    pub fn ordinal_of(&self, member: &Member) -> Option<u8> {
        let other: Self = member.address.rsplit_once(':')?.0.parse().ok()?;
        (other.set == self.set && other.domain == self.domain).then_some(other.ordinal)
    }

    /// The removals of the pods that a StatefulSet with these `replicas` does not have. Learners come first,
    /// since one may be about to replace a voter, and the leader comes last, which saves elections. Members
    /// outside the StatefulSet stay.
    #[must_use]
    pub fn removals(&self, members: &Configuration, leader: NodeId, replicas: u8) -> Vec<Change> {
        let is_surplus = |member: &&Member| self.ordinal_of(member).is_some_and(|it| it >= replicas);
        let mut surplus: Vec<NodeId> = members.members().filter(is_surplus).map(|it| it.node).collect();
        surplus.sort_by_key(|&node| (members.is_voter(node), node == leader));
        surplus.into_iter().map(Change::Remove).collect()
    }
}

impl FromStr for PodName {
    type Err = PodNameError;

    fn from_str(text: &str) -> Result<Self, PodNameError> {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
        let parse = || {
            let (pod, domain) = text.split_once('.')?;
            let (set, ordinal) = pod.rsplit_once('-')?;
            let namespace = domain.split('.').nth(1)?.to_owned();
            let ordinal = ordinal.parse().ok().filter(|&ordinal| usize::from(ordinal) < MAX_MEMBERS)?;
            let name = Self { set: set.to_owned(), ordinal, namespace, domain: domain.to_owned() };
            (is_label(set) && domain.split('.').all(is_label) && name.to_string() == text).then_some(name)
        };
        parse().ok_or_else(|| PodNameError(text.to_owned()))
    }
}

impl fmt::Display for PodName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sibling(self.ordinal))
    }
}
