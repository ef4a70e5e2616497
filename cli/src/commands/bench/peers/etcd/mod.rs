//! The benchmark driver for etcd, using its gRPC interface.

mod api;

use std::time::Duration;

use bytes::Bytes;
use quorumkv_client::Endpoint;
use quorumkv_etcd::client::{Client, ConnectError};
use quorumkv_etcd::messages::{MemberListRequest, PutRequest, RangeRequest, Rpc, StatusRequest};
use quorumkv_etcd::status::{self, Status};
use quorumkv_secure::ClientTls;
use serde_json::json;

use super::syncs::{self, Syncs};
use super::{CONNECT_TIMEOUT, Connect, failed, locked, plain, unreachable, within, wrong_system};
use crate::commands::bench::arguments::Op;
use crate::commands::bench::system::{Facts, Load, System, Target, majority, write_concurrently};
use crate::commands::bench::work::Call;
use crate::exit::{Code, Failure};

/// The metric with the number of syncs of the write-ahead log, and their total seconds.
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";

/// A cluster of etcd.
pub(super) struct Etcd {
    /// A connection to each endpoint, with the version of the member.
    members: Vec<(Kv, String)>,
    /// The connections that the clients share, spread over the endpoints.
    shared: Vec<Kv>,
    /// The syncs of each endpoint before the load.
    before: Vec<Result<Syncs, String>>,
}

/// A connection to one member.
#[derive(Clone)]
pub(in crate::commands::bench) struct Kv {
    endpoint: Endpoint,
    client: Client,
}

impl Kv {
    pub(in crate::commands::bench) async fn connect(
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        Self::connect_with(endpoint, None, timeout).await
    }

    pub(in crate::commands::bench) async fn connect_with(
        endpoint: &Endpoint,
        tls: Option<&ClientTls>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let connect = async {
            let connected = match tls {
                Some(tls) => Client::connect_tls(&format!("https://{endpoint}"), tls).await,
                None => Client::connect(endpoint.as_str()).await,
            };
            connected.map_err(|error| match error {
                ConnectError::Tcp(_) | ConnectError::Tls(_) => unreachable(Etcd::NAME, endpoint, &error),
                _ => wrong_system(Etcd::NAME, endpoint, &error),
            })
        };
        let client = within(timeout.min(CONNECT_TIMEOUT), Etcd::NAME, endpoint, connect).await?;
        Ok(Self { endpoint: endpoint.clone(), client })
    }

    pub(in crate::commands::bench) const fn client(&self) -> &Client {
        &self.client
    }

    /// Sends a request, and waits for the response.
    async fn request<R: Rpc>(&self, request: R) -> Result<R::Response, Failure> {
        self.client.call(request).await.map_err(|status| failure(&self.endpoint, &status))
    }

    async fn version(&self) -> Result<String, Failure> {
        let status = self.client.call(StatusRequest {}).await;
        Ok(status.map_err(|status| first_failure(&self.endpoint, &status))?.version)
    }

    async fn syncs(&self, load: &Load) -> Result<Syncs, String> {
        let text = plain::get(&self.endpoint, "/metrics", load.timeout.min(CONNECT_TIMEOUT)).await?;
        let metric = |part| plain::metric(&text, &format!("{SYNCS}_{part}"));
        let syncs = metric("count")
            .zip(metric("sum"))
            .map(|(count, seconds)| Syncs { count, ms: Some(seconds * 1000.0) });
        syncs.ok_or_else(|| format!("/metrics has no {SYNCS}"))
    }
}

impl Target for Kv {
    async fn call(&mut self, call: Call, key: &Bytes, value: &Bytes) -> Result<(), Failure> {
        if call == Call::Put {
            return self.request(PutRequest::new(key.clone(), value.clone())).await.map(drop);
        }
        let range = RangeRequest { serializable: call == Call::GetLocal, ..RangeRequest::key(key.clone()) };
        if self.request(range).await?.kvs.is_empty() {
            return Err(failed(
                Code::NotFound,
                Etcd::NAME,
                &self.endpoint,
                &"a key that was filled is missing",
            ));
        }
        Ok(())
    }
}

impl Connect for Etcd {
    async fn connect(endpoints: &[Endpoint], load: &Load) -> Result<Self, Failure> {
        let mut members = Vec::new();
        for endpoint in endpoints {
            let kv = Kv::connect(endpoint, load.timeout).await?;
            let version =
                within(load.timeout.min(CONNECT_TIMEOUT), Self::NAME, endpoint, kv.version()).await?;
            members.push((kv, version));
        }
        let mut shared = Vec::new();
        for endpoint in endpoints.iter().cycle().take(load.shared_connections()) {
            shared.push(Kv::connect(endpoint, load.timeout).await?);
        }
        Ok(Self { members, shared, before: Vec::new() })
    }
}

impl System for Etcd {
    const NAME: &'static str = "etcd";
    type Target = Kv;

    fn operation(&self, op: Op) -> String {
        let operation = match op {
            Op::Put => "Put",
            Op::Get => "linearizable Range",
            Op::GetLocal => "serializable Range",
            Op::Mixed => "90 % linearizable Range, 10 % Put",
        };
        operation.to_owned()
    }

    fn caveat(&self, _op: Op) -> Option<&'static str> {
        None
    }

    async fn begin(&mut self, load: &Load) {
        for (kv, _) in &self.members {
            self.before.push(kv.syncs(load).await);
        }
    }

    async fn fill(&self, load: &Load, keys: &[Bytes]) -> Result<(), Failure> {
        let puts = keys.iter().zip(self.shared.iter().cycle()).map(|(key, kv)| {
            let put =
                async move { kv.request(PutRequest::new(key.clone(), load.work.value())).await.map(drop) };
            within(load.timeout, Self::NAME, &kv.endpoint, put)
        });
        write_concurrently(load, puts).await
    }

    fn target(&self, client: usize) -> Kv {
        self.shared[client % self.shared.len()].clone()
    }

    async fn facts(&self, load: &Load) -> Facts {
        let mut facts = Facts::default();
        self.members.iter().for_each(|(_, version)| facts.version(version));
        let client = self.members[0].0.client.with_timeout(load.timeout.min(CONNECT_TIMEOUT));
        match client.call(MemberListRequest::default()).await {
            Ok(list) => {
                let voters = list.members.iter().filter(|member| !member.is_learner).count();
                let quorum = majority(voters);
                let line = format!("voters: {voters}; a write needs {quorum} of them");
                facts.known(&["members"], json!({"voters": voters, "quorum": quorum}), line);
            }
            Err(status) => facts.unknown(&["members"], "members", &status.message),
        }
        for (i, (kv, _)) in self.members.iter().enumerate() {
            let before =
                self.before.get(i).cloned().unwrap_or_else(|| Err("no baseline was recorded".to_owned()));
            syncs::report(&mut facts, &kv.endpoint, "WAL", before, kv.syncs(load).await);
        }
        facts
    }

    async fn close(self) {}
}

/// The first request to an address has failed, so it may not be etcd.
fn first_failure(endpoint: &Endpoint, status: &Status) -> Failure {
    match status.code {
        status::Code::Unauthenticated | status::Code::PermissionDenied => failure(endpoint, status),
        _ => wrong_system(Etcd::NAME, endpoint, status),
    }
}

fn failure(endpoint: &Endpoint, status: &Status) -> Failure {
    let detail = &status.message;
    match status.code {
        status::Code::Unauthenticated | status::Code::PermissionDenied => {
            locked(Etcd::NAME, endpoint, detail)
        }
        // With authentication enabled, etcd returns this for requests without a user name.
        status::Code::InvalidArgument if detail.contains("user name is empty") => {
            locked(Etcd::NAME, endpoint, detail)
        }
        status::Code::InvalidArgument if detail.contains("too large") => {
            failed(Code::Limit, Etcd::NAME, endpoint, detail)
        }
        status::Code::ResourceExhausted => failed(Code::Limit, Etcd::NAME, endpoint, detail),
        status::Code::Unavailable | status::Code::DeadlineExceeded => {
            unreachable(Etcd::NAME, endpoint, detail)
        }
        _ => failed(Code::Other, Etcd::NAME, endpoint, detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_errors_have_advice() {
        let endpoint: Endpoint = "e:2379".parse().expect("an endpoint");
        for (status, code) in [
            (
                Status::new(status::Code::InvalidArgument, "etcdserver: user name is empty"),
                Code::NotPermitted,
            ),
            (
                Status::new(status::Code::PermissionDenied, "etcdserver: permission denied"),
                Code::NotPermitted,
            ),
            (Status::NO_SPACE, Code::Limit),
            (Status::REQUEST_TOO_LARGE, Code::Limit),
            (Status::NO_LEADER, Code::Unreachable),
            (Status::new(status::Code::Unknown, "?"), Code::Other),
        ] {
            assert_eq!(failure(&endpoint, &status).code(), Some(code), "{status}");
        }
    }
}
