//! What the owner learns from the registry about itself and the other brokers, and what it reports there.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorumkv_links::PeerEvent;
use quorumkv_links::starts::MAX_START_DELAY;
use quorumkv_protocol::NodeId;
use quorumkv_replica::{Formation, Input};
use tokio::sync::watch;

use super::{LEADER_SILENCE, Owner};
use crate::core::broker_number;
use crate::core::log::Change;
use crate::server::registry::Report;
use crate::server::standing::Standing;

/// How often a broker that cannot serve says why.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// The owner's side of the registry.
pub(in crate::server) struct Enrolment {
    standing: watch::Receiver<Standing>,
    report: watch::Sender<Report>,
    /// The path of the znode with the members.
    members_path: String,
    /// The peer addresses and the leader, as last given to the links.
    located: (BTreeMap<NodeId, String>, Option<NodeId>),
    /// After a rescue, with the size of the cluster: present until it may serve.
    formation: Option<(Formation, usize)>,
    reminded: Instant,
}

impl Enrolment {
    pub(in crate::server) fn new(
        standing: watch::Receiver<Standing>,
        report: watch::Sender<Report>,
        members_path: String,
        rescued_size: Option<usize>,
    ) -> Self {
        let formation = rescued_size.map(|size| (Formation::default(), size));
        Self {
            standing,
            report,
            members_path,
            located: Default::default(),
            formation,
            reminded: Instant::now(),
        }
    }
}

impl Owner {
    /// Whether this broker was rescued, and waits for more voters.
    pub(super) fn is_forming(&self) -> bool {
        self.forming_size().is_some()
    }

    /// The number of voters that a rescued broker waits for.
    pub(super) fn forming_size(&self) -> Option<usize> {
        self.enrolment.as_ref()?.formation.map(|(_, size)| size)
    }

    /// Passes a peer's event to the replica. A directory that may be an older copy takes part in no election.
    pub(super) fn on_peer(&mut self, event: PeerEvent<Change>) {
        if let Some(enrolment) = self.enrolment.as_ref().filter(|_| event.canvasser().is_some()) {
            let standing = *enrolment.standing.borrow();
            let is_unconfirmed = standing == Standing::Unknown
                && !enrolment.report.borrow().is_led
                && self.origin.elapsed() < MAX_START_DELAY;
            if is_unconfirmed || standing.objection().is_some() {
                return;
            }
            if standing == Standing::OnlyCopies && !enrolment.report.borrow().is_led {
                self.host.handle(Input::OnlyCopies);
            }
        }
        self.host.on_peer(event);
    }

    /// Follows the registry, and reports to it. Fails if this directory must not take part.
    pub(super) fn follow_registry(&mut self) -> Result<(), String> {
        let (Some(enrolment), Some(brokers)) = (&mut self.enrolment, &self.brokers) else { return Ok(()) };
        if let Some(objection) = enrolment.standing.borrow().objection() {
            return Err(objection.to_owned());
        }
        let (status, state, now) = (self.host.replica().status(), self.core.state(), self.host.now());
        let is_led = self.core.leads()
            || (status.leader.is_some() && now.since(status.leader_heard) <= LEADER_SILENCE);
        let voters = self.core.leads().then(|| state.members.voters.iter().map(|voter| voter.node).collect());
        let was_led = enrolment.report.borrow().is_led;
        enrolment.report.send_replace(Report { is_led: was_led || is_led, voters });
        let addresses =
            brokers.borrow().values().filter_map(|it| Some((it.node()?, it.peers.clone()))).collect();
        let located = (addresses, status.leader);
        if enrolment.located != located {
            enrolment.located = located;
            self.host.locate(enrolment.located.0.clone());
        }
        if enrolment.formation.take_if(|(it, size)| it.is_complete(&state.members, *size, now)).is_some() {
            self.data_dir.end_rescue().map_err(|error| error.to_string())?;
        }
        if is_led && enrolment.formation.is_none() {
            enrolment.reminded = Instant::now();
        } else if enrolment.reminded.elapsed() >= REMINDER_INTERVAL {
            enrolment.reminded = Instant::now();
            self.remind();
        }
        Ok(())
    }

    /// Says what an operator has to do.
    fn remind(&self) {
        let Some(Enrolment { located: (running, _), members_path, formation, .. }) = &self.enrolment else {
            return;
        };
        if let Some((_, size)) = formation {
            return tracing::warn!(
                "not serving until {size} brokers have copied the rescued data, because a record would be on too few disks: start the others with empty directories, or this one with a lower --cluster-size"
            );
        }
        let voters = self.host.replica().configuration().voters.iter().map(|voter| voter.node);
        let missing: Vec<_> = voters.filter(|node| !running.contains_key(node)).map(broker_number).collect();
        tracing::warn!(
            ?missing,
            "there is no leader: a majority of the members must run with their data. If it is lost, stop all, and start the broker with the newest data with --rescue OLD_DIR --data-dir NEW_DIR. If none has data, start all members empty, or stop all, empty them, and delete the znode {members_path}"
        );
    }
}
