//! Requests about the state and the placement of partitions.

use super::codec::{CodecError, Reader, Uuid, Value, Writer};
use super::schema::messages;

messages! {
    OffsetForLeaderPartition {
        partition: i32 [0..];
        current_leader_epoch: i32 [2..] = -1;
        leader_epoch: i32 [0..];
    }

    OffsetForLeaderTopic {
        topic: String [0..];
        partitions: Vec<OffsetForLeaderPartition> [0..];
    }

    OffsetForLeaderEpochRequest {
        replica_id: i32 [3..] = -2;
        topics: Vec<OffsetForLeaderTopic> [0..];
    }

    OffsetForLeaderPartitionResult {
        error_code: i16 [0..];
        partition: i32 [0..];
        leader_epoch: i32 [1..] = -1;
        end_offset: i64 [0..] = -1;
    }

    OffsetForLeaderTopicResult {
        topic: String [0..];
        partitions: Vec<OffsetForLeaderPartitionResult> [0..];
    }

    OffsetForLeaderEpochResponse {
        throttle_time_ms: i32 [2..];
        topics: Vec<OffsetForLeaderTopicResult> [0..];
    }

    DescribeProducersTopic {
        name: String [0..];
        partition_indexes: Vec<i32> [0..];
    }

    DescribeProducersRequest {
        topics: Vec<DescribeProducersTopic> [0..];
    }

    ProducerState {
        producer_id: i64 [0..];
        producer_epoch: i32 [0..];
        last_sequence: i32 [0..] = -1;
        last_timestamp: i64 [0..] = -1;
        coordinator_epoch: i32 [0..] = -1;
        current_txn_start_offset: i64 [0..] = -1;
    }

    DescribeProducersPartitionResult {
        partition_index: i32 [0..];
        error_code: i16 [0..];
        error_message: Option<String> [0..];
        active_producers: Vec<ProducerState> [0..];
    }

    DescribeProducersTopicResult {
        name: String [0..];
        partitions: Vec<DescribeProducersPartitionResult> [0..];
    }

    DescribeProducersResponse {
        throttle_time_ms: i32 [0..];
        topics: Vec<DescribeProducersTopicResult> [0..];
    }

    TopicName {
        name: String [0..];
    }

    Cursor {
        topic_name: String [0..];
        partition_index: i32 [0..];
    }

    DescribeTopicPartitionsRequest {
        topics: Vec<TopicName> [0..];
        response_partition_limit: i32 [0..] = 2000;
        cursor: Option<Cursor> [0..];
    }

    DescribedPartition {
        error_code: i16 [0..];
        partition_index: i32 [0..];
        leader_id: i32 [0..];
        leader_epoch: i32 [0..] = -1;
        replica_nodes: Vec<i32> [0..];
        isr_nodes: Vec<i32> [0..];
        eligible_leader_replicas: Option<Vec<i32>> [0..];
        last_known_elr: Option<Vec<i32>> [0..];
        offline_replicas: Vec<i32> [0..];
    }

    DescribedTopic {
        error_code: i16 [0..];
        name: Option<String> [0..];
        topic_id: Uuid [0..];
        is_internal: bool [0..];
        partitions: Vec<DescribedPartition> [0..];
        topic_authorized_operations: i32 [0..] = i32::MIN;
    }

    DescribeTopicPartitionsResponse {
        throttle_time_ms: i32 [0..];
        topics: Vec<DescribedTopic> [0..];
        next_cursor: Option<Cursor> [0..];
    }

    ReassignablePartition {
        partition_index: i32 [0..];
        replicas: Option<Vec<i32>> [0..];
    }

    ReassignableTopic {
        name: String [0..];
        partitions: Vec<ReassignablePartition> [0..];
    }

    AlterPartitionReassignmentsRequest {
        timeout_ms: i32 [0..] = 60000;
        allow_replication_factor_change: bool [1..] = true;
        topics: Vec<ReassignableTopic> [0..];
    }

    ReassignablePartitionResponse {
        partition_index: i32 [0..];
        error_code: i16 [0..];
        error_message: Option<String> [0..];
    }

    ReassignableTopicResponse {
        name: String [0..];
        partitions: Vec<ReassignablePartitionResponse> [0..];
    }

    AlterPartitionReassignmentsResponse {
        throttle_time_ms: i32 [0..];
        allow_replication_factor_change: bool [1..] = true;
        error_code: i16 [0..];
        error_message: Option<String> [0..];
        responses: Vec<ReassignableTopicResponse> [0..];
    }
}

/// A nullable struct begins with a byte that is negative for null.
impl Value for Option<Cursor> {
    fn read(input: &mut Reader) -> Result<Self, CodecError> {
        if i8::read(input)? < 0 { Ok(None) } else { Cursor::read(input).map(Some) }
    }

    fn write(&self, out: &mut Writer) {
        match self {
            Some(cursor) => {
                1_i8.write(out);
                cursor.write(out);
            }
            None => (-1_i8).write(out),
        }
    }
}
