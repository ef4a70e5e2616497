//! Opens connections to etcd's API with the TLS and the login of the command line.

use std::time::Duration;

use quorumkv_client::{ClientTls, Endpoint, Secret};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::AuthenticateRequest;
use quorumkv_etcd::status::Status;

use crate::commands::bench::peers::etcd::Kv;
use crate::exit::{Code, Failure};
use crate::options::ClientOptions;

pub(super) struct Connector {
    tls: Option<ClientTls>,
    login: Option<(String, Secret)>,
    timeout: Duration,
}

impl Connector {
    pub(super) fn new(options: &ClientOptions) -> Self {
        let tls = options.credentials.tls.clone();
        Self { tls, login: options.credentials.login.clone(), timeout: options.timeout }
    }

    pub(super) async fn connect(&self, endpoint: &Endpoint) -> Result<Client, Failure> {
        let kv = Kv::connect_with(endpoint, self.tls.as_ref(), self.timeout).await?;
        let client = kv.client().with_timeout(self.timeout);
        let Some((name, secret)) = &self.login else { return Ok(client) };
        match client
            .call(AuthenticateRequest { name: name.clone(), password: secret.expose().to_owned() })
            .await
        {
            Ok(response) => client
                .with_metadata("token", &response.token)
                .map_err(|_| Failure::new(Code::Other, format!("{endpoint} sent a malformed token"))),
            Err(status) if status == Status::AUTH_NOT_ENABLED => Ok(client),
            Err(status) => {
                let code = if status.is_transport() { Code::Unreachable } else { Code::NotPermitted };
                Err(Failure::new(code, format!("cannot log in at {endpoint}: {}", status.message)))
            }
        }
    }
}
