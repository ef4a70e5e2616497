//! The settings of a client.

use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::{ClientId, ClusterId};
use quorumkv_secure::{ClientTls, Secret};

use crate::claims::Claims;
use crate::client::Client;
use crate::context::{Context, Timeouts};
use crate::endpoint::Endpoint;
use crate::error::ConnectError;
use crate::login::Login;
use crate::pool::Pool;
use crate::sequences::Sequences;
use crate::shared::Shared;
use crate::transport::Transport;

/// The default timeout of an operation.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum length of a client name, in bytes. The handshake must stay short.
const NAME_LIMIT: usize = 256;

/// Settings of a new [`Client`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `connect`"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    timeout: Duration,
    connections: usize,
    name: String,
    cluster: Option<ClusterId>,
    timeouts: Timeouts,
    spread_writes: bool,
    transport: Transport,
    login: Option<Login>,
}

impl ClientBuilder {
    pub(crate) fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            timeout: DEFAULT_TIMEOUT,
            connections: 1,
            name: "quorumkv-client".to_owned(),
            cluster: None,
            timeouts: Timeouts::DEFAULT,
            spread_writes: false,
            transport: Transport::Plain,
            login: None,
        }
    }

    /// Opens every connection with TLS, and never falls back to plain TCP. A node's certificate must name the
    /// host of its endpoint. If `tls` has a client certificate, its common name is the user.
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.transport = Transport::Tls(tls);
        self
    }

    /// Logs every connection in as this user, by SCRAM: the secret is never sent. With [`tls`](Self::tls), the
    /// login is bound to the connection, and takes precedence over a client certificate. A node that asks for no
    /// login serves the client without one.
    pub fn login(mut self, user: impl Into<String>, secret: Secret) -> Self {
        self.login = Some(Login::new(user.into(), secret));
        self
    }

    /// With `true`, writes go to all endpoints, as reads do, and are forwarded to the leader. With `false`
    /// (the default), they go to the leader as soon as it is known, which is less work for the nodes.
    pub const fn spread_writes(mut self, spread: bool) -> Self {
        self.spread_writes = spread;
        self
    }

    /// The timeout of an operation, including retries: 10 seconds by default, and at most 49 days.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The number of connections to each endpoint. The default, one, is enough for most clients; zero counts
    /// as one.
    pub const fn connections(mut self, connections: usize) -> Self {
        self.connections = if connections == 0 { 1 } else { connections };
        self
    }

    /// The name of this client in the logs of the nodes.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// The cluster that the endpoints must belong to. By default, it is the cluster of the first node that
    /// responds.
    pub const fn cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }

    /// The timeout for connecting and the handshake together: 5 seconds by default.
    pub const fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.hello = timeout;
        self
    }

    /// How long a node with outstanding requests may be silent before its connection is closed: 3 seconds by
    /// default.
    ///
    /// The node is probed after a twelfth of that time. After a sixth (half a second), reads and writes fail
    /// over to another node.
    pub fn silence_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.silence = timeout.max(Duration::from_millis(120));
        self
    }

    /// Creates the client. It connects lazily, so this succeeds even while no node is up; see
    /// [`Client::ready`]. Operations must run within a tokio runtime with IO and time enabled.
    ///
    /// # Errors
    /// There are no endpoints, an endpoint is malformed, or the name is too long.
    pub fn connect(self) -> Result<Client, ConnectError> {
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for text in &self.endpoints {
            let endpoint = text.parse()?;
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        if endpoints.is_empty() {
            return Err(ConnectError::NoEndpoints);
        }
        if self.name.len() > NAME_LIMIT {
            return Err(ConnectError::NameTooLong { length: self.name.len(), limit: NAME_LIMIT });
        }
        let context =
            Arc::new(Context::new(self.name, self.cluster, self.timeouts, self.transport, self.login));
        let pool = Pool::new(&endpoints, self.connections, !self.spread_writes, Arc::clone(&context));
        // Two clients with the same id would get each other's results, so the id comes from the system's
        // random source.
        let sequences = Sequences::new(ClientId::new(rand::random()));
        Ok(Client::new(
            Shared { claims: Claims::default(), context, pool, sequences },
            endpoints,
            self.timeout,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_needs_well_formed_endpoints_and_no_running_node() {
        assert_eq!(Client::builder([""; 0]).connect().unwrap_err(), ConnectError::NoEndpoints);
        assert!(matches!(Client::builder(["nowhere"]).connect(), Err(ConnectError::Endpoint(_))));
        let client = Client::builder(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:1"]).connect().unwrap();
        assert_eq!(client.endpoints().len(), 2);
    }

    #[test]
    fn a_name_that_the_handshake_cannot_carry_is_refused() {
        let error = Client::builder(["127.0.0.1:1"]).name("x".repeat(257)).connect().unwrap_err();
        assert_eq!(error, ConnectError::NameTooLong { length: 257, limit: 256 });
    }
}
