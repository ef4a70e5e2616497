//! The one request to Kubernetes' API server: the scale of the pod's own StatefulSet.

use std::path::Path;
use std::time::Duration;
use std::{env, fs, io};

use quorumkv_protocol::membership::MAX_MEMBERS;
use quorumkv_secure::{ClientTls, FileError, Trust, http_client};
use serde::Deserialize;
use thiserror::Error;
use tokio::time::timeout;

use crate::name::PodName;

/// Where the kubelet mounts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The timeout of a request, with its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a response. A scale has a few hundred bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Why the number of replicas is unknown.
#[derive(Debug, Error)]
pub enum ApiError {
    /// The variables that name the API server are missing.
    #[error("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set: --pod-host is for a pod")]
    NoAddress,
    /// The authority of the API server cannot be read.
    #[error(transparent)]
    Authority(#[from] FileError),
    /// The token cannot be read.
    #[error("cannot read {SERVICE_ACCOUNT}/token: {0}")]
    Token(io::Error),
    /// There is no complete HTTP response.
    #[error("the API server does not answer: {0}")]
    Connection(#[from] io::Error),
    /// The StatefulSet or the right to read it does not exist, as after `helm uninstall`.
    #[error(
        "the API server answers {0}: the StatefulSet is gone, or the pod lacks `get` on its statefulsets/scale"
    )]
    Refused(u16),
    /// The API server has failed, or is overloaded.
    #[error("the API server answers {0}")]
    Status(u16),
    /// The response is not a scale.
    #[error("the API server's response is not a scale")]
    Malformed,
    /// The StatefulSet is larger than any cluster.
    #[error("the StatefulSet has {0} replicas, and a cluster at most {MAX_MEMBERS} members")]
    TooMany(u32),
}

#[derive(Deserialize)]
struct Scale {
    kind: String,
    spec: ScaleSpec,
}

#[derive(Deserialize)]
struct ScaleSpec {
    /// Kubernetes omits a zero.
    #[serde(default)]
    replicas: u32,
}

/// Requests the replicas of the pod's StatefulSet. The credentials are read each time, since the kubelet
/// rotates them.
pub(crate) async fn fetch_replicas(pod: &PodName) -> Result<u8, ApiError> {
    let host = env::var("KUBERNETES_SERVICE_HOST").ok();
    let port = env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse::<u16>().ok());
    let (host, port) = host.zip(port).ok_or(ApiError::NoAddress)?;
    let account = Path::new(SERVICE_ACCOUNT);
    let token = fs::read_to_string(account.join("token")).map_err(ApiError::Token)?;
    let tls = ClientTls::new(Trust::Authority(account.join("ca.crt")), None)?;
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}/scale", pod.namespace(), pod.set());
    let bearer = format!("Bearer {}", token.trim());
    let headers =
        [("authorization", bearer.as_str()), ("accept", "application/json"), ("user-agent", "quorumkv")];
    let exchange = async {
        let stream = quorumkv_net::connect_to_service(&host, port).await?;
        let stream = tls.handshake(stream, &host, &[]).await?;
        http_client::get(stream, &authority, &path, &headers, MAX_RESPONSE_BYTES).await
    };
    let response = timeout(REQUEST_TIMEOUT, exchange).await.map_err(io::Error::from)??;
    parse_replicas(response.status().as_u16(), response.body())
}

/// The replicas in an HTTP response of the API server.
///
/// # Errors
/// The response is a failure, or no complete scale.
pub fn parse_replicas(status: u16, body: &[u8]) -> Result<u8, ApiError> {
    match status {
        200 => {}
        code @ (401 | 403 | 404) => return Err(ApiError::Refused(code)),
        code => return Err(ApiError::Status(code)),
    }
    let scale = serde_json::from_slice::<Scale>(body).ok().filter(|scale| scale.kind == "Scale");
    let replicas = scale.ok_or(ApiError::Malformed)?.spec.replicas;
    u8::try_from(replicas)
        .ok()
        .filter(|&it| usize::from(it) <= MAX_MEMBERS)
        .ok_or(ApiError::TooMany(replicas))
}
