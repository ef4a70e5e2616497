//! The messages with which clients bootstrap: API versions, metadata and coordinator discovery.

use super::codec::Uuid;
use super::schema::messages;

messages! {
    ApiVersionsRequest {
        client_software_name: String [3..];
        client_software_version: String [3..];
    }

    ApiVersion {
        api_key: i16 [0..];
        min_version: i16 [0..];
        max_version: i16 [0..];
    }

    SupportedFeatureKey {
        name: String [3..];
        min_version: i16 [3..];
        max_version: i16 [3..];
    }

    FinalizedFeatureKey {
        name: String [3..];
        max_version_level: i16 [3..];
        min_version_level: i16 [3..];
    }

    ApiVersionsResponse {
        error_code: i16 [0..];
        api_keys: Vec<ApiVersion> [0..];
        throttle_time_ms: i32 [1..];
        + supported_features: Vec<SupportedFeatureKey> [0, 3..];
        + finalized_features_epoch: i64 [1, 3..] = -1;
        + finalized_features: Vec<FinalizedFeatureKey> [2, 3..];
        + zk_migration_ready: bool [3, 3..];
    }

    MetadataRequestTopic {
        topic_id: Uuid [10..];
        name: Option<String> [0..];
    }

    MetadataRequest {
        topics: Option<Vec<MetadataRequestTopic>> [0..];
        allow_auto_topic_creation: bool [4..] = true;
        include_cluster_authorized_operations: bool [8..=10];
        include_topic_authorized_operations: bool [8..];
    }

    MetadataResponseBroker {
        node_id: i32 [0..];
        host: String [0..];
        port: i32 [0..];
        rack: Option<String> [1..];
    }

    MetadataResponsePartition {
        error_code: i16 [0..];
        partition_index: i32 [0..];
        leader_id: i32 [0..];
        leader_epoch: i32 [7..] = -1;
        replica_nodes: Vec<i32> [0..];
        isr_nodes: Vec<i32> [0..];
        offline_replicas: Vec<i32> [5..];
    }

    MetadataResponseTopic {
        error_code: i16 [0..];
        name: Option<String> [0..];
        topic_id: Uuid [10..];
        is_internal: bool [1..];
        partitions: Vec<MetadataResponsePartition> [0..];
        topic_authorized_operations: i32 [8..] = i32::MIN;
    }

    MetadataResponse {
        throttle_time_ms: i32 [3..];
        brokers: Vec<MetadataResponseBroker> [0..];
        cluster_id: Option<String> [2..];
        controller_id: i32 [1..] = -1;
        topics: Vec<MetadataResponseTopic> [0..];
        cluster_authorized_operations: i32 [8..=10] = i32::MIN;
        error_code: i16 [13..];
    }

    DescribeClusterRequest {
        include_cluster_authorized_operations: bool [0..];
        endpoint_type: i8 [1..] = 1;
        include_fenced_brokers: bool [2..];
    }

    DescribeClusterBroker {
        broker_id: i32 [0..];
        host: String [0..];
        port: i32 [0..];
        rack: Option<String> [0..];
        is_fenced: bool [2..];
    }

    DescribeClusterResponse {
        throttle_time_ms: i32 [0..];
        error_code: i16 [0..];
        error_message: Option<String> [0..];
        endpoint_type: i8 [1..] = 1;
        cluster_id: String [0..];
        controller_id: i32 [0..] = -1;
        brokers: Vec<DescribeClusterBroker> [0..];
        cluster_authorized_operations: i32 [0..] = i32::MIN;
    }

    FindCoordinatorRequest {
        key: String [0..=3];
        key_type: i8 [1..];
        coordinator_keys: Vec<String> [4..];
    }

    Coordinator {
        key: String [4..];
        node_id: i32 [4..];
        host: String [4..];
        port: i32 [4..];
        error_code: i16 [4..];
        error_message: Option<String> [4..];
    }

    FindCoordinatorResponse {
        throttle_time_ms: i32 [1..];
        error_code: i16 [0..=3];
        error_message: Option<String> [1..=3];
        node_id: i32 [0..=3];
        host: String [0..=3];
        port: i32 [0..=3];
        coordinators: Vec<Coordinator> [4..];
    }
}
