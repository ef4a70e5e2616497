//! Executes an operation on a single key, through either port.

use quorumkv_checker::{Action, Outcome};
use quorumkv_client::{Client, Outcome as Written, Version, WriteError};

use crate::etcd::EtcdApi;
use crate::padding::{padded, without_padding};

/// The connections of a client. Clones share them.
#[derive(Clone, Debug)]
pub(super) enum Connection {
    Native(Client),
    Etcd(EtcdApi),
}

impl Connection {
    pub(super) async fn execute(&self, key: &str, action: &Action) -> Outcome {
        match self {
            Self::Native(client) => execute(client, key.to_owned(), action).await,
            Self::Etcd(api) => api.execute(key, action).await,
        }
    }
}

async fn execute(client: &Client, key: String, action: &Action) -> Outcome {
    let written = match action {
        Action::Get => return read(client, &key).await,
        Action::Put { value } => client.put(key, padded(value)).await,
        Action::Delete => client.delete(key).await,
        Action::CompareAndSet { expected, value } => {
            client.compare_and_set(key, Version::new(*expected), padded(value)).await
        }
    };
    match written {
        Ok(written) => match written.outcome {
            Written::Applied => Outcome::Applied { version: written.version.get() },
            Written::NotFound => Outcome::Absent,
            Written::Mismatch { actual } => Outcome::Mismatch { actual: actual.get() },
        },
        Err(WriteError::Unknown { .. }) => Outcome::Unknown,
        Err(WriteError::NotApplied { .. } | WriteError::Unreachable(_)) => Outcome::Failed,
    }
}

/// Reads a key, linearizably.
pub(crate) async fn read(client: &Client, key: &str) -> Outcome {
    match client.get(key.to_owned()).await {
        Ok(got) => match got.value {
            Some(found) => {
                Outcome::Found { value: without_padding(&found.value), version: found.version.get() }
            }
            None => Outcome::Absent,
        },
        Err(_) => Outcome::Failed,
    }
}
