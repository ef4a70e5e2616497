//! The Lock and Election services.

use super::{KeyValue, ResponseHeader};

service!("v3lockpb.Lock" {
    Lock(LockRequest) -> LockResponse;
    Unlock(UnlockRequest) -> UnlockResponse;
});

service!("v3electionpb.Election" {
    Campaign(CampaignRequest) -> CampaignResponse;
    Proclaim(ProclaimRequest) -> ProclaimResponse;
    Leader(LeaderRequest) -> LeaderResponse;
    Resign(ResignRequest) -> ResignResponse;
});

messages! {
    /// Waits for a lock.
    LockRequest {
        1 name: bytes,
        2 lease: int64,
    }

    /// The response to [`LockRequest`].
    LockResponse {
        1 header: ResponseHeader,
        2 key: bytes,
    }

    /// Releases a lock.
    UnlockRequest {
        1 key: bytes,
    }

    /// The response to [`UnlockRequest`].
    UnlockResponse {
        1 header: ResponseHeader,
    }

    /// Waits to win an election.
    CampaignRequest {
        1 name: bytes,
        2 lease: int64,
        3 value: bytes,
    }

    /// The response to [`CampaignRequest`].
    CampaignResponse {
        1 header: ResponseHeader,
        2 leader: LeaderKey,
    }

    /// The proof of having won an election.
    LeaderKey {
        1 name: bytes,
        2 key: bytes,
        3 rev: int64,
        4 lease: int64,
    }

    /// Changes the leader's value.
    ProclaimRequest {
        1 leader: LeaderKey,
        2 value: bytes,
    }

    /// The response to [`ProclaimRequest`].
    ProclaimResponse {
        1 header: ResponseHeader,
    }

    /// Asks for the leader of an election.
    LeaderRequest {
        1 name: bytes,
    }

    /// The response to [`LeaderRequest`].
    LeaderResponse {
        1 header: ResponseHeader,
        2 kv: KeyValue,
    }

    /// Gives up the leadership.
    ResignRequest {
        1 leader: LeaderKey,
    }

    /// The response to [`ResignRequest`].
    ResignResponse {
        1 header: ResponseHeader,
    }
}
