//! The broker's state machine: requests and committed entries go in, proposals and answers come out. It has
//! no socket, file, clock or random source.
//!
//! A response that depends on a change is built when the change is proposed, and held until it is applied. By
//! then a majority has it on disk.

mod access;
mod admin;
pub mod authorizer;
pub mod catalog;
mod cluster;
pub mod compaction;
mod configs;
mod dispatch;
mod fetch;
mod groups;
mod interface;
pub mod log;
mod machine;
mod meta;
mod not_leader;
mod offsets;
mod partitions;
mod produce;
mod quotas;
mod read_index;
mod refusals;
mod replication;
mod rights;
pub mod settings;
pub mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use quorumkv_mutants::mutant;
use quorumkv_protocol::Epoch;
use quorumkv_protocol::entry::Body;

use self::access::Access;
pub use self::authorizer::Principal;
use self::cluster::Removal;
pub use self::cluster::broker_number;
use self::fetch::Fetches;
use self::groups::Groups;
pub use self::groups::{GroupMember, Membership};
pub use self::interface::{
    Answer, AuditRecord, ClientRequest, Effects, FetchPlan, ForwardedRequest, Input, Lookup, Now, Read,
    RequestId, SecuritySettings, Settings,
};
pub use self::log::Broker;
use self::log::{Change, PartitionId};
pub use self::meta::api_versions;
use self::quotas::Quotas;
use self::read_index::ReadIndexQueue;
use self::replication::Replication;
use self::state::{Partition, State};
use crate::wire::codec::Uuid;
use crate::wire::{ErrorCode, Response};

/// The error code and message for one part of a request.
type ApiError = (ErrorCode, String);

/// A response that waits for a change.
#[derive(Debug)]
enum PendingAnswer {
    Answer(RequestId, Answer),
    /// The request is handled again once the change is applied.
    Retry(Box<ClientRequest>),
}

/// The core of a broker.
#[derive(Debug)]
pub struct Core {
    state: State,
    settings: Settings,
    now: Now,
    /// The epoch in which this broker leads.
    epoch: Option<Epoch>,
    read_index: ReadIndexQueue,
    /// Changes that this leader has proposed, and how many of them are applied.
    proposed: u64,
    applied: u64,
    /// Each with the number of the last proposal that it waits for.
    pending: VecDeque<(u64, PendingAnswer)>,
    /// The partitions as they will be once all proposals are applied.
    projected: BTreeMap<PartitionId, Partition>,
    /// Topics whose creation is proposed, with their partition counts.
    pending_topics: BTreeMap<String, i32>,
    /// The settings and partition counts that this leader has changed, as they will be once all proposals are
    /// applied.
    projected_settings: BTreeMap<Uuid, BTreeMap<String, String>>,
    projected_counts: BTreeMap<Uuid, usize>,
    /// The topics most recently deleted by this leader.
    deleted: VecDeque<String>,
    fetches: Fetches,
    groups: Groups,
    quotas: Quotas,
    access: Access,
    /// All known brokers, the currently registered ones, and the leader's id.
    brokers: Vec<Broker>,
    registered: Vec<Broker>,
    leader: Option<i32>,
    /// The brokers known to lag.
    lagging: Vec<i32>,
    replication: Replication,
    removals: Vec<Removal>,
    missing: Vec<String>,
    audit: Vec<AuditRecord>,
    unreached: Vec<i32>,
    disk_full: bool,
    log: Vec<Change>,
    answers: Vec<(RequestId, Answer)>,
}

impl Core {
    /// Creates a follower with this state.
    #[must_use]
    pub fn new(state: State, settings: Settings, now: Now) -> Self {
        let brokers = vec![settings.me.clone()];
        Self {
            state,
            settings,
            now,
            epoch: None,
            read_index: ReadIndexQueue::default(),
            proposed: 0,
            applied: 0,
            pending: VecDeque::new(),
            projected: BTreeMap::new(),
            pending_topics: BTreeMap::new(),
            projected_settings: BTreeMap::new(),
            projected_counts: BTreeMap::new(),
            deleted: VecDeque::new(),
            quotas: Quotas::default(),
            access: Access::default(),
            fetches: Fetches::default(),
            groups: Groups::default(),
            brokers,
            registered: Vec::new(),
            leader: None,
            lagging: Vec::new(),
            replication: Replication::default(),
            removals: Vec::new(),
            missing: Vec::new(),
            audit: Vec::new(),
            unreached: Vec::new(),
            disk_full: false,
            log: Vec::new(),
            answers: Vec::new(),
        }
    }

    /// The applied state.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// This broker, as clients see it.
    #[must_use]
    pub const fn me(&self) -> &Broker {
        &self.settings.me
    }

    /// The name of the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.settings.cluster
    }

    /// Whether a broker is registered. If the registry lists none, all count as registered.
    #[must_use]
    pub fn is_registered(&self, broker: &Broker) -> bool {
        let is_it = |known: &Broker| known.id == broker.id;
        self.registered.is_empty() || self.registered.iter().any(is_it) || is_it(&self.settings.me)
    }

    /// The brokers that clients can reach: those that are registered, and the leader.
    fn reachable(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().filter(|broker| self.is_registered(broker) || Some(broker.id) == self.leader)
    }

    /// All known brokers.
    #[must_use]
    pub fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    /// The leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<&Broker> {
        self.brokers.iter().find(|broker| Some(broker.id) == self.leader)
    }

    /// Whether this broker leads.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.epoch.is_some()
    }

    /// Whether this broker, as the leader, would refuse records for lack of space.
    #[must_use]
    pub const fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    /// Handles one input.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.now = now;
        match input {
            Input::Request(incoming) => self.on_request(*incoming),
            Input::DelayedFetch(incoming) => self.wait_for_more(*incoming),
            Input::Committed(entries) => {
                for entry in entries {
                    self.state.applied = entry.id;
                    match &*entry.body {
                        Body::Open => {}
                        Body::Configure(change) => {
                            self.state.members = change.configuration.clone();
                            self.list_brokers();
                        }
                        Body::Write(change) => {
                            self.state.apply(change);
                            self.applied += u64::from(self.epoch == Some(entry.id.epoch));
                            self.on_applied(change);
                        }
                    }
                }
                self.release_catalog_changes();
                self.release();
                self.release_replicated();
            }
            Input::Elected(epoch) => {
                self.epoch = Some(epoch);
                (self.proposed, self.applied) = (0, 0);
                self.leader = Some(self.settings.me.id);
                self.begin_replication();
                mutant!(GroupsForgotten => (), else self.restore_groups());
                self.quotas = Quotas::restore(&self.state);
                self.update_brokers();
            }
            Input::Brokers(registered, leader) => {
                self.registered = registered;
                self.leader = if self.leads() { Some(self.settings.me.id) } else { leader };
                self.update_brokers();
            }
            Input::SteppedDown => self.step_down(),
            Input::Expired(trims) => {
                if self.leads() && !trims.is_empty() {
                    self.propose(Change::Trim(trims));
                }
            }
            Input::DiskFull(is_full) => self.disk_full = is_full,
            Input::Barrier(id) => self.read_index.add_barrier(id),
            Input::ReadIndexResult(number, is_confirmed) => self.on_read_index(number, is_confirmed),
            Input::Lagging(brokers) => self.set_lagging(brokers),
            Input::Progress(followers) => self.on_progress(followers),
            Input::Tick => self.tick(true),
            Input::TickUnderBackpressure => self.tick(false),
        }
    }

    fn step_down(&mut self) {
        self.epoch = None;
        self.leader = None;
        // Uncommitted proposals are no longer awaited.
        (self.proposed, self.applied) = (0, 0);
        self.unload_groups();
        self.end_replication();
        self.end_catalog_changes();
        mutant!(OffsetsOfLostRecords => (), else self.projected.clear());
        self.pending_topics.clear();
        self.projected_settings.clear();
        self.projected_counts.clear();
        self.lagging.clear();
        let reason = "this broker is no longer the leader";
        for (_, pending) in std::mem::take(&mut self.pending) {
            let closed = Answer::Close(reason.to_owned());
            self.answers.push(match pending {
                PendingAnswer::Answer(id, answer) => {
                    (id, mutant!(LostRecordsAcknowledged => answer, else { drop(answer); closed }))
                }
                PendingAnswer::Retry(incoming) => (incoming.id, closed),
            });
        }
        self.end_quotas();
    }

    /// The leader logs the brokers' addresses, for use while the registry is unavailable.
    fn update_brokers(&mut self) {
        let known = &self.state.brokers;
        let updated: Vec<Broker> =
            self.registered.iter().filter(|broker| known.get(&broker.id) != Some(broker)).cloned().collect();
        self.list_brokers();
        if self.leads() && !updated.is_empty() {
            self.propose(Change::Brokers(updated));
        }
    }

    /// Lists the registered brokers, and the members whose address is in the log.
    fn list_brokers(&mut self) {
        let mut all = self.state.brokers.clone();
        all.retain(|id, _| self.is_member(*id));
        all.extend(self.registered.iter().map(|broker| (broker.id, broker.clone())));
        all.insert(self.settings.me.id, self.settings.me.clone());
        self.brokers = all.into_values().collect();
    }

    /// The effects of all inputs since the last call.
    pub fn flush(&mut self) -> Effects {
        use std::mem::take;
        self.quotas.annotate(&mut self.answers);
        Effects {
            log: take(&mut self.log),
            answers: take(&mut self.answers),
            missing: take(&mut self.missing),
            read_index: self.read_index.start_round(),
            has_passed_barrier: take(&mut self.read_index.has_passed),
            audit: take(&mut self.audit),
            unreached: take(&mut self.unreached),
        }
    }

    /// Replaces the state with that of an installed checkpoint.
    pub fn replace(&mut self, state: State) {
        self.state = state;
        self.list_brokers();
        self.retry_all_fetches();
    }

    fn answer(&mut self, id: RequestId, response: Response) {
        self.answers.push((id, Answer::Message(response)));
    }

    fn propose(&mut self, change: Change) {
        self.proposed += 1;
        self.log.push(change);
    }

    /// Answers once all current proposals are applied.
    fn answer_after(&mut self, id: RequestId, answer: Answer) {
        let after = mutant!(RecordsAcknowledgedEarly => 0, else self.proposed);
        self.pending.push_back((after, PendingAnswer::Answer(id, answer)));
        self.release();
    }

    /// Handles a request again once all current proposals are applied.
    fn retry_after(&mut self, incoming: ClientRequest) {
        self.pending.push_back((self.proposed, PendingAnswer::Retry(Box::new(incoming))));
        self.release();
    }

    fn release(&mut self) {
        while let Some((_, pending)) = self.pending.pop_front_if(|(after, _)| *after <= self.applied) {
            match pending {
                PendingAnswer::Answer(id, answer) => self.answers.push((id, answer)),
                PendingAnswer::Retry(incoming) => self.on_request(*incoming),
            }
        }
    }

    /// Updates the projections and wakes the delayed fetches after a change is applied.
    fn on_applied(&mut self, change: &Change) {
        match change {
            Change::Append(parts) => {
                for part in parts {
                    self.wake_fetches(part.partition);
                }
            }
            Change::CreateTopic { name, .. } => {
                self.pending_topics.remove(name);
            }
            Change::DeleteTopic { id } => {
                self.projected.retain(|partition, _| partition.topic != *id);
                self.projected_settings.remove(id);
                self.projected_counts.remove(id);
                self.on_topic_deleted(*id);
            }
            Change::Brokers(_) => self.update_brokers(),
            // A waiting fetch may have lost its right.
            Change::Catalog(_) => self.retry_all_fetches(),
            Change::AddPartitions { .. }
            | Change::Configure { .. }
            | Change::Trim(_)
            | Change::Commit { .. }
            | Change::DeleteGroup { .. } => {}
        }
    }

    fn tick(&mut self, reads_requests: bool) {
        self.expire_fetches();
        if reads_requests {
            self.tick_groups();
        }
        self.tick_quotas();
        self.complete_removals();
        self.release_catalog_changes();
    }

    /// The id of a partition, if it exists.
    fn partition_id(&self, topic: &str, index: i32) -> Option<PartitionId> {
        let id = PartitionId { topic: *self.state.names.get(topic)?, index };
        self.state.partition(id).map(|_| id)
    }

    /// A partition as it will be once all proposals are applied.
    fn projected(&mut self, id: PartitionId) -> Option<&mut Partition> {
        if !self.projected.contains_key(&id) {
            let partition = self.state.partition(id)?.clone();
            self.projected.insert(id, partition);
        }
        self.projected.get_mut(&id)
    }

    /// The epoch, as clients see it.
    fn leader_epoch(&self) -> i32 {
        self.epoch.map_or(-1, |epoch| i32::try_from(epoch.counter()).unwrap_or(i32::MAX))
    }
}
