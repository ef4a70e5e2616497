//! `/version`, `/metrics`, the health checks over HTTP, and gRPC's health service.
//!
//! A check that needs the cluster makes a linearizable read, and asks the node whether it is reliable. A change of the
//! leader fails neither, so no load balancer drops a node for that.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;
use quorumkv_protocol::range::Projection;
use quorumkv_secure::Mode;
use serde_json::json;
use tokio::time::sleep;

use super::Service;
use super::maintenance::alarm_name;
use crate::call::{Call, Responses};
use crate::messages::health_check_response::ServingStatus;
use crate::messages::{HealthCheckRequest, HealthCheckResponse};
use crate::status::{Code, Status};
use crate::store::{Fault, PortTraffic};

/// etcd's tools check a member by a linearizable read of this key, and many by nothing else. So that read fails at a
/// node that is not reliable.
pub(super) const PROBED_KEY: &[u8] = b"health";

/// How long a check waits for its read.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a check looks at a node that is not reliable, before it fails. A node that has just started or regained
/// its quorum may have yet to hear from its leader.
const LOOKS: usize = 10;

/// The pause between those looks.
const LOOK_PAUSE: Duration = Duration::from_millis(30);

/// Anyone may see this text, so it names no member.
const UNRELIABLE: &str =
    "kvd: this member cannot serve writes, or does not vote yet: its status has the reason";

/// How often a stream of gRPC's health service looks at the node.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

const JSON: &str = "application/json";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// The response to a GET.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) content_type: &'static str,
    pub(crate) body: String,
}

/// The check that a GET requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Probe {
    Version,
    Metrics,
    Health,
    Checks(&'static [Check]),
}

/// A part of `/livez` or `/readyz`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Probe {
    /// The probe at a path, if there is one.
    pub(crate) fn at(path: &str) -> Option<Self> {
        const LIVE: &[Check] = &[Check::SerializableRead];
        const READY: &[Check] =
            &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];
        let (checks, name) = match path {
            "/version" => return Some(Self::Version),
            "/metrics" => return Some(Self::Metrics),
            "/health" => return Some(Self::Health),
            "/livez" => return Some(Self::Checks(LIVE)),
            "/readyz" => return Some(Self::Checks(READY)),
            _ => match path.strip_prefix("/livez/") {
                Some(name) => (LIVE, name),
                None => (READY, path.strip_prefix("/readyz/")?),
            },
        };
        checks.iter().find(|check| check.name() == name).map(std::slice::from_ref).map(Self::Checks)
    }
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

impl Page {
    fn new(is_healthy: bool, content_type: &'static str, body: String) -> Self {
        let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        Self { status, content_type, body }
    }
}

impl Service {
    /// Whether the client port shows metrics only to users, as the admin port then does. `auth enable` alone leaves
    /// them open, as in etcd.
    pub(crate) fn guards_metrics(&self) -> bool {
        self.accounts.security().login() == Mode::Require
    }

    /// Answers a probe. `query` is the part of its URL after the question mark.
    pub(crate) async fn probe(&self, probe: Probe, query: &str, traffic: &PortTraffic) -> Page {
        match probe {
            Probe::Version => {
                let (server, minor) = (json!(self.cluster.version()), json!(self.minor_version()));
                // Scripts cut the version out of this text, so the fields are in etcd's order.
                Page::new(
                    true,
                    JSON,
                    format!(r#"{{"etcdserver":{server},"etcdcluster":{minor},"storage":{minor}}}"#),
                )
            }
            Probe::Metrics => Page::new(true, METRICS, self.cluster.metrics(traffic).await),
            Probe::Health => {
                let reason = self.health(query).await.err();
                let outcomes = if reason.is_none() { &traffic.healthy } else { &traffic.unhealthy };
                outcomes.fetch_add(1, Relaxed);
                let health = json!({"health": reason.is_none().to_string(), "reason": reason.as_deref().unwrap_or("")});
                Page::new(reason.is_none(), JSON, health.to_string())
            }
            Probe::Checks(checks) => self.run_checks(checks, query).await,
        }
    }

    pub(crate) async fn health_check(
        &self,
        _: &Call,
        request: HealthCheckRequest,
    ) -> Result<HealthCheckResponse, Status> {
        match self.serving_status(&request.service).await {
            ServingStatus::ServiceUnknown => Err(Status::new(Code::NotFound, "unknown service")),
            status => Ok(HealthCheckResponse { status: status as i32 }),
        }
    }

    pub(crate) async fn health_watch(
        &self,
        _: &Call,
        request: HealthCheckRequest,
        responses: &mut Responses<HealthCheckResponse>,
    ) -> Result<(), Status> {
        let mut sent = None;
        loop {
            let status = self.serving_status(&request.service).await as i32;
            if sent.replace(status) != Some(status) {
                responses.send(HealthCheckResponse { status }).await?;
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// Fails unless the next step of a rolling restart can rely on this node.
    pub(super) async fn require_reliable(&self) -> Result<(), Status> {
        for _ in 0..LOOKS {
            if self.cluster.status().is_reliable {
                return Ok(());
            }
            sleep(LOOK_PAUSE).await;
        }
        Err(Status::new(Code::Unavailable, UNRELIABLE))
    }

    /// As in etcd, only the server as a whole has a status. Its name is empty.
    async fn serving_status(&self, service: &str) -> ServingStatus {
        if !service.is_empty() {
            ServingStatus::ServiceUnknown
        } else if self.require_reliable().await.is_ok() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }

    /// Fails with the reason that `/health` reports.
    async fn health(&self, query: &str) -> Result<(), String> {
        let mut alarms = self.cluster.status().faults.into_iter().map(alarm_name);
        if let Some(alarm) = alarms.find(|alarm| !is_excluded(query, alarm)) {
            return Err(format!("ALARM {alarm}"));
        }
        let is_serializable = values(query, "serializable").next() == Some("true");
        self.try_read(is_serializable).await.map_err(|status| {
            let lacks_leader = status == Status::NO_LEADER || self.cluster.status().leader.is_none();
            if lacks_leader && !is_serializable {
                "RAFT NO LEADER".to_owned()
            } else {
                format!("RANGE ERROR:{status}")
            }
        })
    }

    async fn run_checks(&self, checks: &[Check], query: &str) -> Page {
        let (mut lines, mut is_healthy) = (Vec::new(), true);
        for &check in checks.iter().filter(|check| !is_excluded(query, check.name())) {
            let (name, outcome) = (check.name(), self.run_check(check).await);
            is_healthy &= outcome.is_ok();
            lines.push(match outcome {
                Ok(()) => format!("[+]{name} ok\n"),
                Err(reason) => format!("[-]{name} failed: {reason}\n"),
            });
        }
        if is_healthy {
            if values(query, "verbose").next().is_none() {
                lines.clear();
            }
            lines.push("ok\n".to_owned());
        }
        Page::new(is_healthy, TEXT, lines.concat())
    }

    async fn run_check(&self, check: Check) -> Result<(), String> {
        match check {
            Check::DataCorruption if self.cluster.status().faults.contains(&Fault::Damaged) => {
                Err(format!("alarm activated: {}", alarm_name(Fault::Damaged)))
            }
            Check::NonLearner if self.cluster.status().is_learner => {
                Err("not supported for learner".to_owned())
            }
            Check::DataCorruption | Check::NonLearner => Ok(()),
            Check::SerializableRead | Check::LinearizableRead => {
                self.try_read(check == Check::SerializableRead).await.map_err(|status| status.to_string())
            }
        }
    }

    async fn try_read(&self, is_serializable: bool) -> Result<(), Status> {
        if !is_serializable {
            self.store.barrier(Instant::now() + READ_TIMEOUT).await?;
            self.require_reliable().await?;
        }
        self.store.item(&Bytes::from_static(PROBED_KEY), Projection::Keys).map(drop)
    }
}

/// The values of a parameter in the query of a URL.
fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter_map(move |(found, value)| (found == name).then_some(value))
}

fn is_excluded(query: &str, name: &str) -> bool {
    values(query, "exclude").any(|excluded| excluded == name)
}
