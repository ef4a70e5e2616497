//! The leader's check of an actor's rights (docs/design/access.md).
//!
//! It sees the state after the last entry of the log. A write that is permitted by an uncommitted grant follows that
//! grant in the log, so it commits only if the grant does. A write after an uncommitted revocation is refused.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::access::{AccessTable, Actor, Denial, Requires, Right, Rights};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::range::Span;
use quorumkv_replica::AuthorizationError;

use crate::newest::NewestState;
use crate::state::StateView;

/// A lease with at least this many keys is not walked again for the same rights. Without that, attaching many keys
/// to one lease would take quadratic time.
const MIN_REMEMBERED_KEYS: usize = if cfg!(test) { 2 } else { 32 };

/// Checks requests, and keeps what the next check needs again. It is empty until the first request.
#[derive(Debug, Default)]
pub(crate) struct Authorizer {
    /// The users and roles after the last entry of the log.
    table: Option<Arc<AccessTable>>,
    /// Large leases, each with rights that may write all of its keys. There is at most one for each lease.
    writable: BTreeMap<LeaseId, Arc<Rights>>,
}

impl Authorizer {
    /// The rights of an actor after the last entry of the log; `None` if no row restricts them.
    pub(crate) fn rights<S: StateView>(
        &mut self,
        actor: &Actor,
        state: &NewestState<S>,
    ) -> Result<Option<Arc<Rights>>, Denial> {
        let table = self.table.get_or_insert_with(|| state.access());
        mutant!(AnonymousWriteUnchecked => if *actor == Actor::Anonymous { return Ok(None) });
        mutant!(OldPasswordAccepted => if let Some(user) = actor.identity() { return table.rights(user).map(Some) });
        mutant!(
            RightsFromAppliedOnly => state.state.access().rights_of_actor(actor),
            RecreatedUserAccepted => table.rights_of_actor(&crate::wrong::recreated(actor, table)),
            else table.rights_of_actor(actor)
        )
    }

    /// Decides whether the actor may make this request as the next entry.
    pub(crate) fn check<S: StateView>(
        &mut self,
        actor: &Actor,
        request: &impl Requires,
        state: &NewestState<S>,
    ) -> Result<(), AuthorizationError> {
        let Some(rights) = self.rights(actor, state)? else { return Ok(()) };
        let leases = mutant!(
            PrefixReversed => rights.check(&crate::wrong::ReversedPrefixes(request, &state.access(), actor)),
            else rights.check(request)
        )?;
        mutant!(LeaseKeysUnchecked => return Ok(()));
        leases.into_iter().try_for_each(|(lease, right)| self.check_lease(lease, right, &rights, state))
    }

    /// Decides whether the actor may make a query about leases. `listed` are the leases that its answer would name.
    ///
    /// Whoever knows the id of a lease can use it while it has no keys. So a list needs the right to read the keys of
    /// all its leases, as in etcd.
    pub(crate) fn check_query<S: StateView>(
        &mut self,
        actor: &Actor,
        query: &LeaseQuery,
        mut listed: impl Iterator<Item = LeaseId>,
        state: &NewestState<S>,
    ) -> Result<(), AuthorizationError> {
        self.check(actor, query, state)?;
        let rights = self.rights(actor, state)?.filter(|rights| !rights.permits(&Span::ALL, Right::Read));
        let Some(rights) = rights else { return Ok(()) };
        listed.try_for_each(|lease| self.check_lease(lease, Right::Read, &rights, state)).map_err(|error| {
            match error {
                // That denial would tell the id.
                AuthorizationError::Denied(_) => Denial::Keys(Right::Read).into(),
                AuthorizationError::Unreadable => error,
            }
        })
    }

    /// The entry was appended to the log.
    pub(crate) fn appended(&mut self, entry: &Entry) {
        let Some(table) = &mut self.table else { return };
        for control in entry.controls() {
            match control {
                Control::Access(change) => Arc::make_mut(table).apply(change),
                Control::RemoveLease(lease) => _ = self.writable.remove(lease),
                Control::Settings(_) | Control::PutLease(_) => {}
            }
        }
        mutant!(LeaseCheckKept => return);
        for effect in entry.key_effects() {
            if let Effect::Put { key, meta, .. } = effect
                && let Some(lease) = meta.lease
                && self.writable.get(&lease).is_some_and(|rights| !rights.permits_key(key, Right::Write))
            {
                self.writable.remove(&lease);
            }
        }
    }

    /// Forgets everything, because the log has changed other than by appending.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn check_lease<S: StateView>(
        &mut self,
        lease: LeaseId,
        right: Right,
        rights: &Arc<Rights>,
        state: &NewestState<S>,
    ) -> Result<(), AuthorizationError> {
        if right == Right::Write && self.writable.get(&lease) == Some(rights) {
            return Ok(());
        }
        let (mut keys, mut is_permitted) = (0, true);
        state.visit_attached(lease, |key| {
            keys += 1;
            is_permitted &= rights.permits_key(&key, right);
            if is_permitted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !is_permitted {
            return Err(Denial::Lease(right, lease).into());
        }
        if right == Right::Write && keys >= MIN_REMEMBERED_KEYS {
            self.writable.insert(lease, Arc::clone(rights));
        }
        Ok(())
    }
}
