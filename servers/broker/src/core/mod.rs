//! The broker: requests and committed changes go in, and what is to be logged and answered comes out. It has
//! no socket, file, clock or source of chance.
//!
//! An answer that depends on a change is ready when the change is proposed, and is held until that is
//! applied: by then a majority has it on disk.

mod acls;
mod admin;
mod cluster;
mod configs;
mod dispatch;
mod fetch;
mod groups;
mod interface;
pub mod log;
mod meta;
mod not_leader;
mod offsets;
mod partitions;
mod produce;
mod quotas;
mod read_index;
mod replication;
pub mod settings;
pub mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use quorumkv_mutants::mutant;
use quorumkv_protocol::Epoch;
use quorumkv_protocol::entry::Body;

use self::cluster::Removal;
pub use self::cluster::broker_number;
use self::fetch::Fetches;
use self::groups::Groups;
pub use self::interface::{
    Answer, Asked, Effects, Fetching, Forwarding, Input, Lookup, Now, Read, RequestId, Settings,
};
pub use self::log::Broker;
use self::log::{Change, PartitionId};
use self::quotas::Quotas;
use self::read_index::Doubts;
use self::replication::Replication;
use self::state::{Partition, State};
use crate::wire::codec::Uuid;
use crate::wire::{ErrorCode, Response};

/// Why a part of a request is refused: the code for programs, and the message for people.
type Refused = (ErrorCode, String);

/// An answer that waits for a change.
#[derive(Debug)]
enum Held {
    Answer(RequestId, Answer),
    /// The request can be answered once the change is applied.
    Again(Box<Asked>),
}

/// The core of a broker.
#[derive(Debug)]
pub struct Core {
    state: State,
    settings: Settings,
    now: Now,
    /// The epoch in which this broker leads.
    epoch: Option<Epoch>,
    doubts: Doubts,
    /// Changes that this leader has proposed, and how many of them are applied.
    proposed: u64,
    applied: u64,
    /// Answers with the number of the last change that they wait for.
    held: VecDeque<(u64, Held)>,
    /// Partitions as they are after everything that was proposed.
    ahead: BTreeMap<PartitionId, Partition>,
    /// Topics that are being made, with the numbers of their partitions.
    names_ahead: BTreeMap<String, i32>,
    /// The settings and the partition counts of topics that this leader has changed, after everything that
    /// was proposed.
    settings_ahead: BTreeMap<Uuid, BTreeMap<String, String>>,
    counts_ahead: BTreeMap<Uuid, usize>,
    /// The names of the topics that this leader has deleted last.
    deleted: VecDeque<String>,
    fetches: Fetches,
    groups: Groups,
    quotas: Quotas,
    /// All brokers that are known, those that are registered now, and which of them leads.
    brokers: Vec<Broker>,
    registered: Vec<Broker>,
    leader: Option<i32>,
    /// The brokers that lag, as far as this one knows.
    lagging: Vec<i32>,
    replication: Replication,
    removals: Vec<Removal>,
    missing: Vec<String>,
    disk_full: bool,
    log: Vec<Change>,
    answers: Vec<(RequestId, Answer)>,
}

impl Core {
    /// A broker with this state.
    #[must_use]
    pub fn new(state: State, settings: Settings, now: Now) -> Self {
        let brokers = vec![settings.me.clone()];
        Self {
            state,
            settings,
            now,
            epoch: None,
            doubts: Doubts::default(),
            proposed: 0,
            applied: 0,
            held: VecDeque::new(),
            ahead: BTreeMap::new(),
            names_ahead: BTreeMap::new(),
            settings_ahead: BTreeMap::new(),
            counts_ahead: BTreeMap::new(),
            deleted: VecDeque::new(),
            quotas: Quotas::default(),
            fetches: Fetches::default(),
            groups: Groups::default(),
            brokers,
            registered: Vec::new(),
            leader: None,
            lagging: Vec::new(),
            replication: Replication::default(),
            removals: Vec::new(),
            missing: Vec::new(),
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

    /// Whether a broker is registered, as far as anybody is.
    #[must_use]
    pub fn is_here(&self, broker: &Broker) -> bool {
        let is_it = |known: &Broker| known.id == broker.id;
        self.registered.is_empty() || self.registered.iter().any(is_it) || is_it(&self.settings.me)
    }

    /// The brokers that clients can reach: those that are registered, and the leader.
    fn reachable(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().filter(|broker| self.is_here(broker) || Some(broker.id) == self.leader)
    }

    /// All brokers that are known.
    #[must_use]
    pub fn brokers(&self) -> &[Broker] {
        &self.brokers
    }

    /// The broker that leads, as far as this one knows.
    #[must_use]
    pub fn leader(&self) -> Option<&Broker> {
        self.brokers.iter().find(|broker| Some(broker.id) == self.leader)
    }

    /// Whether this broker leads.
    #[must_use]
    pub const fn leads(&self) -> bool {
        self.epoch.is_some()
    }

    /// Whether this broker's disk is nearly full or, if it leads, that of any voter.
    #[must_use]
    pub const fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    /// Takes in something that has happened.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.now = now;
        match input {
            Input::Asked(asked) => self.asked(*asked),
            Input::Unfilled(asked) => self.wait_for_more(*asked),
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
                            self.changed(change);
                        }
                    }
                }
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
                self.know_brokers();
            }
            Input::Brokers(registered, leader) => {
                self.registered = registered;
                self.leader = if self.leads() { Some(self.settings.me.id) } else { leader };
                self.know_brokers();
            }
            Input::StoodDown => {
                self.epoch = None;
                self.leader = None;
                // Proposals that no other broker has got are no longer awaited.
                (self.proposed, self.applied) = (0, 0);
                self.leave_groups();
                self.end_replication();
                mutant!(OffsetsOfLostRecords => (), else self.ahead.clear());
                self.names_ahead.clear();
                self.settings_ahead.clear();
                self.counts_ahead.clear();
                self.lagging.clear();
                let reason = "another broker leads now";
                for (_, held) in std::mem::take(&mut self.held) {
                    let closed = Answer::Close(reason.to_owned());
                    self.answers.push(match held {
                        Held::Answer(id, answer) => {
                            (id, mutant!(LostRecordsAcknowledged => answer, else { drop(answer); closed }))
                        }
                        Held::Again(asked) => (asked.id, closed),
                    });
                }
                self.end_quotas();
            }
            Input::Expired(trims) => {
                if self.leads() && !trims.is_empty() {
                    self.propose(Change::Trim(trims));
                }
            }
            Input::DiskFull(is_full) => self.disk_full = is_full,
            Input::Settled(number, is_certain) => self.is_settled(number, is_certain),
            Input::Lagging(brokers) => self.set_lagging(brokers),
            Input::Progress(followers) => self.on_progress(followers),
            Input::Tick => self.tick(),
        }
    }

    /// The leader logs the addresses of brokers, for times when the registry is away.
    fn know_brokers(&mut self) {
        let known = &self.state.brokers;
        let news: Vec<Broker> =
            self.registered.iter().filter(|broker| known.get(&broker.id) != Some(broker)).cloned().collect();
        self.list_brokers();
        if self.leads() && !news.is_empty() {
            self.propose(Change::Brokers(news));
        }
    }

    /// The brokers that are registered count, and beside them the members that the log has an address of.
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
            settle: self.doubts.ask(),
        }
    }

    /// Another broker's state takes the place of this one's.
    pub fn replace(&mut self, state: State) {
        self.state = state;
        self.list_brokers();
        self.end_all_fetches();
    }

    fn answer(&mut self, id: RequestId, response: Response) {
        self.answers.push((id, Answer::Message(response)));
    }

    fn propose(&mut self, change: Change) {
        self.proposed += 1;
        self.log.push(change);
    }

    /// Answers when everything that was proposed so far is applied.
    fn answer_after(&mut self, id: RequestId, answer: Answer) {
        let after = mutant!(RecordsAcknowledgedEarly => 0, else self.proposed);
        self.held.push_back((after, Held::Answer(id, answer)));
        self.release();
    }

    /// Looks at a request again when everything that was proposed so far is applied.
    fn ask_again(&mut self, asked: Asked) {
        self.held.push_back((self.proposed, Held::Again(Box::new(asked))));
        self.release();
    }

    fn release(&mut self) {
        while let Some((_, held)) = self.held.pop_front_if(|(after, _)| *after <= self.applied) {
            match held {
                Held::Answer(id, answer) => self.answers.push((id, answer)),
                Held::Again(asked) => self.asked(*asked),
            }
        }
    }

    /// A change is applied. Tells those who have waited for it.
    fn changed(&mut self, change: &Change) {
        match change {
            Change::Append(parts) => {
                for part in parts {
                    self.appended(part.partition);
                }
            }
            Change::CreateTopic { name, .. } => {
                self.names_ahead.remove(name);
            }
            Change::DeleteTopic { id } => {
                self.ahead.retain(|partition, _| partition.topic != *id);
                self.settings_ahead.remove(id);
                self.counts_ahead.remove(id);
                self.topic_gone(*id);
            }
            Change::Brokers(_) => self.know_brokers(),
            Change::AddPartitions { .. }
            | Change::Configure { .. }
            | Change::Trim(_)
            | Change::Commit { .. }
            | Change::DeleteGroup { .. } => {}
        }
    }

    fn tick(&mut self) {
        self.end_long_fetches();
        self.tick_groups();
        self.tick_quotas();
        self.end_removals();
    }

    /// The identity of a partition that exists.
    fn partition_id(&self, topic: &str, index: i32) -> Option<PartitionId> {
        let id = PartitionId { topic: *self.state.names.get(topic)?, index };
        self.state.partition(id).map(|_| id)
    }

    /// A partition after everything that was proposed.
    fn ahead(&mut self, id: PartitionId) -> Option<&mut Partition> {
        if !self.ahead.contains_key(&id) {
            let partition = self.state.partition(id)?.clone();
            self.ahead.insert(id, partition);
        }
        self.ahead.get_mut(&id)
    }

    /// The epoch, as clients see it.
    fn leader_epoch(&self) -> i32 {
        self.epoch.map_or(-1, |epoch| i32::try_from(epoch.counter()).unwrap_or(i32::MAX))
    }
}
