//! Keeps a state equal to etcd's keys. Its versions are etcd's revisions.

use std::time::Instant;

use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, KeyMeta, Mutation};
use quorumkv_protocol::range::Projection;
use quorumkv_protocol::{EntryId, LeaseId, Limit, Version};
use quorumkv_state::State;

use super::pages::{self, Scan};
use super::source::Source;
use super::watch::{Change, Interruption, Watch};
use super::{EtcdError, item, note};
use crate::recover::RecoverError;
use crate::recover::loader::{EPOCH, Loader};

/// The copies in a row that may be lost to compactions.
const MAX_COPIES: u32 = 10;

/// The watches in a row that may fail before all keys are copied again.
const MAX_WATCHES: u32 = 3;

/// The state detaches a replaced key from its lease only if it knows of leases, and etcd's are added last. So each
/// entry mentions this one, whose id stands for none in etcd.
const ANY_LEASE: Control = Control::RemoveLease(LeaseId::new(0));

/// A state that follows etcd.
pub(super) struct Mirror<'a> {
    pub(super) source: Source,
    pub(super) state: &'a State,
    watch: Option<Watch>,
    /// The last change that was not the end of a lease.
    pub(super) last_write: Write,
    /// The number of keys that were deleted by the end of their lease.
    pub(super) expired_keys: u64,
}

/// A write of one of etcd's clients.
pub(super) struct Write {
    /// Its revision, or a later one.
    pub(super) revision: Version,
    /// When it was noticed.
    pub(super) seen: Instant,
    /// What it has changed.
    pub(super) what: String,
}

impl<'a> Mirror<'a> {
    /// Copies all keys.
    pub(super) async fn begin(mut source: Source, state: &'a State) -> Result<Self, RecoverError> {
        let last_write = copy(&mut source, state).await?;
        Ok(Self { source, state, watch: None, last_write, expired_keys: 0 })
    }

    /// The revision of etcd that the state is equal to.
    pub(super) fn revision(&self) -> Version {
        self.state.applied().version
    }

    /// Applies every change that etcd has acknowledged before this call.
    pub(super) async fn catch_up(&mut self) -> Result<(), RecoverError> {
        let (newest, mut failures) = (self.source.revision().await?, 0);
        if newest < self.revision() {
            let reason = format!("its revision went back from {} to {newest}", self.revision());
            return Err(EtcdError::Inconsistent(reason).into());
        }
        while self.revision() < newest {
            match self.next_changes().await {
                Ok(changes) => {
                    failures = 0;
                    self.apply(changes).await?;
                }
                Err(Interruption::Broken(status)) if failures < MAX_WATCHES => {
                    failures += 1;
                    self.source.reconnect(&status, Instant::now()).await?;
                }
                Err(Interruption::Broken(status)) => self.begin_anew(&status.message).await?,
                Err(Interruption::Lost(reason)) => self.begin_anew(reason).await?,
            }
        }
        Ok(())
    }

    async fn begin_anew(&mut self, reason: &str) -> Result<(), RecoverError> {
        note(format_args!("{reason}; beginning anew"));
        self.last_write = copy(&mut self.source, self.state).await?;
        Ok(())
    }

    /// After an error, there is no watch.
    async fn next_changes(&mut self) -> Result<Vec<Change>, Interruption> {
        let next = self.revision().next();
        let mut watch = match self.watch.take() {
            Some(watch) => watch,
            None => Watch::open(self.source.client(), next).await?,
        };
        let changes = watch.next(next).await?;
        self.watch = Some(watch);
        Ok(changes)
    }

    /// Applies the changes of the next revision; there is at least one.
    async fn apply(&mut self, changes: Vec<Change>) -> Result<(), RecoverError> {
        let revision = self.revision().next();
        match self.emptied_lease(&changes)? {
            Some(lease) if self.source.has_ended(lease).await? => self.expired_keys += changes.len() as u64,
            _ => {
                let what = format!("the last write was to {}", item::name(&changes[0].kv.key));
                self.last_write = Write { revision, seen: Instant::now(), what };
            }
        }
        let effects = changes.into_iter().map(|change| effect(change, revision)).collect::<Result<_, _>>()?;
        let body = Body::Write(Mutation { effects, controls: vec![ANY_LEASE], completion: None });
        let entry = Entry { id: EntryId::new(EPOCH, revision), body: body.into() };
        self.state.apply(&[entry]).map_err(RecoverError::make)
    }

    /// The lease, if the changes only delete keys of one lease.
    fn emptied_lease(&self, changes: &[Change]) -> Result<Option<LeaseId>, RecoverError> {
        let mut common = None;
        for Change { kv, is_delete } in changes {
            if !is_delete || !is_held(&kv.key) {
                return Ok(None);
            }
            let (item, _) = self.state.item(&kv.key, Projection::Keys).map_err(RecoverError::make)?;
            match item.and_then(|item| item.lease) {
                Some(lease) if *common.get_or_insert(lease) == lease => {}
                _ => return Ok(None),
            }
        }
        Ok(common)
    }
}

/// Replaces the content of the state by etcd's newest revision, which may have been written just now.
async fn copy(source: &mut Source, state: &State) -> Result<Write, RecoverError> {
    for _ in 0..MAX_COPIES {
        let (revision, seen) = (source.revision().await?, Instant::now());
        let Some(keys) = source.count(revision).await? else { continue };
        note(format_args!("copying {keys} keys at revision {revision} from {}", source.endpoint()));
        let (mut loader, mut unfit) = (Loader::begin(state, revision)?, 0);
        let load = |item| {
            unfit += u64::from(!item::fits(&item));
            // The scan continues, to name all of them.
            if unfit == 0 { loader.add_key(item) } else { Ok(()) }
        };
        match pages::scan(source, revision, load).await? {
            _ if unfit > 0 => return Err(EtcdError::Unfit(unfit).into()),
            Scan::Compacted => note(format_args!("etcd has compacted revision {revision}; beginning anew")),
            Scan::Complete => {
                loader.install()?;
                return Ok(Write { revision, seen, what: "too many writes to follow".to_owned() });
            }
        }
    }
    Err(EtcdError::Outrun(MAX_COPIES).into())
}

fn effect(Change { kv, is_delete }: Change, revision: Version) -> Result<Effect, EtcdError> {
    if is_delete {
        let unknown =
            || EtcdError::Inconsistent(format!("it deletes {}, which it never had", item::name(&kv.key)));
        return if is_held(&kv.key) { Ok(Effect::Delete { key: kv.key }) } else { Err(unknown()) };
    }
    let item = item::convert(kv, revision)?;
    if !item::fits(&item) {
        return Err(EtcdError::Unfit(1));
    }
    Ok(Effect::Put { meta: KeyMeta::of(&item), key: item.key, value: item.value })
}

/// Whether the state can have this key.
fn is_held(key: &[u8]) -> bool {
    !key.is_empty() && Limit::TrackedKeyBytes.check(key.len()).is_ok()
}
