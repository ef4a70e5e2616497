//! Maintains this node's znode in the election, in two idempotent steps.
//!
//! The first step lists the election folder, and finds or creates our znode. The second step sets watches for
//! everything that could change its rank. The first step trusts nothing but the listing. After a create whose
//! reply was lost, after a cancelled step, and after an outage, it always looks for a znode of our address
//! *and* our session. That makes the create safe, unlike the client's own `lock()`, which is not safe after a
//! lost reply.
//!
//! A candidate watches its own znode, to notice its removal by others, and its predecessor. So the end of one
//! znode wakes up one other candidate, however many there are. New znodes always come last. So a candidate
//! whose last predecessor goes leads, and knows that without another listing.

use std::future::pending;
use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session, Watch};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};

use crate::EnrolPolicy;
use crate::candidates::{Listing, Permit, Rank, permit};

/// The number of attempts before a pause. Each retry means that the election has changed concurrently.
const ATTEMPTS_BEFORE_PAUSE: usize = 5;
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// This node's knowledge of the election and of its own znode.
#[derive(Debug)]
pub(crate) struct Enrolment {
    /// Path of the folder.
    folder: String,
    /// Our `host:port`.
    address: String,
    /// See [`super::Config::audit_interval`].
    audit_interval: Duration,
    /// The session to which the following fields belong.
    session: Option<i64>,
    /// The name of our znode, as far as we know.
    pub(crate) own: Option<String>,
    /// Whether our znode is the lowest.
    pub(crate) leads: bool,
    /// The address of the lowest znode in the last listing.
    pub(crate) leader: Option<String>,
    /// The last listing, without the znodes that are known to be deleted.
    listing: Listing,
    /// Whether the stale znodes of this address's earlier sessions were deleted.
    swept: bool,
    holding_back: bool,
    foreign: Vec<String>,
}

/// The watches that trigger the next check of the election.
#[derive(Debug)]
pub(crate) struct Watches {
    /// Fires when our znode is deleted.
    own: Option<Watch>,
    /// Fires when our predecessor, whose name this holds, is deleted. While enrolment is deferred, it fires
    /// on any change of the folder.
    other: Option<(Watch, Option<String>)>,
    until: Instant,
}

impl Watches {
    pub(crate) fn new(within: Duration) -> Self {
        Self { own: None, other: None, until: Instant::now() + within }
    }

    /// Waits until a watch fires. Returns the name of our predecessor if it is known to be deleted.
    pub(crate) async fn fired(self) -> Option<String> {
        let own = async {
            match self.own {
                Some(watch) => drop(watch.changed().await),
                None => pending().await,
            }
        };
        let other = async {
            match self.other {
                Some((watch, name)) => {
                    let is_gone = watch.changed().await;
                    name.filter(|_| is_gone)
                }
                None => pending().await,
            }
        };
        tokio::select! {
            () = own => None,
            gone = other => gone,
            () = sleep_until(self.until) => None,
        }
    }
}

impl Enrolment {
    pub(crate) fn new(folder: String, address: String, audit_interval: Duration) -> Self {
        Self {
            folder,
            address,
            audit_interval,
            session: None,
            own: None,
            leads: false,
            leader: None,
            listing: Listing::default(),
            swept: false,
            holding_back: false,
            foreign: Vec::new(),
        }
    }

    /// Forgets our znode: it is deleted, or its session has expired.
    pub(crate) fn forget(&mut self) {
        self.own = None;
        self.leads = false;
    }

    /// Deletes our znode, if there is one, and any other of our session.
    pub(crate) async fn leave(&mut self, session: &Session) -> Result<(), OperationError> {
        let Some(own) = &self.own else { return Ok(()) };
        session.delete(&self.path(own)).await?;
        info!(znode = own, "left the election");
        self.forget();
        // A delayed create may have left a second znode, which would keep our position.
        let (_, names) = tokio::try_join!(session.sync(&self.folder), session.children(&self.folder))?;
        let listing = Listing::new(names.unwrap_or_default());
        for name in listing.names_of(&self.address) {
            let path = self.path(&name);
            if session.owner(&path).await? == Some(session.id()) {
                session.delete(&path).await?;
            }
        }
        Ok(())
    }

    /// Whether our znode is the next after that of `leader`, as far as we know.
    pub(crate) fn is_next_after(&self, leader: &str) -> bool {
        self.own.as_ref().is_some_and(|own| self.listing.deposable(own, leader).is_some())
    }

    /// Deletes the lowest znode if it belongs to `leader` and ours is the next. Names are unique, so this
    /// never deletes another znode than the listed one.
    pub(crate) async fn depose(&mut self, session: &Session, leader: &str) -> Result<bool, OperationError> {
        let Some(own) = self.own.clone() else { return Ok(false) };
        // New znodes always come last, so the last listing can confirm that ours is next. It cannot refute
        // that, because other znodes may have been deleted since.
        let mut znode = self.listing.deposable(&own, leader).cloned();
        if znode.is_none() {
            // The listing is kept, because a series of these requests leaves no time for another.
            let (listing, _) = self.list(session).await?;
            self.update(listing);
            znode = self.listing.deposable(&own, leader).cloned();
        }
        let Some(znode) = znode else { return Ok(false) };
        session.delete(&self.path(&znode.name)).await?;
        self.remove(&znode.name);
        Ok(true)
    }

    /// The znode `name` no longer exists.
    pub(crate) fn remove(&mut self, name: &str) {
        let mut listing = std::mem::take(&mut self.listing);
        listing.remove(name);
        self.update(listing);
    }

    /// The first step: finds our znode, or creates one if the policy allows it. `held_since` is when the
    /// policy took effect. If enrolment is deferred, returns what to wait for.
    pub(crate) async fn ensure_znode(
        &mut self,
        session: &Session,
        policy: &EnrolPolicy,
        held_since: Instant,
    ) -> Result<Option<Watches>, OperationError> {
        if self.session != Some(session.id()) {
            self.session = Some(session.id());
            self.swept = false;
            self.forget();
        }
        for _ in 0..ATTEMPTS_BEFORE_PAUSE {
            let (listing, children) = self.list(session).await?;
            self.update(listing);
            if self.own.is_some() {
                return Ok(None);
            }
            match permit(policy, &self.listing, held_since.elapsed()) {
                Permit::Enrol => self.enrol(session).await?,
                Permit::HoldBack(left) => {
                    self.log_deferral(policy);
                    let other = children.map(|watch| (watch, None));
                    return Ok(Some(Watches { other, ..Watches::new(left.min(self.audit_interval)) }));
                }
            }
        }
        Ok(Some(Watches::new(PAUSE)))
    }

    /// The second step: sets watches for changes of our rank. Returns `None` if it has changed already.
    pub(crate) async fn watch(&self, session: &Session) -> Result<Option<Watches>, OperationError> {
        let Some(own) = &self.own else { return Ok(None) };
        let path = self.path(own);
        let (own, other) = match self.listing.rank(own) {
            Rank::Absent => return Ok(None),
            Rank::Leads => (session.watch(&path).await?, None),
            Rank::Follows(before) => {
                let path_before = self.path(&before.name);
                let (own, other) = tokio::try_join!(session.watch(&path), session.watch(&path_before))?;
                let Some(other) = other else { return Ok(None) };
                (own, Some((other, Some(before.name.clone()))))
            }
        };
        Ok(own.map(|own| Watches { own: Some(own), other, ..Watches::new(self.audit_interval) }))
    }

    /// Lists the election. If we know of no znode of ours, searches for one, and watches the folder in case
    /// enrolment is deferred.
    async fn list(&mut self, session: &Session) -> Result<(Listing, Option<Watch>), OperationError> {
        if let Some(own) = &self.own {
            let mut listing = Listing::new(session.children(&self.folder).await?.unwrap_or_default());
            if listing.rank(own) != Rank::Absent {
                if listing.names_of(&self.address).len() > 1 {
                    self.adopt(session, &mut listing).await?;
                }
                return Ok((listing, None));
            }
            warn!(znode = own, "this node's znode was deleted by another client");
            self.forget();
        }
        // Both requests are sent together, and answered in this order.
        let (_, (names, watch)) =
            tokio::try_join!(session.sync(&self.folder), session.watch_children(&self.folder))?;
        let mut listing = Listing::new(names);
        self.adopt(session, &mut listing).await?;
        Ok((listing, Some(watch)))
    }

    /// Looks at the znodes of our address. Unless we know our znode, takes the lowest that belongs to our
    /// session. Deletes the others of our session, and those that earlier sessions left. (There are others if
    /// a create on a broken connection takes effect after we looked for its znode on the next connection,
    /// because the server reads the two independently.)
    ///
    /// After a quick restart, deleting the earlier znodes spares the other nodes the rest of our former
    /// session's timeout. This is safe even if that process still lives, or if two nodes were given one
    /// address by mistake: the election only proposes who should lead, and epochs decide. It happens once per
    /// session. If it happened more often, two such nodes would delete each other's znodes forever.
    async fn adopt(&mut self, session: &Session, listing: &mut Listing) -> Result<(), OperationError> {
        for name in listing.names_of(&self.address) {
            if self.own.as_ref() == Some(&name) {
                continue;
            }
            let path = self.path(&name);
            match session.owner(&path).await? {
                None => listing.remove(&name),
                Some(owner) if owner == session.id() && self.own.is_none() => self.own = Some(name),
                Some(owner) if owner == session.id() || !self.swept => {
                    info!(znode = name, "deleting a stale znode of this node");
                    session.delete(&path).await?;
                    listing.remove(&name);
                }
                Some(_) => warn!(
                    znode = name,
                    "another process is a candidate with this node's address; check the addresses"
                ),
            }
        }
        self.swept = true;
        Ok(())
    }

    async fn enrol(&mut self, session: &Session) -> Result<(), OperationError> {
        self.holding_back = false;
        let name = session.create_contender(&self.folder, &format!("{}_", self.address)).await?;
        self.own = Some(name);
        Ok(())
    }

    fn update(&mut self, listing: Listing) {
        self.leader = listing.lowest().map(|lowest| lowest.address.clone());
        self.leads = self.own.as_ref().is_some_and(|own| listing.rank(own) == Rank::Leads);
        if self.foreign != listing.foreign {
            self.foreign.clone_from(&listing.foreign);
            if !self.foreign.is_empty() {
                warn!(folder = self.folder, names = ?self.foreign, "ignoring znodes that are not candidates");
            }
        }
        self.listing = listing;
    }

    fn log_deferral(&mut self, policy: &EnrolPolicy) {
        if !self.holding_back {
            self.holding_back = true;
            match policy {
                EnrolPolicy::Wait { incumbent, .. } if !incumbent.is_empty() => {
                    info!(leader = incumbent, "deferring enrolment until the current leader has enrolled");
                }
                EnrolPolicy::Wait { .. } | EnrolPolicy::Enrol => {
                    debug!("deferring enrolment in the election");
                }
            }
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder)
    }
}
