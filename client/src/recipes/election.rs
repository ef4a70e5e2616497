//! Elections: locks whose holders publish a value, and which anybody can observe.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorumkv_protocol::queue::{Queue, proclamation_key, rank};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::transaction::Test;
use quorumkv_protocol::watch::{Event, EventKind};
use quorumkv_protocol::{Rejection, Version};

use super::LockError;
use super::queue_entry::QueueEntry;
use crate::client::Client;
use crate::client::request::RequestError;
use crate::client::session::Session;
use crate::client::watch::Watch;
use crate::txn::{Op, Txn};

/// An election. Candidates become the leader in the order of their arrival.
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    queue: Queue,
}

/// The leader of an election, as others see it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Leader {
    /// Its key: `NAME/LEASE`.
    pub key: Bytes,
    /// The value that it campaigned with, or proclaimed last.
    pub value: Bytes,
    /// Its [fencing version](Leadership::fencing_version).
    pub fencing_version: Version,
}

impl Election {
    /// The election with this name.
    pub fn new(client: &Client, name: impl Into<Bytes>) -> Self {
        Self { client: client.clone(), queue: Queue::new(&name.into()) }
    }

    /// Waits until this candidate is the leader, as [`Lock::acquire`](crate::Lock::acquire) waits for a lock.
    ///
    /// Cancel safe: if this future is dropped, the candidate withdraws in the background.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, LockError> {
        Ok(Leadership { entry: QueueEntry::acquire(session, self.queue.clone(), value.into()).await? })
    }

    /// The current leader; `None` if there is no candidate.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn leader(&self) -> Result<Option<Leader>, RequestError> {
        Ok(self.read().await?.leader(&self.queue))
    }

    /// Follows the leaders and their proclamations.
    #[must_use]
    pub fn observe(&self) -> Observer {
        Observer { election: self.clone(), following: None, pending: VecDeque::new(), reported: None }
    }

    async fn read(&self) -> Result<Keys, RequestError> {
        let range = self.client.range(self.queue.span()).fetch().await?;
        Ok(Keys {
            at: range.at,
            items: range.items.into_iter().map(|item| (item.key.clone(), item)).collect(),
        })
    }
}

/// The leadership of an election. Like a [`Lock`](crate::Lock), it protects nothing without its fencing version or
/// its test. When this is dropped, the leader resigns in the background.
#[derive(Debug)]
#[must_use = "the leader resigns when this is dropped"]
pub struct Leadership {
    entry: QueueEntry,
}

impl Leadership {
    /// The leader's key: `NAME/LEASE`.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        self.entry.key()
    }

    /// A version that is higher than that of every earlier leader. Proclamations do not change it.
    #[must_use]
    pub fn fencing_version(&self) -> Version {
        self.entry.version()
    }

    /// A test that holds exactly as long as this is the leader.
    #[must_use]
    pub fn test(&self) -> Test {
        self.entry.test()
    }

    /// Publishes a new value, without an election.
    ///
    /// # Errors
    /// This is no longer the leader, or the request failed.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), LockError> {
        let session = self.entry.session();
        let put = Op::put_with_lease(proclamation_key(self.key()), value, session.lease());
        let response = session.client().txn(Txn::new().when([self.test()]).then([put])).await?;
        if response.succeeded { Ok(()) } else { Err(LockError::KeyDeleted) }
    }

    /// Waits until the leadership is lost, or may be. Cancel safe.
    pub async fn lost(&self) -> LockError {
        self.entry.lost().await
    }

    /// Passes the leadership to the next candidate.
    ///
    /// # Errors
    /// As for [`Lock::release`](crate::Lock::release).
    pub async fn resign(self) -> Result<(), LockError> {
        self.entry.leave().await
    }
}

/// The successive leaders of an election.
#[derive(Debug)]
pub struct Observer {
    election: Election,
    following: Option<(Watch, Keys)>,
    /// The events of one answer of the watch that are not applied yet.
    pending: VecDeque<Event>,
    /// The last result of `next`.
    reported: Option<Option<Leader>>,
}

impl Observer {
    /// Returns the current leader first, and then waits for each change of the leader or its value. `None` means
    /// that there is no candidate. An observer that falls behind the history continues with the current leader.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// See [`RequestError`]. The next call starts again.
    pub async fn next(&mut self) -> Result<Option<Leader>, RequestError> {
        loop {
            let Some((watch, keys)) = &mut self.following else {
                // The watch starts before the read, so it needs no history.
                let watch = self.election.client.watch(self.election.queue.span()).start().await?;
                self.following = Some((watch, self.election.read().await?));
                continue;
            };
            let leader = keys.leader(&self.election.queue);
            if self.reported.as_ref() != Some(&leader) {
                return Ok(self.reported.insert(leader).clone());
            }
            if !self.pending.is_empty() {
                keys.apply_version(&mut self.pending);
                continue;
            }
            match watch.next().await {
                Ok(changes) => self
                    .pending
                    .extend(changes.events().iter().filter(|event| event.item.version > keys.at).cloned()),
                Err(error) => {
                    self.following = None;
                    if !matches!(error.rejection(), Some(Rejection::Compacted { .. })) {
                        return Err(error);
                    }
                }
            }
        }
    }
}

/// The keys of an election at one version.
#[derive(Debug)]
struct Keys {
    at: Version,
    items: BTreeMap<Bytes, KeyValue>,
}

impl Keys {
    fn leader(&self, queue: &Queue) -> Option<Leader> {
        let first =
            self.items.values().filter(|item| queue.is_contender(item)).min_by_key(|item| rank(item))?;
        let proclaimed =
            self.items.get(&proclamation_key(&first.key)).filter(|item| item.version > first.version);
        let value = proclaimed.unwrap_or(first).value.clone();
        Some(Leader { key: first.key.clone(), value, fencing_version: rank(first) })
    }

    /// Takes the events of the first version, and applies them.
    fn apply_version(&mut self, events: &mut VecDeque<Event>) {
        self.at = events.front().map_or(self.at, |event| event.item.version);
        while let Some(Event { kind, item, .. }) = events.pop_front_if(|event| event.item.version == self.at)
        {
            match kind {
                EventKind::Put => self.items.insert(item.key.clone(), item),
                EventKind::Delete => self.items.remove(&item.key),
            };
        }
    }
}
