//! Tests of evaluation, leases, rights, views and the compaction policy, on a state in memory.

mod access;
mod evaluation;
mod leases;
mod retention;
mod views;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{Epoch, LeaseId, RequestId, Version, WriteId};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{Record, Unreadable};

use crate::{KeyView, StateView, Visitor};

/// An applied state, whose history has one byte for each version up to `history_end`.
#[derive(Default)]
struct State {
    keys: BTreeMap<Bytes, KeyValue>,
    /// They have no keys.
    leases: Vec<Lease>,
    /// The lease whose index of keys is damaged.
    unreadable: Option<LeaseId>,
    history_end: u64,
    /// The number of changes that it has applied.
    changes: u64,
}

fn item(key: impl Into<Bytes>, value: impl Into<Bytes>) -> KeyValue {
    KeyMeta::default().item(key.into(), value.into(), Version::new(1))
}

impl FromIterator<KeyValue> for State {
    fn from_iter<I: IntoIterator<Item = KeyValue>>(items: I) -> Self {
        Self { keys: items.into_iter().map(|item| (item.key.clone(), item)).collect(), ..Self::default() }
    }
}

impl KeyView for State {
    type Error = Unreadable;

    fn scan(&self, span: &Span, order: Order, _: Projection, visit: Visitor) -> Result<(), Unreadable> {
        let mut items = self.keys.values().filter(|item| span.contains(&item.key)).cloned();
        let _ = match order {
            Order::Ascending => items.try_for_each(visit),
            Order::Descending => items.rev().try_for_each(visit),
        };
        Ok(())
    }
}

impl StateView for State {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        Ok(self
            .keys
            .get(key)
            .map(|item| Record::new(WriteId::new(Epoch::ZERO, item.version), item.value.clone())))
    }

    fn configuration(&self) -> Configuration {
        Configuration::UNKNOWN
    }

    fn lookup(&self, _: RequestId, _: Version) -> RequestStatus {
        RequestStatus::Fresh
    }

    fn horizon(&self) -> Version {
        Version::ZERO
    }

    fn version(&self) -> Version {
        Version::new(1 + self.changes)
    }

    fn settings(&self) -> ClusterSettings {
        ClusterSettings::default()
    }

    fn access(&self) -> Arc<AccessTable> {
        Arc::default()
    }

    fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.leases.iter().find(|lease| lease.id == id).copied()
    }

    fn leases(&self) -> Vec<Lease> {
        self.leases.clone()
    }

    fn attached(&self, id: LeaseId, _: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Unreadable> {
        if self.unreadable == Some(id) { Err(Unreadable) } else { Ok(()) }
    }

    fn history_start_within(&self, bytes: u64) -> Version {
        Version::new(self.history_end.saturating_sub(bytes))
    }
}
