//! Keeps a state equal to etcd's keys. Its versions are etcd's revisions.

use std::time::Instant;

use kvd_recover::loader::{EPOCH, Loader};
use kvd_recover::sizes::Sizes;
use kvd_state::State;
use quorumkv_etcd::service::RequestLimits;
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, KeyMeta, Mutation};
use quorumkv_protocol::range::Projection;
use quorumkv_protocol::{EntryId, LeaseId, Limit, Version};

use super::pages::{self, Scan};
use super::source::Source;
use super::watch::{Change, Interruption, Watch};
use super::{EtcdError, item, note};
use crate::error::MoveError;

/// The copies in a row that may be lost to compactions.
const MAX_COPIES: u32 = 10;

/// The watches in a row that may fail before all keys are copied again.
const MAX_WATCHES: u32 = 3;

/// The bytes of a put besides its key and its value, at most.
const PUT_OVERHEAD: usize = 32;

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
    pub(super) sizes: Sizes,
}

/// The result of reading all keys.
pub(super) struct Pass {
    last_write: Write,
    pub(super) keys: u64,
    pub(super) sizes: Sizes,
}

/// A write of one of etcd's clients.
pub(super) struct Write {
    /// The write's revision, or a later one.
    pub(super) revision: Version,
    /// When the write was noticed.
    pub(super) seen: Instant,
    /// A description of the change.
    pub(super) what: String,
}

impl<'a> Mirror<'a> {
    /// Copies all keys.
    pub(super) async fn begin(mut source: Source, state: &'a State) -> Result<Self, MoveError> {
        let Pass { last_write, sizes, .. } = read_all(&mut source, Some(state)).await?;
        Ok(Self { source, state, watch: None, last_write, expired_keys: 0, sizes })
    }

    /// The revision of etcd that the state is equal to.
    pub(super) fn revision(&self) -> Version {
        self.state.applied().index.as_version()
    }

    /// Applies every change that etcd has acknowledged before this call.
    pub(super) async fn catch_up(&mut self) -> Result<(), MoveError> {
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

    async fn begin_anew(&mut self, reason: &str) -> Result<(), MoveError> {
        note(format_args!("{reason}; beginning anew"));
        let pass = read_all(&mut self.source, Some(self.state)).await?;
        (self.last_write, self.sizes) = (pass.last_write, pass.sizes);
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
    async fn apply(&mut self, changes: Vec<Change>) -> Result<(), MoveError> {
        let revision = self.revision().next();
        match self.emptied_lease(&changes)? {
            Some(lease) if self.source.has_ended(lease).await? => self.expired_keys += changes.len() as u64,
            _ => {
                let what = format!("the last write was to {}", item::name(&changes[0].kv.key));
                self.last_write = Write { revision, seen: Instant::now(), what };
            }
        }
        let effects = changes
            .into_iter()
            .map(|change| effect(change, revision, &mut self.sizes))
            .collect::<Result<_, _>>()?;
        let body = Body::Write(Mutation { effects, controls: vec![ANY_LEASE], ..Mutation::default() });
        let entry = Entry { id: EntryId::new(EPOCH, revision.lowest_index()), body: body.into() };
        self.state.apply(&[entry]).map_err(MoveError::make)
    }

    /// The lease, if the changes only delete keys of one lease.
    fn emptied_lease(&self, changes: &[Change]) -> Result<Option<LeaseId>, MoveError> {
        let mut common = None;
        for Change { kv, is_delete } in changes {
            if !is_delete || !is_held(&kv.key) {
                return Ok(None);
            }
            let (item, _) = self.state.item(&kv.key, Projection::Keys).map_err(MoveError::make)?;
            match item.and_then(|item| item.lease) {
                Some(lease) if *common.get_or_insert(lease) == lease => {}
                _ => return Ok(None),
            }
        }
        Ok(common)
    }
}

/// Checks etcd's newest revision, which may have been written just now, and makes it the content of the state.
pub(super) async fn read_all(source: &mut Source, state: Option<&State>) -> Result<Pass, MoveError> {
    for _ in 0..MAX_COPIES {
        let (revision, seen) = (source.revision().await?, Instant::now());
        let Some(keys) = source.count(revision).await? else { continue };
        let verb = if state.is_some() { "copying" } else { "checking" };
        note(format_args!("{verb} {keys} keys at revision {revision} from {}", source.endpoint()));
        let mut loader = state.map(|state| Loader::begin(state, revision)).transpose()?;
        let (mut sizes, mut unfit) = (Sizes::above(RequestLimits::DEFAULT.bytes - PUT_OVERHEAD), 0);
        let load = |item| {
            unfit += u64::from(!item::fits(&item));
            sizes.add(&item);
            // The scan continues, to name all of them.
            loader.as_mut().filter(|_| unfit == 0).map_or(Ok(()), |loader| Ok(loader.add_key(item)?))
        };
        match pages::scan(source, revision, load).await? {
            _ if unfit > 0 => return Err(EtcdError::Unfit(unfit).into()),
            Scan::Compacted => note(format_args!("etcd has compacted revision {revision}; beginning anew")),
            Scan::Complete => {
                loader.map(Loader::install).transpose()?;
                let last_write = Write { revision, seen, what: "too many writes to follow".to_owned() };
                return Ok(Pass { last_write, keys, sizes });
            }
        }
    }
    Err(EtcdError::Outrun(MAX_COPIES).into())
}

fn effect(
    Change { kv, is_delete }: Change,
    revision: Version,
    sizes: &mut Sizes,
) -> Result<Effect, EtcdError> {
    if is_delete {
        let unknown =
            || EtcdError::Inconsistent(format!("it deletes {}, which it never had", item::name(&kv.key)));
        return if is_held(&kv.key) { Ok(Effect::Delete { key: kv.key }) } else { Err(unknown()) };
    }
    let item = item::convert(kv, revision)?;
    if !item::fits(&item) {
        return Err(EtcdError::Unfit(1));
    }
    sizes.add(&item);
    Ok(Effect::Put { meta: KeyMeta::of(&item), key: item.key, value: item.value })
}

/// Whether the state can have this key.
fn is_held(key: &[u8]) -> bool {
    !key.is_empty() && Limit::TrackedKeyBytes.check(key.len()).is_ok()
}
