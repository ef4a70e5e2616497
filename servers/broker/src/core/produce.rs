//! Producing: a batch gets its place, and is answered when a majority has it on disk.

use bytes::Bytes;
use quorumkv_mutants::mutant;

use super::{Answer, Asked, Core, Refused};
use crate::core::log::{Change, Part, PartitionId};
use crate::core::settings::Admission;
use crate::core::state::Numbered;
use crate::storage::records::Refusal;
use crate::wire::batch::{BadBatch, Batch, TimestampType, placed, stamped};
use crate::wire::records::{
    InitProducerIdResponse, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use crate::wire::{ErrorCode, Request, Response};

/// Batches of one request that are longer together become several entries.
const ENTRY_BYTES: usize = 8 << 20;

/// The first version that names topics by their identities.
const BY_ID: i16 = 13;

/// The first version whose clients can read zstd.
const ZSTD: i16 = 7;

fn refused(code: ErrorCode, why: &(impl ToString + ?Sized)) -> Refused {
    (code, why.to_string())
}

impl Core {
    pub(super) fn produce(&mut self, asked: Asked) {
        self.produce_unless(asked, None);
    }

    /// With a refusal, every partition gets that as its answer.
    pub(super) fn produce_unless(&mut self, asked: Asked, refusal: Option<Refused>) {
        let Request::Produce(request) = asked.request else { return };
        let ProduceRequest { transactional_id, acks, timeout_ms, topic_data } = request;
        let general = if !matches!(acks, -1..=1) {
            Some(refused(ErrorCode::InvalidRequiredAcks, "acks has to be 0, 1 or all"))
        } else if transactional_id.is_some() {
            Some(refused(ErrorCode::TransactionalIdAuthorizationFailed, NO_TRANSACTIONS))
        } else if !self.leads() {
            Some(refused(ErrorCode::NotLeaderOrFollower, "another broker leads"))
        } else {
            refusal
        };
        let (mut parts, mut bytes, mut problem) = (Vec::new(), 0, None);
        let mut responses = Vec::with_capacity(topic_data.len());
        let mut replicas = Vec::with_capacity(topic_data.len());
        for topic in topic_data {
            let id = if asked.version >= BY_ID {
                self.state.topics.contains_key(&topic.topic_id).then_some(topic.topic_id)
            } else {
                self.state.names.get(&topic.name).copied()
            };
            let required = id.filter(|_| acks == -1).and_then(|id| self.required_replicas(id));
            let general = general.clone().or_else(|| self.lacks_replicas(required?));
            replicas.push(required);
            let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
            for PartitionProduceData { index, records } in topic.partition_data {
                let unknown = if asked.version >= BY_ID {
                    ErrorCode::UnknownTopicId
                } else {
                    ErrorCode::UnknownTopicOrPartition
                };
                let placed = match (&general, id) {
                    (Some(refused), _) => Err(refused.clone()),
                    (None, None) => Err(refused(unknown, "there is no such topic")),
                    (None, Some(topic)) => self.place(PartitionId { topic, index }, records, asked.version),
                };
                let mut response = PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
                match placed {
                    Ok(Placed { base, start, part, append_ms }) => {
                        response.log_append_time_ms = append_ms;
                        (response.base_offset, response.log_start_offset) = (base, start);
                        if let Some(part) = part {
                            if !parts.is_empty() && bytes + part.batch.len() > ENTRY_BYTES {
                                self.propose(Change::Append(std::mem::take(&mut parts)));
                                bytes = 0;
                            }
                            bytes += part.batch.len();
                            parts.push(part);
                        }
                    }
                    Err((code, why)) => {
                        problem.get_or_insert_with(|| why.clone());
                        (response.error_code, response.error_message) = (code.number(), Some(why));
                    }
                }
                partition_responses.push(response);
            }
            let (name, topic_id) = (topic.name, topic.topic_id);
            responses.push(TopicProduceResponse { name, topic_id, partition_responses });
        }
        if !parts.is_empty() {
            self.propose(Change::Append(parts));
        } else if is_out_of_order(&responses) {
            // Clients give up for good. A leader that others have given up may miss what came before, and it
            // gets nothing committed.
            self.propose(Change::Trim(Vec::new()));
        }
        let answer = match (acks, problem) {
            // The client has no other way to learn of it.
            (0, Some(problem)) => {
                Answer::Close(format!("a client that wants no answers has sent this: {problem}"))
            }
            (0, None) => Answer::Nothing,
            _ if self.leads() && replicas.iter().any(Option::is_some) => {
                return self.answer_when_replicated(asked.id, responses, replicas, timeout_ms);
            }
            _ => Answer::Message(Response::Produce(ProduceResponse { responses, ..Default::default() })),
        };
        self.answer_after(asked.id, answer);
    }

    /// Gives a batch its place.
    fn place(&mut self, id: PartitionId, records: Option<Bytes>, version: i16) -> Result<Placed, Refused> {
        let admission = self.state.topics.get(&id.topic).map(|topic| Admission::of(&topic.settings));
        let (epoch, disk_full, now_ms) = (self.leader_epoch(), self.disk_full, self.now.wall_ms);
        let Some((partition, admission)) = self.ahead(id).zip(admission) else {
            return Err(refused(ErrorCode::UnknownTopicOrPartition, "there is no such partition"));
        };
        // The connection has taken out a batch whose records it could not decode.
        let Some(mut records) = records else {
            return Err(refused(
                ErrorCode::InvalidRecord,
                "the records of the batch are missing or malformed",
            ));
        };
        if records.len() > admission.max_bytes {
            let why = format!(
                "the batch has {} bytes, and max.message.bytes permits {}",
                records.len(),
                admission.max_bytes
            );
            return Err(refused(ErrorCode::MessageTooLarge, &why));
        }
        if disk_full {
            return Err(refused(ErrorCode::KafkaStorageError, "the disk of a broker is nearly full"));
        }
        let batch = Batch::check(&records).map_err(|bad| {
            let code = match bad {
                BadBatch::Checksum => ErrorCode::CorruptMessage,
                BadBatch::Length | BadBatch::Magic(_) | BadBatch::Record(_) => ErrorCode::InvalidRecord,
            };
            refused(code, &bad)
        })?;
        // The topic's own compression is not the producer's choice.
        if batch.is_zstd() && version < ZSTD && admission.compression.is_none() {
            return Err(refused(ErrorCode::UnsupportedCompressionType, "zstd needs a newer client"));
        }
        check_timestamps(&batch, admission, now_ms)?;
        let (base, start) = (partition.end, partition.start);
        match mutant!(RecordsRepeated => Numbered::Next, else partition.numbered(&batch)) {
            Numbered::Next => {}
            Numbered::Repeated(base) => return Ok(Placed { base, start, part: None, append_ms: -1 }),
            Numbered::Gap => {
                return Err(refused(
                    ErrorCode::OutOfOrderSequenceNumber,
                    "batches before this one are missing",
                ));
            }
            Numbered::Fenced => {
                return Err(refused(
                    ErrorCode::InvalidProducerEpoch,
                    "a newer producer has the same identity",
                ));
            }
        }
        partition.append(&batch.at(base));
        let mut append_ms = -1;
        if admission.has_append_time {
            (records, append_ms) = (stamped(&records, TimestampType::LogAppend, now_ms), now_ms);
        }
        let part = Part { partition: id, batch: placed(&records, base, epoch) };
        Ok(Placed { base, start, part: Some(part), append_ms })
    }

    /// Identities are random, so that any broker can give them out. They are short enough for clients that
    /// know only floating numbers.
    pub(super) fn init_producer(&mut self, asked: &Asked) {
        let Request::InitProducerId(request) = &asked.request else { return };
        let mut response = InitProducerIdResponse::default();
        if request.transactional_id.is_some() {
            response.error_code = ErrorCode::TransactionalIdAuthorizationFailed.number();
        } else {
            response.producer_id = i64::try_from(asked.entropy & ((1 << 53) - 1)).unwrap_or_default();
        }
        self.answer(asked.id, Response::InitProducerId(response));
    }
}

fn check_timestamps(batch: &Batch, admission: Admission, now_ms: i64) -> Result<(), Refused> {
    match [batch.first_ms, batch.newest_ms].into_iter().find(|time_ms| !admission.permits(*time_ms, now_ms)) {
        Some(time_ms) => Err(refused(ErrorCode::InvalidTimestamp, &Refusal::Timestamp(time_ms))),
        None => Ok(()),
    }
}

fn is_out_of_order(responses: &[TopicProduceResponse]) -> bool {
    let codes = [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::InvalidProducerEpoch];
    let partitions = responses.iter().flat_map(|topic| &topic.partition_responses);
    { partitions }.any(|partition| codes.iter().any(|code| code.number() == partition.error_code))
}

/// The answer to requests about transactions.
pub(super) const NO_TRANSACTIONS: &str = "this broker has no transactions";

/// A batch with its place.
struct Placed {
    base: i64,
    start: i64,
    /// `None` if it was appended before.
    part: Option<Part>,
    /// The timestamp that the leader gave it, or -1.
    append_ms: i64,
}
