//! Answers fetches: at once if there are records, else as soon as some arrive.

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;

use super::{Answer, Asked, Broker, Core, Fetching, Read, RequestId};
use crate::core::log::PartitionId;
use crate::wire::codec::Uuid;
use crate::wire::records::{
    FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use crate::wire::{ErrorCode, Request, Response};

/// The most bytes of records in one answer.
const MAX_BYTES: usize = 50 << 20;

/// The longest that a fetch waits, in milliseconds. One whose client is gone takes memory until then.
const MAX_WAIT_MS: u64 = 300_000;

/// How often partitions forget the fetches that have ended, in milliseconds.
const SWEEP_INTERVAL_MS: u64 = 1_000;

/// The first version that names topics by their identities.
const BY_ID: i16 = 13;

/// Fetches that wait for records.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    waiting: BTreeMap<RequestId, (u64, Box<Asked>)>,
    of: BTreeMap<PartitionId, Vec<RequestId>>,
    next_sweep: u64,
}

/// The fetch in a request, if it is one.
pub(super) const fn wanted(request: &Request) -> Option<&FetchRequest> {
    match request {
        Request::Fetch(request) => Some(request),
        _ => None,
    }
}

impl Core {
    pub(super) fn fetch(&mut self, asked: Asked) {
        let Some(request) = wanted(&asked.request) else { return };
        let waits_ms = u64::try_from(request.max_wait_ms).unwrap_or_default().min(MAX_WAIT_MS);
        let until = self.now.monotonic_ms + waits_ms;
        let Some(fetching) = self.plan(&asked, until) else { return self.wait(until, asked) };
        self.answers.push((asked.id, fetching));
    }

    /// The answer, if there is anything to tell or the client waits no longer.
    fn plan(&self, asked: &Asked, until: u64) -> Option<Answer> {
        let request = wanted(&asked.request)?;
        // The epochs 0 and -1 ask for a full fetch, whatever the id is. No session is ever opened.
        if request.session_id != 0 && !matches!(request.session_epoch, -1 | 0) {
            let error_code = ErrorCode::FetchSessionIdNotFound.number();
            return Some(Answer::Message(Response::Fetch(FetchResponse {
                error_code,
                ..Default::default()
            })));
        }
        let (mut reads, mut has_error) = (Vec::new(), false);
        let nearer = self.nearer(&request.rack_id);
        let topics = request.topics.iter().enumerate().map(|(topic_at, topic)| {
            let id = self.topic_id(asked.version, topic.topic_id, &topic.topic);
            let partitions = topic.partitions.iter().enumerate().map(|(partition_at, wanted)| {
                let (mut data, mut read) = self.look(id, wanted, asked.version);
                has_error |= ![0, ErrorCode::OffsetNotAvailable.number()].contains(&data.error_code);
                if let Some(nearer) = nearer.filter(|_| data.error_code == 0) {
                    (data.preferred_read_replica, read, has_error) = (nearer, None, true);
                }
                reads.extend(read.map(|read| Read { at: (topic_at, partition_at), ..read }));
                data
            });
            let (name, topic_id, partitions) = (topic.topic.clone(), topic.topic_id, partitions.collect());
            FetchableTopicResponse { topic: name, topic_id, partitions }
        });
        let response = FetchResponse { responses: topics.collect(), ..Default::default() };
        let has_partitions = request.topics.iter().any(|topic| !topic.partitions.is_empty());
        let waits = until > self.now.monotonic_ms && !has_error && has_partitions && request.min_bytes > 0;
        if waits && reads.is_empty() {
            return None;
        }
        let least = usize::try_from(request.min_bytes.min(request.max_bytes)).unwrap_or_default();
        let unfilled = (waits && least > 1).then(|| {
            let left = i32::try_from(until - self.now.monotonic_ms).unwrap_or(i32::MAX);
            let request = Request::Fetch(FetchRequest { max_wait_ms: left, ..request.clone() });
            (least, Box::new(Asked { request, ..asked.clone() }))
        });
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or_default().min(MAX_BYTES);
        Some(Answer::Fetch(Box::new(Fetching { response, reads, max_bytes, unfilled })))
    }

    /// The in-sync broker in the consumer's rack, if that is another one. The leader sends consumers there.
    fn nearer(&self, rack: &str) -> Option<i32> {
        let is_there = |broker: &Broker| broker.rack.as_deref() == Some(rack);
        if !self.leads() || rack.is_empty() || is_there(self.me()) {
            return None;
        }
        let in_sync = self.in_sync();
        self.brokers.iter().filter(|it| is_there(it)).map(|it| it.id).find(|id| in_sync.contains(id))
    }

    pub(super) fn topic_id(&self, version: i16, id: Uuid, name: &str) -> Option<Uuid> {
        if version >= BY_ID {
            self.state.topics.contains_key(&id).then_some(id)
        } else {
            self.state.names.get(name).copied()
        }
    }

    /// Describes a partition, and chooses the bytes to read from it.
    fn look(
        &self,
        topic: Option<Uuid>,
        wanted: &FetchPartition,
        version: i16,
    ) -> (PartitionData, Option<Read>) {
        let index = wanted.partition;
        let mut data = PartitionData {
            partition_index: index,
            high_watermark: -1,
            records: Some(bytes::Bytes::new()),
            ..Default::default()
        };
        let id = topic.map(|topic| PartitionId { topic, index });
        let Some((id, partition)) = id.and_then(|id| Some((id, self.state.partition(id)?))) else {
            let unknown = if version >= BY_ID && topic.is_none() {
                ErrorCode::UnknownTopicId
            } else {
                ErrorCode::UnknownTopicOrPartition
            };
            data.error_code = unknown.number();
            return (data, None);
        };
        (data.high_watermark, data.last_stable_offset) = (partition.end, partition.end);
        data.log_start_offset = partition.start;
        let offset = wanted.fetch_offset;
        if !(partition.start..=partition.end).contains(&offset) {
            // A broker that lags must not send consumers back to where they began.
            let lacks_it = mutant!(
                LaggardSendsBack => false, else offset > partition.end && !self.is_certain());
            let code = if lacks_it { ErrorCode::OffsetNotAvailable } else { ErrorCode::OffsetOutOfRange };
            data.error_code = code.number();
            return (data, None);
        }
        let max_bytes = usize::try_from(wanted.partition_max_bytes).unwrap_or_default();
        let read = (offset < partition.end).then_some(Read { at: (0, 0), partition: id, offset, max_bytes });
        (data, read)
    }

    fn wait(&mut self, until: u64, asked: Asked) {
        let Some(request) = wanted(&asked.request) else { return };
        for topic in &request.topics {
            let Some(id) = self.topic_id(asked.version, topic.topic_id, &topic.topic) else { continue };
            for wanted in &topic.partitions {
                let partition = PartitionId { topic: id, index: wanted.partition };
                self.fetches.of.entry(partition).or_default().push(asked.id);
            }
        }
        self.fetches.waiting.insert(asked.id, (until, Box::new(asked)));
    }

    /// A fetch goes on when there are more records than it has found.
    pub(super) fn wait_for_more(&mut self, asked: Asked) {
        let Some(request) = wanted(&asked.request) else { return };
        let until = self.now.monotonic_ms + u64::try_from(request.max_wait_ms).unwrap_or_default();
        self.wait(until, asked);
    }

    /// A partition has more records.
    pub(super) fn appended(&mut self, partition: PartitionId) {
        for id in self.fetches.of.remove(&partition).unwrap_or_default() {
            self.end_fetch(id);
        }
    }

    /// A topic is gone: its fetches learn that.
    pub(super) fn topic_gone(&mut self, topic: Uuid) {
        let partitions: Vec<PartitionId> =
            self.fetches.of.keys().copied().filter(|partition| partition.topic == topic).collect();
        partitions.into_iter().for_each(|partition| self.appended(partition));
    }

    /// The state was replaced, so the records that fetches wait for may be there.
    pub(super) fn end_all_fetches(&mut self) {
        self.fetches.of.clear();
        let all: Vec<RequestId> = self.fetches.waiting.keys().copied().collect();
        all.into_iter().for_each(|id| self.end_fetch(id));
    }

    fn end_fetch(&mut self, id: RequestId) {
        let Some((until, asked)) = self.fetches.waiting.remove(&id) else { return };
        match self.plan(&asked, until) {
            Some(answer) => self.answers.push((id, answer)),
            None => self.wait(until, *asked),
        }
    }

    /// Answers those that have waited as long as they want.
    pub(super) fn end_long_fetches(&mut self) {
        let now = self.now.monotonic_ms;
        let over = self.fetches.waiting.iter().filter(|(_, (until, _))| *until <= now).map(|(&id, _)| id);
        let over: Vec<RequestId> = over.collect();
        for id in over {
            self.end_fetch(id);
        }
        if now < self.fetches.next_sweep {
            return;
        }
        // Partitions to which nobody writes would remember who has waited for them.
        let Fetches { waiting, of, next_sweep } = &mut self.fetches;
        *next_sweep = now + SWEEP_INTERVAL_MS;
        of.retain(|_, ids| {
            ids.retain(|id| waiting.contains_key(id));
            !ids.is_empty()
        });
    }
}

#[cfg(test)]
impl Fetches {
    /// How many fetches the partitions remember.
    pub(super) fn remembered(&self) -> usize {
        self.of.values().map(Vec::len).sum()
    }
}
