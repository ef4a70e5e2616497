//! The modes of TLS and of logins at each node, and the connections that would not survive `require`.

use std::time::{Duration, SystemTime};

use futures::future::join_all;
use quorumkv_client::access::{SecurityMode, SecurityStatus};
use quorumkv_client::{Client, Endpoint};
use serde::Serialize;

use super::EndpointStatus;

/// How long before its expiry a certificate is mentioned.
const EXPIRY_NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

/// The last second that RFC 3339 can express.
const MAX_UNIX_SECONDS: u64 = 253_402_300_799;

/// The answers of the nodes.
pub(super) struct Security(Vec<(Endpoint, SecurityStatus)>);

/// The member `security` of a node.
#[derive(Serialize)]
pub(super) struct SecurityJson {
    tls: &'static str,
    login: &'static str,
    plain_connections: String,
    anonymous_connections: String,
    certificate_expiry: Option<String>,
}

impl Security {
    /// Asks the nodes that have responded.
    pub(super) async fn query(client: &Client, statuses: &[EndpointStatus]) -> Self {
        let answers = statuses.iter().filter(|node| node.answer.is_ok()).map(|node| async {
            Some((node.endpoint.clone(), client.security_status(node.endpoint.as_str()).await.ok()?))
        });
        Self(join_all(answers).await.into_iter().flatten().collect())
    }

    pub(super) fn json(&self, endpoint: &Endpoint) -> Option<SecurityJson> {
        let (_, status) = self.0.iter().find(|(asked, _)| asked == endpoint)?;
        Some(SecurityJson {
            tls: name(status.tls),
            login: name(status.login),
            plain_connections: status.plain_connections.to_string(),
            anonymous_connections: status.anonymous_connections.to_string(),
            certificate_expiry: expiry(status).map(timestamp),
        })
    }

    /// A line for each node, unless all modes are off.
    pub(super) fn modes(&self) -> Vec<String> {
        let is_off =
            |status: &SecurityStatus| (status.tls, status.login) == (SecurityMode::Off, SecurityMode::Off);
        if self.0.iter().all(|(_, status)| is_off(status)) {
            return Vec::new();
        }
        let line = |(endpoint, status): &(Endpoint, SecurityStatus)| {
            format!(
                "{endpoint}: --tls {} --login {}; {} plain and {} anonymous connections",
                name(status.tls),
                name(status.login),
                status.plain_connections,
                status.anonymous_connections
            )
        };
        self.0.iter().map(line).collect()
    }

    /// A line for each certificate that expires soon.
    pub(super) fn expiring(&self, now: SystemTime) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |(endpoint, status)| {
            let expiry = timestamp(expiry(status).filter(|expiry| *expiry < now + EXPIRY_NOTICE)?);
            Some(format!(
                "the certificate of {endpoint} is valid only until {expiry}: see `kvctl certs renew`"
            ))
        })
    }
}

const fn name(mode: SecurityMode) -> &'static str {
    match mode {
        SecurityMode::Off => "off",
        SecurityMode::Allow => "allow",
        SecurityMode::Require => "require",
    }
}

fn expiry(status: &SecurityStatus) -> Option<SystemTime> {
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(status.certificate_expiry?.min(MAX_UNIX_SECONDS)))
}

fn timestamp(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}
