//! A path of its own for a test, at a ZooKeeper that runs already.

use std::future::Future;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use crate::process::reserve::random;

/// The timeout of an operation.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A path that is created for a test, and deleted with everything below it when dropped.
#[derive(Debug)]
pub(super) struct Existing {
    addresses: String,
    path: String,
    connect_string: String,
}

impl Existing {
    /// Creates the path at the ZooKeeper with these addresses (`host:port[,host:port…][/path]`).
    pub(super) fn connect(addresses: &str) -> Result<Self> {
        let addresses = addresses.trim_end_matches('/').to_owned();
        let path = format!("/quorumkv-tests/{:016x}", random());
        block_on(create(&addresses, &path)).with_context(|| {
            format!("cannot create a path at the ZooKeeper {addresses} of KV_TEST_ZOOKEEPER")
        })?;
        Ok(Self { connect_string: format!("{addresses}{path}"), addresses, path })
    }

    pub(super) fn connect_string(&self) -> &str {
        &self.connect_string
    }
}

impl Drop for Existing {
    fn drop(&mut self) {
        if let Err(source) = block_on(delete(&self.addresses, &self.path)) {
            eprintln!("the path {} stays behind at {}: {source}", self.path, self.addresses);
        }
    }
}

async fn create(addresses: &str, path: &str) -> Result<(), Error> {
    let client = Client::connect(addresses).await?;
    client.mkdir(path, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await
}

/// Deletes a path and all below it, children before their parents.
async fn delete(addresses: &str, path: &str) -> Result<(), Error> {
    let client = Client::connect(addresses).await?;
    // In an ensemble, this server may not have the test's last znodes yet.
    client.sync(path).await?;
    let mut found = vec![path.to_owned()];
    let mut next = 0;
    while let Some(parent) = found.get(next).cloned() {
        next += 1;
        match client.list_children(&parent).await {
            Ok(children) => found.extend(children.into_iter().map(|child| format!("{parent}/{child}"))),
            Err(Error::NoNode) => {}
            Err(other) => return Err(other),
        }
    }
    for path in found.iter().rev() {
        match client.delete(path, None).await {
            // A daemon that was killed leaves ephemeral znodes; they may vanish by themselves meanwhile.
            Ok(()) | Err(Error::NoNode) => {}
            Err(other) => return Err(other),
        }
    }
    Ok(())
}

/// Runs a future to completion within [`TIMEOUT`], inside or outside a runtime.
fn block_on<F>(future: F) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>> + Send,
{
    thread::scope(|scope| {
        let run = || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("build a runtime");
            runtime.block_on(async {
                tokio::time::timeout(TIMEOUT, future).await.unwrap_or(Err(Error::Timeout))
            })
        };
        scope.spawn(run).join().expect("no panic in a ZooKeeper operation")
    })
}
