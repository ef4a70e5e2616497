//! What a running broker does with the findings of the [registry](super::registry), and what it reports
//! there: when it votes, where it looks for the others, and when it serves. This has no IO, so the simulator
//! runs it too.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_driver::Driver;
pub use quorumkv_links::PeerEvent;
use quorumkv_links::starts::MAX_START_DELAY;
use quorumkv_mutants::mutant;
use quorumkv_protocol::{NodeId, membership};
use quorumkv_replica::{Formation, Input, Timestamp};
use tokio::sync::watch;

use super::registry::{Registration, Report};
use super::standing::Standing;
use crate::core::log::Change;
use crate::core::{Core, broker_number};

/// A broker that has not heard from the leader for this long is not ready.
pub(super) const LEADER_SILENCE: Duration = Duration::from_secs(2);

/// A broker that has had no leader for this long looks for older copies among the voters.
const STRANDED_AFTER: Duration = Duration::from_secs(3);

/// How often a broker that cannot serve says why.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// The owner's side of the registry.
#[derive(Debug)]
pub struct Enrolment {
    standing: watch::Receiver<Standing>,
    /// The voters according to the registry.
    voters: watch::Receiver<Vec<NodeId>>,
    report: watch::Sender<Report>,
    /// The path of the znode with the members.
    members_path: String,
    /// The peer addresses and the leader, as last given to the links.
    located: (BTreeMap<NodeId, String>, Option<NodeId>),
    /// After a rescue, with the size of the cluster: present until it may serve.
    formation: Option<(Formation, usize)>,
    started: Timestamp,
    /// When it last had a leader, or started.
    led: Timestamp,
    reminded: Timestamp,
}

/// What a broker has to do after [`Enrolment::follow`].
#[derive(Debug)]
pub struct Duties {
    /// The registered peer addresses, if the links need them again.
    pub located: Option<BTreeMap<NodeId, String>>,
    /// Whether the rescue is complete now, which the data directory has to record.
    pub ends_rescue: bool,
}

impl Enrolment {
    /// For a broker whose replica starts at this time. A rescued one waits for `rescued_size` voters.
    #[must_use]
    pub fn new(
        standing: watch::Receiver<Standing>,
        voters: watch::Receiver<Vec<NodeId>>,
        report: watch::Sender<Report>,
        members_path: String,
        rescued_size: Option<usize>,
        started: Timestamp,
    ) -> Self {
        let formation = rescued_size.map(|size| (Formation::default(), size));
        Self {
            standing,
            voters,
            report,
            members_path,
            located: Default::default(),
            formation,
            started,
            led: started,
            reminded: started,
        }
    }

    /// Whether this broker was rescued, and accepts no clients until it has more voters.
    #[must_use]
    pub fn is_forming(&self) -> bool {
        mutant!(RescuedBrokerServesAlone => false, else self.formation.is_some())
    }

    /// Whether a peer's event may reach the replica. A directory that may be an older copy takes part in no
    /// election. If no quorum is left without such copies, the replica learns that first.
    pub fn admits(&self, event: &PeerEvent<Change>, driver: &mut Driver<Core>, now: Timestamp) -> bool {
        if event.canvasser().is_none() {
            return true;
        }
        let (standing, is_led) = (*self.standing.borrow(), self.report.borrow().is_led);
        let is_unconfirmed =
            standing == Standing::Unknown && !is_led && now.since(self.started) < MAX_START_DELAY;
        if mutant!(UnconfirmedBrokerVotes => false, else is_unconfirmed) || standing.objection().is_some() {
            return false;
        }
        self.brief(driver, now);
        true
    }

    /// Tells the replica if no quorum is left without older copies. That is also due at its start and at each
    /// heartbeat, because a voter may campaign without having heard of another.
    pub fn brief(&self, driver: &mut Driver<Core>, now: Timestamp) {
        let standing = *self.standing.borrow();
        let is_marked = standing == Standing::OnlyCopies && !self.report.borrow().has_committed;
        if mutant!(BrokerCopiesElectByQuorum => false, else is_marked) {
            // The report lags behind the replica, where only a further commit would end the mark again.
            let status = driver.replica.status();
            let is_led = status.leader.is_some() && now.since(status.leader_heard) <= LEADER_SILENCE;
            if is_led && status.last.epoch == status.promise && status.committed == status.last.index {
                return;
            }
            let voters = self.voters.borrow().clone();
            driver.handle(now, Input::OnlyCopies(voters));
        }
    }

    /// Removes the promotions that a rescued leader must not propose yet.
    pub fn hold_promotions(&self, changes: &mut Vec<membership::Change>, driver: &Driver<Core>) {
        mutant!(RescuePromotesTooFew => return);
        if let Some((_, size)) = self.formation {
            let replica = &driver.replica;
            Formation::hold_promotions(changes, replica.configuration(), size, |node| {
                replica.is_caught_up(node)
            });
        }
    }

    /// Follows the registry, and reports to it.
    ///
    /// # Errors
    /// The reason why this directory must not take part.
    pub fn follow(
        &mut self,
        core: &Core,
        driver: &Driver<Core>,
        brokers: &BTreeMap<i32, Registration>,
        now: Timestamp,
    ) -> Result<Duties, &'static str> {
        if let Some(objection) = self.standing.borrow().objection() {
            return Err(objection);
        }
        let (status, members) = (driver.replica.status(), &core.state().members);
        let is_led =
            core.leads() || (status.leader.is_some() && now.since(status.leader_heard) <= LEADER_SILENCE);
        let voters = core.leads().then(|| members.voters.iter().map(|voter| voter.node).collect());
        let Report { is_led: was_led, has_committed: had_committed, .. } = *self.report.borrow();
        if is_led {
            self.led = now;
        }
        let is_stranded = now.since(self.led) >= STRANDED_AFTER;
        let has_committed =
            (had_committed && !is_stranded) || (is_led && core.state().applied.epoch >= status.promise);
        self.report.send_replace(Report { is_led: was_led || is_led, is_stranded, has_committed, voters });
        let addresses = brokers.values().filter_map(|it| Some((it.node()?, it.peers.clone()))).collect();
        let located = (addresses, status.leader);
        let has_changed = mutant!(MovedBrokersNotLocated => false, else self.located != located);
        self.located = located;
        let ends_rescue = self.formation.take_if(|(it, size)| it.is_complete(members, *size, now)).is_some();
        if is_led && self.formation.is_none() {
            self.reminded = now;
        } else if now.since(self.reminded) >= REMINDER_INTERVAL {
            self.reminded = now;
            self.remind(driver);
        }
        Ok(Duties { located: has_changed.then(|| self.located.0.clone()), ends_rescue })
    }

    /// Says what an operator has to do.
    fn remind(&self, driver: &Driver<Core>) {
        let Self { located: (running, _), members_path, formation, .. } = self;
        if let Some((_, size)) = formation {
            return tracing::warn!(
                "not serving until {size} brokers have copied the rescued data, because a record would be on too few disks: start the others with empty directories, or this one with a lower --cluster-size"
            );
        }
        let voters = driver.replica.configuration().voters.iter().map(|voter| voter.node);
        let missing: Vec<_> = voters.filter(|node| !running.contains_key(node)).map(broker_number).collect();
        tracing::warn!(
            ?missing,
            "there is no leader: a majority of the members must run with their data. If it is lost, stop all, and start the broker with the newest data with --rescue OLD_DIR --data-dir NEW_DIR. If none has data, start all members empty, or stop all, empty them, and delete the znode {members_path}"
        );
    }
}
