//! Produce requests: each batch is assigned its offsets, and acknowledged once a majority has it on disk.

use bytes::Bytes;
use quorumkv_mutants::mutant;

use super::{Answer, ApiError, ClientRequest, Core};
use crate::core::log::{Change, PartitionBatch, PartitionId};
use crate::core::settings::{Admission, InvalidTimestamp};
use crate::core::state::SequenceCheck;
use crate::wire::batch::{Batch, BatchError, TimestampType, with_base_offset, with_timestamp};
use crate::wire::records::{
    InitProducerIdResponse, PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceResponse,
};
use crate::wire::{ErrorCode, Request, Response};

/// A request's batches are split into entries of at most this size.
const ENTRY_BYTES: usize = 8 << 20;

/// The first version that identifies topics by id.
const BY_ID: i16 = 13;

/// The first version whose clients can read zstd.
const ZSTD: i16 = 7;

fn refused(code: ErrorCode, message: &(impl ToString + ?Sized)) -> ApiError {
    (code, message.to_string())
}

impl Core {
    pub(super) fn produce(&mut self, incoming: ClientRequest) {
        self.produce_or_refuse(incoming, None);
    }

    /// If `refusal` is set, every partition fails with it.
    pub(super) fn produce_or_refuse(&mut self, incoming: ClientRequest, refusal: Option<ApiError>) {
        // A throttled request is checked now, and not when it arrived.
        let rights = self.rights(&incoming);
        let Request::Produce(request) = incoming.request else { return };
        let ProduceRequest { transactional_id, acks, timeout_ms, topic_data } = request;
        let request_error = self.request_error(acks, transactional_id.is_some()).or(refusal);
        let (mut parts, mut bytes, mut problem) = (Vec::new(), 0, None);
        let mut responses = Vec::with_capacity(topic_data.len());
        let mut replicas = Vec::with_capacity(topic_data.len());
        for topic in topic_data {
            let id = self.topic_id(incoming.version, topic.topic_id, &topic.name);
            let denial = self.check_topic_access(incoming.version, id, &topic.name, &rights).err();
            let required = id.filter(|_| acks == -1).and_then(|id| self.required_replicas(id));
            let request_error = request_error.clone().or_else(|| self.lacks_replicas(required?));
            replicas.push(required);
            let mut partition_responses = Vec::with_capacity(topic.partition_data.len());
            for PartitionProduceData { index, records } in topic.partition_data {
                let unknown = if incoming.version >= BY_ID {
                    ErrorCode::UnknownTopicId
                } else {
                    ErrorCode::UnknownTopicOrPartition
                };
                let id = id.map(|topic| PartitionId { topic, index });
                let appended = match (&denial, &request_error, id) {
                    (Some(denial), ..) => self.first_result(id, records).ok_or_else(|| denial.clone()),
                    (None, Some(refused), _) => Err(refused.clone()),
                    (None, None, None) => Err(refused(unknown, "there is no such topic")),
                    (None, None, Some(id)) => self.append_batch(id, records, incoming.version),
                };
                let mut response = PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
                match appended {
                    Ok(AppendInfo { base, start, part, append_ms }) => {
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
                    Err((code, message)) => {
                        problem.get_or_insert_with(|| message.clone());
                        (response.error_code, response.error_message) = (code.number(), Some(message));
                    }
                }
                partition_responses.push(response);
            }
            let (name, topic_id) = (topic.name, topic.topic_id);
            responses.push(TopicProduceResponse { name, topic_id, partition_responses });
        }
        self.audit_refusal(rights);
        if !parts.is_empty() {
            self.propose(Change::Append(parts));
        } else if is_out_of_order(&responses) {
            // These errors are fatal for clients, and a deposed leader may just lack the earlier batches. The
            // empty entry holds the response back until leadership is confirmed.
            self.propose(Change::Trim(Vec::new()));
        }
        let answer = match (acks, problem) {
            // Closing the connection is the only way to report the error.
            (0, Some(problem)) => Answer::Close(format!("a produce request with acks=0 failed: {problem}")),
            (0, None) => Answer::Nothing,
            _ if self.leads() && replicas.iter().any(Option::is_some) => {
                return self.answer_when_replicated(incoming.id, responses, replicas, timeout_ms);
            }
            _ => Answer::Message(Response::Produce(ProduceResponse { responses, ..Default::default() })),
        };
        self.answer_after(incoming.id, answer);
    }

    fn request_error(&self, acks: i16, is_transactional: bool) -> Option<ApiError> {
        if !matches!(acks, -1..=1) {
            Some(refused(ErrorCode::InvalidRequiredAcks, "acks must be 0, 1 or all"))
        } else if is_transactional {
            Some(refused(ErrorCode::TransactionalIdAuthorizationFailed, NO_TRANSACTIONS))
        } else if !self.leads() {
            Some(refused(ErrorCode::NotLeaderOrFollower, "this broker is not the leader"))
        } else {
            None
        }
    }

    /// The result of a batch that was appended before its producer lost the right. Refusing the retry would
    /// report a stored batch as failed.
    fn first_result(&self, id: Option<PartitionId>, records: Option<Bytes>) -> Option<AppendInfo> {
        let id = mutant!(StoredBatchRefused => None, else id)?;
        let partition = self.projected.get(&id).or_else(|| self.state.partition(id))?;
        match partition.check_sequence(&Batch::read(&records?).ok()?) {
            SequenceCheck::Duplicate(base) => {
                Some(AppendInfo { base, start: partition.start, part: None, append_ms: -1 })
            }
            SequenceCheck::Next | SequenceCheck::Gap | SequenceCheck::Fenced => None,
        }
    }

    /// Validates a batch, and assigns its offsets.
    fn append_batch(
        &mut self,
        id: PartitionId,
        records: Option<Bytes>,
        version: i16,
    ) -> Result<AppendInfo, ApiError> {
        let admission = self.state.topics.get(&id.topic).map(|topic| Admission::of(&topic.settings));
        let (epoch, disk_full, now_ms) = (self.leader_epoch(), self.disk_full, self.now.wall_ms);
        let Some((partition, admission)) = self.projected(id).zip(admission) else {
            return Err(refused(ErrorCode::UnknownTopicOrPartition, "there is no such partition"));
        };
        // The connection removes a batch whose records fail validation.
        let Some(mut records) = records else {
            return Err(refused(
                ErrorCode::InvalidRecord,
                "the records of the batch are missing or malformed",
            ));
        };
        if records.len() > admission.max_bytes {
            let message = format!(
                "the batch has {} bytes, and max.message.bytes permits {}",
                records.len(),
                admission.max_bytes
            );
            return Err(refused(ErrorCode::MessageTooLarge, &message));
        }
        if disk_full {
            return Err(refused(
                ErrorCode::KafkaStorageError,
                "no majority of the brokers has free disk space",
            ));
        }
        let batch = Batch::check(&records).map_err(|bad| {
            let code = match bad {
                BatchError::Checksum => ErrorCode::CorruptMessage,
                BatchError::Length | BatchError::Magic(_) | BatchError::Record(_) => ErrorCode::InvalidRecord,
            };
            refused(code, &bad)
        })?;
        // The topic's own compression is not the producer's choice.
        if batch.is_zstd() && version < ZSTD && admission.compression.is_none() {
            return Err(refused(ErrorCode::UnsupportedCompressionType, "zstd needs a newer client"));
        }
        check_timestamps(&batch, admission, now_ms)?;
        let (base, start) = (partition.end, partition.start);
        match mutant!(RecordsRepeated => SequenceCheck::Next, else partition.check_sequence(&batch)) {
            SequenceCheck::Next => {}
            SequenceCheck::Duplicate(base) => {
                return Ok(AppendInfo { base, start, part: None, append_ms: -1 });
            }
            SequenceCheck::Gap => {
                return Err(refused(
                    ErrorCode::OutOfOrderSequenceNumber,
                    "out-of-order sequence: earlier batches are missing",
                ));
            }
            SequenceCheck::Fenced => {
                return Err(refused(
                    ErrorCode::InvalidProducerEpoch,
                    "the producer is fenced by a newer epoch",
                ));
            }
        }
        partition.append(&batch.at(base));
        let mut append_ms = -1;
        if admission.has_append_time {
            (records, append_ms) = (with_timestamp(&records, TimestampType::LogAppend, now_ms), now_ms);
        }
        let part = PartitionBatch { partition: id, batch: with_base_offset(&records, base, epoch) };
        Ok(AppendInfo { base, start, part: Some(part), append_ms })
    }

    /// Producer ids are random, so any broker can issue them. They have 53 bits, for clients that only have
    /// floating-point numbers.
    pub(super) fn init_producer(&mut self, incoming: &ClientRequest) {
        let Request::InitProducerId(request) = &incoming.request else { return };
        let mut response = InitProducerIdResponse::default();
        if request.transactional_id.is_some() {
            response.error_code = ErrorCode::TransactionalIdAuthorizationFailed.number();
        } else {
            response.producer_id = i64::try_from(incoming.entropy & ((1 << 53) - 1)).unwrap_or_default();
        }
        self.answer(incoming.id, Response::InitProducerId(response));
    }
}

fn check_timestamps(batch: &Batch, admission: Admission, now_ms: i64) -> Result<(), ApiError> {
    match [batch.first_ms, batch.newest_ms].into_iter().find(|time_ms| !admission.permits(*time_ms, now_ms)) {
        Some(time_ms) => Err(refused(ErrorCode::InvalidTimestamp, &InvalidTimestamp(time_ms))),
        None => Ok(()),
    }
}

fn is_out_of_order(responses: &[TopicProduceResponse]) -> bool {
    let codes = [ErrorCode::OutOfOrderSequenceNumber, ErrorCode::InvalidProducerEpoch];
    let partitions = responses.iter().flat_map(|topic| &topic.partition_responses);
    { partitions }.any(|partition| codes.iter().any(|code| code.number() == partition.error_code))
}

/// The error message for transactional requests.
pub(super) const NO_TRANSACTIONS: &str = "this broker does not support transactions";

/// The result of appending a batch.
struct AppendInfo {
    base: i64,
    start: i64,
    /// `None` for a duplicate.
    part: Option<PartitionBatch>,
    /// The log append time, or -1.
    append_ms: i64,
}
