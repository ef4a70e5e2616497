//! Calls to etcd that survive the loss of a member and the expiry of a token.

use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse,
    ResponseHeader, Rpc,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::{LeaseId, Limit, Version};

use super::access::{self, Access, CONNECT_TIMEOUT};
use super::{EtcdError, note};

/// The time for one call, such as a page.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a call is retried after its first failure.
const OUTAGE: Duration = Duration::from_mins(1);

/// The pause before each round of attempts to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The leases whose time is requested at once.
const CONCURRENT_LEASES: usize = 64;

/// A cluster of etcd, through one of its members.
pub(super) struct Source {
    pub(super) access: Access,
    /// The index of the endpoint in use.
    current: usize,
    client: Client,
    cluster: u64,
}

impl Source {
    /// Tries all endpoints, of which one must serve. Those that do must belong to one cluster.
    pub(super) async fn connect(access: Access) -> Result<Self, EtcdError> {
        let (mut first, mut reasons) = (None, Vec::new());
        let attempts = access.endpoints.iter().map(|endpoint| open(&access, endpoint));
        for (index, opened) in futures::future::join_all(attempts).await.into_iter().enumerate() {
            match opened {
                Ok((client, cluster)) => {
                    if first.get_or_insert((index, client, cluster)).2 != cluster {
                        return Err(EtcdError::OtherCluster(access.endpoints[index].clone()));
                    }
                }
                Err(EtcdError::Unreachable(reason)) => reasons.push(reason),
                Err(error) => return Err(error),
            }
        }
        let (current, client, cluster) = first.ok_or_else(|| EtcdError::Unreachable(reasons.join("; ")))?;
        reasons.iter().for_each(|reason| note(format_args!("going on without {reason}")));
        Ok(Self { access, current, client, cluster })
    }

    /// etcd's id of the cluster.
    pub(super) const fn cluster(&self) -> u64 {
        self.cluster
    }

    /// The endpoint in use.
    pub(super) fn endpoint(&self) -> &str {
        &self.access.endpoints[self.current]
    }

    /// The connection in use.
    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    /// A revision that includes every write that was acknowledged before this call.
    pub(super) async fn revision(&mut self) -> Result<Version, EtcdError> {
        let header = self.retry(probe).await??;
        Ok(Version::new(header.revision.cast_unsigned()))
    }

    /// The number of keys at a revision; `None` if that is compacted.
    pub(super) async fn count(&mut self, revision: Version) -> Result<Option<u64>, EtcdError> {
        let request =
            RangeRequest { count_only: true, revision: revision.get().cast_signed(), ..RangeRequest::all() };
        match self.range(&request, usize::MAX).await? {
            Ok(response) => Ok(Some(response.count.cast_unsigned())),
            Err(status) if status == Status::COMPACTED => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Reads a range, unless its response exceeds `limit` bytes. The inner error is one that a retry would repeat.
    pub(super) async fn range(
        &mut self,
        request: &RangeRequest,
        limit: usize,
    ) -> Result<Result<RangeResponse, Status>, EtcdError> {
        self.retry(async |client| client.with_response_limit(limit).call(request.clone()).await).await
    }

    /// Makes a call. The inner error is one that a retry would repeat.
    pub(super) async fn call<R: Rpc + Clone>(
        &mut self,
        request: R,
    ) -> Result<Result<R::Response, Status>, EtcdError> {
        self.retry(async |client| client.call(request.clone()).await).await
    }

    /// All leases, with the time that they have left.
    pub(super) async fn leases(&mut self) -> Result<Vec<Lease>, EtcdError> {
        let fetch = async |client: &Client| {
            // A member lists the leases of its own state, which the linearizable read brings up to date.
            probe(client).await?;
            let listed = client.call(LeaseLeasesRequest {}).await?.leases;
            let times =
                listed.iter().map(|lease| client.call(LeaseTimeToLiveRequest { id: lease.id, keys: false }));
            let times = stream::iter(times).buffer_unordered(CONCURRENT_LEASES);
            times.try_filter_map(async |time| Ok(lease_of(&time))).try_collect().await
        };
        Ok(self.retry(fetch).await??)
    }

    /// Whether a lease has expired or was revoked.
    pub(super) async fn has_ended(&mut self, lease: LeaseId) -> Result<bool, EtcdError> {
        let id = lease.get().cast_signed();
        let time = self.call(LeaseTimeToLiveRequest { id, keys: false }).await??;
        // The leader answers, and may not have applied an expiry yet. Its last second counts as ended too.
        Ok(time.ttl <= 0)
    }

    /// Leaves an endpoint that has failed for the next one that serves.
    pub(super) async fn reconnect(&mut self, reason: &Status, since: Instant) -> Result<(), EtcdError> {
        note(format_args!("{}: {reason}; connecting again", self.endpoint()));
        let mut reasons = vec![format!("{}: {reason}", self.endpoint())];
        while since.elapsed() < OUTAGE {
            tokio::time::sleep(RETRY_PAUSE).await;
            reasons.clear();
            for _ in 0..self.access.endpoints.len() {
                self.current = (self.current + 1) % self.access.endpoints.len();
                match open(&self.access, self.endpoint()).await {
                    Ok((client, cluster)) if cluster == self.cluster => {
                        self.client = client;
                        return Ok(());
                    }
                    Ok(_) => return Err(EtcdError::OtherCluster(self.endpoint().to_owned())),
                    Err(EtcdError::Unreachable(reason)) => reasons.push(reason),
                    Err(error) => return Err(error),
                }
            }
        }
        Err(EtcdError::Unreachable(reasons.join("; ")))
    }

    async fn retry<T>(
        &mut self,
        call: impl AsyncFn(&Client) -> Result<T, Status>,
    ) -> Result<Result<T, Status>, EtcdError> {
        let mut first_failure = None;
        loop {
            match call(&self.client).await {
                Err(status) if is_transient(&status) => {
                    self.reconnect(&status, *first_failure.get_or_insert_with(Instant::now)).await?;
                }
                result => return Ok(result),
            }
        }
    }
}

/// A connection to a member that can read, and the id of its cluster.
async fn open(access: &Access, endpoint: &str) -> Result<(Client, u64), EtcdError> {
    let client = access.open(endpoint).await?;
    let header = probe(&client).await.map_err(|status| access::failure(endpoint, status))?;
    Ok((client.with_timeout(CALL_TIMEOUT), header.cluster_id))
}

/// The header of the cheapest linearizable read.
async fn probe(client: &Client) -> Result<ResponseHeader, Status> {
    let request = RangeRequest { count_only: true, ..RangeRequest::key("\0") };
    let header = client.with_timeout(CONNECT_TIMEOUT).call(request).await?.header;
    header
        .filter(|header| header.revision > 0)
        .ok_or(Status::new(Code::Internal, "a response has no revision"))
}

fn is_transient(status: &Status) -> bool {
    matches!(status.code, Code::Unavailable | Code::DeadlineExceeded | Code::Canceled | Code::Unauthenticated)
        || *status == Status::TOO_MANY_REQUESTS
        // Before 3.5, etcd gives these no code. The second means that the token is older than a change of users.
        || ["context deadline exceeded", "revision of auth store is old", "revision in header is old"]
            .iter()
            .any(|text| status.message.contains(text))
}

/// Leases up to this TTL begin again with all of it. Their holders may renew them in etcd after the copy, which makes
/// no revision, and rely on the answer. Longer ones, such as those of Kubernetes' events, keep their remaining time.
const MAX_RESTARTED_TTL_MS: u64 = 5 * 60 * 1000;

/// `None` if the lease no longer exists.
fn lease_of(time: &LeaseTimeToLiveResponse) -> Option<Lease> {
    let ms = |seconds: i64| seconds.max(0).cast_unsigned().saturating_mul(1000);
    let ttl_ms = ms(time.granted_ttl).clamp(Limit::MinTtl.value(), Limit::MaxTtl.value());
    // etcd rounds down, and a lease must not end early.
    let remaining_ms = ms(time.ttl).saturating_add(1000);
    let phase = if remaining_ms < ttl_ms && ttl_ms > MAX_RESTARTED_TTL_MS {
        LeasePhase::Checkpointed { remaining_ms }
    } else {
        LeasePhase::Fresh
    };
    (time.granted_ttl > 0).then_some(Lease { id: LeaseId::new(time.id.cast_unsigned()), ttl_ms, phase })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lease_begins_again_and_the_time_of_a_long_one_is_rounded_up() {
        let phase = |ttl, granted_ttl| {
            let time =
                LeaseTimeToLiveResponse { id: 7, ttl, granted_ttl, ..LeaseTimeToLiveResponse::default() };
            lease_of(&time).map(|lease| lease.phase)
        };
        assert_eq!(phase(10, 300), Some(LeasePhase::Fresh));
        assert_eq!(phase(599, 600), Some(LeasePhase::Fresh));
        assert_eq!(phase(10, 600), Some(LeasePhase::Checkpointed { remaining_ms: 11_000 }));
        // It has run out, but still has its keys.
        assert_eq!(phase(-1, 600), Some(LeasePhase::Checkpointed { remaining_ms: 1000 }));
        assert_eq!(phase(-1, 0), None);
    }
}
