//! Messages about consumer groups and their offsets.

use bytes::Bytes;

use super::codec::Uuid;
use super::schema::messages;

messages! {
    JoinGroupRequestProtocol {
        name: String [0..];
        metadata: Bytes [0..];
    }

    JoinGroupRequest {
        group_id: String [0..];
        session_timeout_ms: i32 [0..];
        rebalance_timeout_ms: i32 [1..] = -1;
        member_id: String [0..];
        group_instance_id: Option<String> [5..];
        protocol_type: String [0..];
        protocols: Vec<JoinGroupRequestProtocol> [0..];
        reason: Option<String> [8..];
    }

    JoinGroupResponseMember {
        member_id: String [0..];
        group_instance_id: Option<String> [5..];
        metadata: Bytes [0..];
    }

    JoinGroupResponse {
        throttle_time_ms: i32 [2..];
        error_code: i16 [0..];
        generation_id: i32 [0..] = -1;
        protocol_type: Option<String> [7..];
        protocol_name: Option<String> [0..];
        leader: String [0..];
        skip_assignment: bool [9..];
        member_id: String [0..];
        members: Vec<JoinGroupResponseMember> [0..];
    }

    SyncGroupRequestAssignment {
        member_id: String [0..];
        assignment: Bytes [0..];
    }

    SyncGroupRequest {
        group_id: String [0..];
        generation_id: i32 [0..];
        member_id: String [0..];
        group_instance_id: Option<String> [3..];
        protocol_type: Option<String> [5..];
        protocol_name: Option<String> [5..];
        assignments: Vec<SyncGroupRequestAssignment> [0..];
    }

    SyncGroupResponse {
        throttle_time_ms: i32 [1..];
        error_code: i16 [0..];
        protocol_type: Option<String> [5..];
        protocol_name: Option<String> [5..];
        assignment: Bytes [0..];
    }

    HeartbeatRequest {
        group_id: String [0..];
        generation_id: i32 [0..];
        member_id: String [0..];
        group_instance_id: Option<String> [3..];
    }

    HeartbeatResponse {
        throttle_time_ms: i32 [1..];
        error_code: i16 [0..];
    }

    MemberIdentity {
        member_id: String [3..];
        group_instance_id: Option<String> [3..];
        reason: Option<String> [5..];
    }

    LeaveGroupRequest {
        group_id: String [0..];
        member_id: String [0..=2];
        members: Vec<MemberIdentity> [3..];
    }

    MemberResponse {
        member_id: String [3..];
        group_instance_id: Option<String> [3..];
        error_code: i16 [3..];
    }

    LeaveGroupResponse {
        throttle_time_ms: i32 [1..];
        error_code: i16 [0..];
        members: Vec<MemberResponse> [3..];
    }

    OffsetCommitRequestPartition {
        partition_index: i32 [0..];
        committed_offset: i64 [0..];
        committed_leader_epoch: i32 [6..] = -1;
        commit_timestamp: i64 [1..=1] = -1;
        committed_metadata: Option<String> [0..];
    }

    OffsetCommitRequestTopic {
        name: String [0..=9];
        topic_id: Uuid [10..];
        partitions: Vec<OffsetCommitRequestPartition> [0..];
    }

    OffsetCommitRequest {
        group_id: String [0..];
        generation_id_or_member_epoch: i32 [1..] = -1;
        member_id: String [1..];
        group_instance_id: Option<String> [7..];
        retention_time_ms: i64 [2..=4] = -1;
        topics: Vec<OffsetCommitRequestTopic> [0..];
    }

    OffsetCommitResponsePartition {
        partition_index: i32 [0..];
        error_code: i16 [0..];
    }

    OffsetCommitResponseTopic {
        name: String [0..=9];
        topic_id: Uuid [10..];
        partitions: Vec<OffsetCommitResponsePartition> [0..];
    }

    OffsetCommitResponse {
        throttle_time_ms: i32 [3..];
        topics: Vec<OffsetCommitResponseTopic> [0..];
    }

    OffsetFetchRequestTopic {
        name: String [0..=7];
        partition_indexes: Vec<i32> [0..=7];
    }

    OffsetFetchRequestTopics {
        name: String [8..=9];
        topic_id: Uuid [10..];
        partition_indexes: Vec<i32> [8..];
    }

    OffsetFetchRequestGroup {
        group_id: String [8..];
        member_id: Option<String> [9..];
        member_epoch: i32 [9..] = -1;
        topics: Option<Vec<OffsetFetchRequestTopics>> [8..];
    }

    OffsetFetchRequest {
        group_id: String [0..=7];
        topics: Option<Vec<OffsetFetchRequestTopic>> [0..=7];
        groups: Vec<OffsetFetchRequestGroup> [8..];
        require_stable: bool [7..];
    }

    OffsetFetchResponsePartition {
        partition_index: i32 [0..=7];
        committed_offset: i64 [0..=7];
        committed_leader_epoch: i32 [5..=7] = -1;
        metadata: Option<String> [0..=7];
        error_code: i16 [0..=7];
    }

    OffsetFetchResponseTopic {
        name: String [0..=7];
        partitions: Vec<OffsetFetchResponsePartition> [0..=7];
    }

    OffsetFetchResponsePartitions {
        partition_index: i32 [8..];
        committed_offset: i64 [8..];
        committed_leader_epoch: i32 [8..] = -1;
        metadata: Option<String> [8..];
        error_code: i16 [8..];
    }

    OffsetFetchResponseTopics {
        name: String [8..=9];
        topic_id: Uuid [10..];
        partitions: Vec<OffsetFetchResponsePartitions> [8..];
    }

    OffsetFetchResponseGroup {
        group_id: String [8..];
        topics: Vec<OffsetFetchResponseTopics> [8..];
        error_code: i16 [8..];
    }

    OffsetFetchResponse {
        throttle_time_ms: i32 [3..];
        topics: Vec<OffsetFetchResponseTopic> [0..=7];
        error_code: i16 [2..=7];
        groups: Vec<OffsetFetchResponseGroup> [8..];
    }

    DescribeGroupsRequest {
        groups: Vec<String> [0..];
        include_authorized_operations: bool [3..];
    }

    DescribedGroupMember {
        member_id: String [0..];
        group_instance_id: Option<String> [4..];
        client_id: String [0..];
        client_host: String [0..];
        member_metadata: Bytes [0..];
        member_assignment: Bytes [0..];
    }

    DescribedGroup {
        error_code: i16 [0..];
        error_message: Option<String> [6..];
        group_id: String [0..];
        group_state: String [0..];
        protocol_type: String [0..];
        protocol_data: String [0..];
        members: Vec<DescribedGroupMember> [0..];
        authorized_operations: i32 [3..] = i32::MIN;
    }

    DescribeGroupsResponse {
        throttle_time_ms: i32 [1..];
        groups: Vec<DescribedGroup> [0..];
    }

    ListGroupsRequest {
        states_filter: Vec<String> [4..];
        types_filter: Vec<String> [5..];
    }

    ListedGroup {
        group_id: String [0..];
        protocol_type: String [0..];
        group_state: String [4..];
        group_type: String [5..];
    }

    ListGroupsResponse {
        throttle_time_ms: i32 [1..];
        error_code: i16 [0..];
        groups: Vec<ListedGroup> [0..];
    }

    DeleteGroupsRequest {
        groups_names: Vec<String> [0..];
    }

    DeletableGroupResult {
        group_id: String [0..];
        error_code: i16 [0..];
    }

    DeleteGroupsResponse {
        throttle_time_ms: i32 [0..];
        results: Vec<DeletableGroupResult> [0..];
    }
}
