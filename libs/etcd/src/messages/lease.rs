//! The Lease service.

use super::ResponseHeader;

service!("etcdserverpb.Lease" {
    LeaseGrant(LeaseGrantRequest) -> LeaseGrantResponse;
    LeaseRevoke(LeaseRevokeRequest) -> LeaseRevokeResponse;
    LeaseKeepAlive(LeaseKeepAliveRequest) -> LeaseKeepAliveResponse;
    LeaseTimeToLive(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse;
    LeaseLeases(LeaseLeasesRequest) -> LeaseLeasesResponse;
});

messages! {
    /// Creates a lease.
    LeaseGrantRequest {
        1 ttl as "TTL": int64,
        2 id as "ID": int64,
    }

    /// The response to [`LeaseGrantRequest`].
    LeaseGrantResponse {
        1 header: ResponseHeader,
        2 id as "ID": int64,
        3 ttl as "TTL": int64,
        4 error: string,
    }

    /// Ends a lease and deletes its keys.
    LeaseRevokeRequest {
        1 id as "ID": int64,
    }

    /// The response to [`LeaseRevokeRequest`].
    LeaseRevokeResponse {
        1 header: ResponseHeader,
    }

    /// Renews a lease.
    LeaseKeepAliveRequest {
        1 id as "ID": int64,
    }

    /// The response to [`LeaseKeepAliveRequest`].
    LeaseKeepAliveResponse {
        1 header: ResponseHeader,
        2 id as "ID": int64,
        3 ttl as "TTL": int64,
    }

    /// Asks for the remaining time of a lease.
    LeaseTimeToLiveRequest {
        1 id as "ID": int64,
        2 keys: bool,
    }

    /// The response to [`LeaseTimeToLiveRequest`].
    LeaseTimeToLiveResponse {
        1 header: ResponseHeader,
        2 id as "ID": int64,
        3 ttl as "TTL": int64,
        4 granted_ttl as "grantedTTL": int64,
        5 keys: repeated bytes,
    }

    /// Lists all leases.
    LeaseLeasesRequest {}

    /// A lease in a list.
    LeaseStatus {
        1 id as "ID": int64,
    }

    /// The response to [`LeaseLeasesRequest`].
    LeaseLeasesResponse {
        1 header: ResponseHeader,
        2 leases: repeated LeaseStatus,
    }
}
