//! Changes of users and ACLs: how the leader proposes them, and when it answers.

mod acls;
mod users;

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::LogIndex;

use super::catalog::{Catalog, CatalogChange};
use super::log::Change;
use super::{Answer, ClientRequest, Core, RequestId, broker_number};
use crate::wire::Response;

/// Maximum number of changes per request, as in Kafka. They fit into one entry.
const MAX_CHANGES: usize = 10_000;

/// How long the response to a committed change waits for followers to apply it, in milliseconds.
const PROPAGATION_TIMEOUT_MS: u64 = 5_000;

/// The leader's changes of the catalog that are in flight.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// The catalog as it will be once the proposal with this number is applied.
    projected: Option<(u64, Arc<Catalog>)>,
    pending: Vec<Pending>,
}

/// A response that waits until the followers have applied a change, so that the client's next connection
/// finds the change at any broker.
#[derive(Debug)]
struct Pending {
    id: RequestId,
    response: Response,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The proposal with this number, which has the change, is not applied yet.
    Change(u64),
    /// Nor is this empty proposal. It is made after the change is committed, so a follower that has it knows
    /// that the change is committed.
    Marker(u64),
    /// Followers lack this version, which includes the marker.
    Followers { version: LogIndex, deadline_ms: u64 },
}

impl Access {
    pub(super) fn projected(&self) -> Option<Arc<Catalog>> {
        self.projected.as_ref().map(|(_, catalog)| Arc::clone(catalog))
    }
}

impl Core {
    fn projected_catalog(&self) -> Arc<Catalog> {
        self.access.projected().unwrap_or_else(|| Arc::clone(&self.state.catalog))
    }

    /// Proposes the changes as one entry, and responds once the brokers have applied it.
    fn change_catalog(&mut self, incoming: &ClientRequest, changes: Vec<CatalogChange>, response: Response) {
        if changes.is_empty() && self.access.projected.is_none() {
            return self.answer(incoming.id, response);
        }
        if !changes.is_empty() {
            let mut catalog = self.projected_catalog();
            for change in &changes {
                Arc::make_mut(&mut catalog).apply(change);
                self.audit_change(incoming, describe(change));
            }
            self.propose(Change::Catalog(changes));
            self.access.projected = Some((self.proposed, catalog));
        }
        self.access.pending.push(Pending { id: incoming.id, response, stage: Stage::Change(self.proposed) });
    }

    /// Advances the responses that wait for a change of the catalog.
    pub(super) fn release_catalog_changes(&mut self) {
        self.access.projected.take_if(|(proposal, _)| *proposal <= self.applied);
        for Pending { id, response, stage } in std::mem::take(&mut self.access.pending) {
            match self.next_stage(stage) {
                Some(stage) => self.access.pending.push(Pending { id, response, stage }),
                None => self.answer(id, response),
            }
        }
    }

    /// `None` if the response is due.
    fn next_stage(&mut self, stage: Stage) -> Option<Stage> {
        match stage {
            Stage::Change(proposal) | Stage::Marker(proposal) if proposal > self.applied => Some(stage),
            Stage::Change(_) if mutant!(AclAnsweredEarly => true, else self.followers().is_empty()) => None,
            Stage::Change(_) => {
                self.propose(Change::Trim(Vec::new()));
                Some(Stage::Marker(self.proposed))
            }
            Stage::Marker(_) => {
                let deadline_ms = self.now.monotonic_ms + PROPAGATION_TIMEOUT_MS;
                self.next_stage(Stage::Followers { version: self.state.applied.index, deadline_ms })
            }
            Stage::Followers { version, deadline_ms } => {
                let behind = self.followers().iter().filter(|follower| follower.matched < version);
                if self.now.monotonic_ms < deadline_ms && behind.clone().any(|follower| follower.live) {
                    return Some(stage);
                }
                let behind: Vec<i32> = behind.map(|follower| broker_number(follower.node)).collect();
                self.unreached.extend(behind);
                None
            }
        }
    }

    /// Forgets the uncommitted changes after stepping down. Their outcome is unknown.
    pub(super) fn end_catalog_changes(&mut self) {
        self.access.projected = None;
        for Pending { id, response, stage } in std::mem::take(&mut self.access.pending) {
            let answer = match stage {
                Stage::Change(_) => Answer::Close("this broker is no longer the leader".to_owned()),
                Stage::Marker(_) | Stage::Followers { .. } => Answer::Message(response),
            };
            self.answers.push((id, answer));
        }
    }
}

/// The text for the audit log. It has no verifier.
fn describe(change: &CatalogChange) -> String {
    match change {
        CatalogChange::AddAcl(acl) => format!("add ACL: {}", acls::describe(acl)),
        CatalogChange::RemoveAcl(acl) => format!("remove ACL: {}", acls::describe(acl)),
        CatalogChange::SetVerifier(name, verifier) => {
            format!("set the {:?} password of {name}", verifier.hash)
        }
        CatalogChange::RemoveVerifier(name, hash) => format!("remove the {hash:?} password of {name}"),
    }
}
