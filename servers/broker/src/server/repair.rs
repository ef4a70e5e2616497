//! Repairs damaged records with copies, which it fetches from the other brokers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::core::log::PartitionId;
use crate::server::client::Connector;
use crate::server::registry::Registration;
use crate::storage::{Store, SuspectSegment};
use crate::wire::records::{FetchPartition, FetchRequest, FetchTopic};
use crate::wire::{Request, Response};

/// How often the store is polled for failed reads.
const INTERVAL: Duration = Duration::from_millis(200);

/// The pause before a failed repair is retried.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// The first version of `Fetch` that identifies topics by id.
const FETCH: i16 = 13;

/// The fetch size of a repair.
const COPY_BYTES: i32 = 1 << 20;

/// The repair task.
#[derive(Debug)]
pub(super) struct Repairer {
    pub(super) store: Arc<Store>,
    pub(super) connector: Connector,
    /// This broker's id.
    pub(super) me: i32,
    /// The registered brokers; `None` if standalone.
    pub(super) brokers: Option<watch::Receiver<BTreeMap<i32, Registration>>>,
}

impl Repairer {
    pub(super) async fn run(self) {
        loop {
            let mut pause = INTERVAL;
            for suspect in self.store.take_suspects() {
                let path = suspect.path().to_owned();
                if let Err(error) = self.repair(suspect).await {
                    tracing::error!(path = %path.display(), "cannot repair damaged records: {error}");
                    pause = FAILURE_PAUSE;
                }
            }
            sleep(pause).await;
        }
    }

    async fn repair(&self, mut suspect: SuspectSegment) -> io::Result<()> {
        'damage: loop {
            let store = Arc::clone(&self.store);
            let damage;
            (damage, suspect) = spawn_blocking(move || (suspect.next_damage(&store), suspect)).await?;
            let Some((offset, error)) = damage else { return Ok(()) };
            tracing::warn!(path = %suspect.path().display(), offset, "found damaged records: {error}");
            let mut failure = "no other broker is registered".to_owned();
            for source in self.sources() {
                let repaired = match fetch(&self.connector, &source, suspect.partition, offset).await {
                    Ok(copy) if suspect.needs_replacement(&self.store, &copy) => {
                        match self.replace(&suspect, &source).await {
                            Ok(()) => {
                                tracing::info!(path = %suspect.path().display(), source, "repaired records");
                                return Ok(());
                            }
                            failed => failed,
                        }
                    }
                    Ok(copy) => {
                        let store = Arc::clone(&self.store);
                        let repaired;
                        (repaired, suspect) =
                            spawn_blocking(move || (suspect.repair(&store, &copy), suspect)).await?;
                        if repaired.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
                            // The segment was removed or replaced during the fetch.
                            continue 'damage;
                        }
                        repaired
                    }
                    Err(error) => Err(error),
                };
                match repaired {
                    Ok(()) => {
                        tracing::info!(path = %suspect.path().display(), offset, source, "repaired records");
                        continue 'damage;
                    }
                    Err(error) => failure = format!("the broker at {source}: {error}"),
                }
            }
            if self.brokers.is_some() {
                suspect.retry(&self.store);
            }
            return Err(io::Error::other(format!(
                "{failure}; consumers cannot read past offset {offset} here"
            )));
        }
    }

    /// Copies the partition from its start to beyond the damage.
    async fn replace(&self, suspect: &SuspectSegment, source: &str) -> io::Result<()> {
        let mut replacement = suspect.replacement(&self.store)?;
        while let Some(offset) = replacement.next_offset() {
            let copy = fetch(&self.connector, source, suspect.partition, offset).await?;
            replacement = spawn_blocking(move || replacement.push(copy).map(|()| replacement)).await??;
        }
        spawn_blocking(move || replacement.install()).await?
    }

    /// The client ports of the other brokers.
    fn sources(&self) -> Vec<String> {
        let Some(brokers) = &self.brokers else { return Vec::new() };
        let brokers = brokers.borrow();
        brokers
            .values()
            .filter(|broker| broker.id != self.me)
            .flat_map(Registration::client_addresses)
            .collect()
    }
}

async fn fetch(connector: &Connector, source: &str, id: PartitionId, fetch_offset: i64) -> io::Result<Bytes> {
    let partition = FetchPartition {
        partition: id.index,
        fetch_offset,
        partition_max_bytes: COPY_BYTES,
        ..Default::default()
    };
    let topics = vec![FetchTopic { topic_id: id.topic, partitions: vec![partition], ..Default::default() }];
    let request = Request::Fetch(FetchRequest { topics, ..Default::default() });
    let Response::Fetch(response) = connector.call(source, &request, FETCH).await? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let found = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    Ok(found.and_then(|partition| partition.records).unwrap_or_default())
}
