//! Fills a state from etcd's database. Each of etcd's revisions becomes the entry with that version.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use kvd_etcd_files::{self as etcd, Change, Database, Keys, Metadata};
use kvd_machine::KeyView;
use kvd_recover::loader::{self, EPOCH};
use kvd_recover::new::{Inheritance, OPEN};
use kvd_recover::progress::Progress;
use kvd_recover::sizes::Sizes;
use kvd_state::{Fill, State};
use quorumkv_etcd::messages::{AlarmType, KeyValue};
use quorumkv_etcd::service::RequestLimits;
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::history::{ClusterSettings, Retention};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, KeyMeta, Mutation};
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::{EntryId, LeaseId, Limit, Version};

use crate::error::MoveError;
use crate::live::accounts::Accounts;
use crate::live::item;

const CORRUPT: &str = "etcd had raised its CORRUPT alarm, so the data of its members may differ";

/// A state that is being filled.
pub(crate) struct Import<'a> {
    state: &'a State,
    /// The settings that turn history on, until the revisions reach its start.
    pending: Option<ClusterSettings>,
    /// The leases that any put has named.
    named_leases: BTreeSet<i64>,
    sizes: Sizes,
    bytes: usize,
    progress: Progress,
}

/// The result of an import.
pub(crate) struct Imported {
    pub(crate) inheritance: Inheritance,
    pub(crate) warnings: Vec<String>,
}

impl<'a> Import<'a> {
    /// Copies the keys and their history into an empty state.
    pub(crate) fn load(
        state: &'a State,
        database: &Database,
        retention: Retention,
        progress: Progress,
    ) -> Result<Self, MoveError> {
        let (sizes, compacted) =
            (Sizes::above(RequestLimits::DEFAULT.bytes), Version::new(database.metadata.compacted));
        let pending =
            Some(ClusterSettings { protocol: VERSIONS.highest, history: Some(retention), compacted });
        let mut import = Self { state, pending, named_leases: BTreeSet::new(), sizes, bytes: 0, progress };
        database.revisions(|revision, changes| import.commit(revision, changes))?;
        if state.applied().index.get() < database.revision {
            import.commit(database.revision, Vec::new())?;
        }
        Ok(import)
    }

    /// Converts everything but the keys.
    pub(crate) fn finish(self, metadata: Metadata, with_users: bool) -> Result<Imported, MoveError> {
        let mut warnings = Vec::from_iter(metadata.has_alarm(AlarmType::Corrupt).then(|| CORRUPT.to_owned()));
        let Metadata { compacted, leases, auth, .. } = metadata;
        let leases = self.leases(leases, &mut warnings)?;
        let (history, last) = (self.state.settings().history, self.state.version());
        let mut inheritance = loader::inheritance(history, last, leases);
        inheritance.history_from = Some(Version::new(compacted));
        if with_users {
            let accounts = Accounts::of_file(auth);
            accounts.check()?;
            inheritance.access = accounts.records(accounts.is_enabled);
            warnings.extend(accounts.warnings());
        } else if auth.is_enabled {
            warnings.push(OPEN.to_owned());
        }
        warnings.extend(self.sizes.warning());
        Ok(Imported { inheritance, warnings })
    }

    fn leases(
        &self,
        mut leases: BTreeMap<i64, etcd::Lease>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Lease>, MoveError> {
        for &id in &self.named_leases {
            // etcd keeps such keys forever, and here each key's lease exists.
            if !leases.contains_key(&id)
                && let Some(key) = self.attached(id)?.first()
            {
                warnings.push(format!(
                    "etcd has lost the lease {id:x} of {}, so it never expires",
                    item::name(key)
                ));
                leases.insert(id, etcd::Lease { id, ttl: i64::MAX, remaining_ttl: 0 });
            }
        }
        Limit::Leases.check(leases.len()).map_err(|reason| MoveError::Unfit("leases".to_owned(), reason))?;
        Ok(leases.into_values().map(lease).collect())
    }

    fn effect(&mut self, change: Change, version: Version) -> Result<Effect, MoveError> {
        let (key, length) = match &change {
            Change::Put(item) => (&item.key, item.value.len()),
            Change::Delete(key) => (key, 0),
        };
        item::check(key, length)
            .map_err(|reason| MoveError::Unfit(format!("key {}", item::name(key)), reason))?;
        self.bytes += key.len() + length;
        match change {
            Change::Delete(key) => Ok(Effect::Delete { key }),
            Change::Put(item) => {
                self.named_leases.extend((item.lease != 0).then_some(item.lease));
                let item = item::convert(item, version)?;
                self.sizes.add(&item);
                Ok(Effect::Put { meta: KeyMeta::of(&item), key: item.key, value: item.value })
            }
        }
    }
}

impl Keys for Import<'_> {
    type Error = MoveError;

    fn scan(&self, span: &Span, visit: &mut dyn FnMut(KeyValue)) -> Result<(), MoveError> {
        let scanned =
            KeyView::scan(&self.state.reader(), span, Order::Ascending, Projection::Values, &mut |item| {
                visit(item.into());
                ControlFlow::Continue(())
            });
        scanned.map_err(MoveError::make)
    }

    fn attached(&self, lease: i64) -> Result<Vec<Bytes>, MoveError> {
        let mut keys = Vec::new();
        let listed = self.state.reader().attached(LeaseId::new(lease.cast_unsigned()), None, &mut |key| {
            keys.push(key);
            ControlFlow::Continue(())
        });
        listed.map(|()| keys).map_err(MoveError::make)
    }

    fn commit(&mut self, revision: u64, changes: Vec<Change>) -> Result<(), MoveError> {
        let version = Version::new(revision);
        let effects =
            changes.into_iter().map(|change| self.effect(change, version)).collect::<Result<_, _>>()?;
        let settings = self.pending.take_if(|settings| version >= settings.compacted);
        let controls = Vec::from_iter(settings.map(Control::Settings));
        let body = Body::Write(Mutation { effects, controls, ..Mutation::default() });
        if self
            .state
            .gather_after_gap(&Entry { id: EntryId::new(EPOCH, version.lowest_index()), body: body.into() })
            == Fill::Low
        {
            return Ok(());
        }
        // A move alone leaves the entries in memory if the disk is full.
        if self.state.view().map_err(MoveError::make)?.has_recent() {
            return Err(MoveError::make("the disk has no free space for a copy of etcd's data"));
        }
        while self.state.clean().map_err(MoveError::make)? {}
        self.progress.report(format_args!(
            "converted {} MiB of etcd's data, up to revision {revision}",
            self.bytes >> 20
        ));
        Ok(())
    }
}

/// As after a restart of etcd, a lease has the time of its last checkpoint, or else all of it.
fn lease(etcd::Lease { id, ttl, remaining_ttl }: etcd::Lease) -> Lease {
    let ms = |seconds: i64| seconds.max(1).cast_unsigned().saturating_mul(1000).min(Limit::MaxTtl.value());
    let phase = match (1..ttl).contains(&remaining_ttl) {
        true => LeasePhase::Checkpointed { remaining_ms: ms(remaining_ttl) },
        false => LeasePhase::Fresh,
    };
    Lease { id: LeaseId::new(id.cast_unsigned()), ttl_ms: ms(ttl), phase }
}
