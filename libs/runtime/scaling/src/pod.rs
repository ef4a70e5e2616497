//! What the tasks of a server share about its pod.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_protocol::EntryId;
use quorumkv_protocol::membership::Configuration;
use quorumkv_replica::{Membership, Status};
use quorumkv_server::admin::Readiness;
use quorumkv_server::data_dir::DataDirError;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::api::{ApiError, fetch_replicas};
use crate::member_status::{Delay, MemberStatus};
use crate::name::PodName;
use crate::volume;

/// The pause between two requests to the API server.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often a stopping leader checks for a successor. A handover takes milliseconds.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum age of a number of replicas on which a server acts.
const MAX_AGE: Duration = Duration::from_secs(10);

/// How long a stopping server tries to learn whether its pod will return.
const STOP_PATIENCE: Duration = Duration::from_secs(15);

/// The pod of this server. Clones share their state.
#[derive(Clone, Debug)]
pub struct Pod(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: PodName,
    data_dir: PathBuf,
    /// Only leaders and joining servers need the replicas, so only they load the API server.
    demand: Notify,
    observations: Mutex<Observations>,
}

#[derive(Debug)]
struct Observations {
    status: MemberStatus,
    /// The latest reason for which the stop was delayed.
    delay: Option<Delay>,
    /// The newest configuration, and when it was first seen.
    configuration: (EntryId, Instant),
    /// The replicas, and when they were requested.
    replicas: Option<(u8, Instant)>,
}

impl Pod {
    /// The pod with this name, whose server keeps its data in `data_dir`.
    #[must_use]
    pub fn new(name: PodName, data_dir: PathBuf) -> Self {
        let configuration = (EntryId::ZERO, Instant::now());
        let observations = Mutex::new(Observations {
            status: MemberStatus::OUTSIDE,
            delay: None,
            configuration,
            replicas: None,
        });
        Self(Arc::new(Shared { name, data_dir, demand: Notify::new(), observations }))
    }

    /// Its DNS name.
    #[must_use]
    pub fn name(&self) -> &PodName {
        &self.0.name
    }

    /// Records the status and the newest configuration of the server's replica.
    pub fn report(&self, status: &Status, configuration: &Configuration) {
        let Status { membership, reachable, .. } = *status;
        let mut observations = self.0.observations.lock();
        observations.status =
            MemberStatus { membership, voters: configuration.voters.len(), reachable, ..observations.status };
        if observations.configuration.0 != configuration.id {
            observations.configuration = (configuration.id, Instant::now());
        }
    }

    /// Records [`MemberStatus::needs_successor`].
    pub fn set_needs_successor(&self, needs_successor: bool) {
        self.0.observations.lock().status.needs_successor = needs_successor;
    }

    /// Whether the server should hand its leadership over, because nothing else delays its stop.
    #[must_use]
    pub fn awaits_successor(&self) -> bool {
        self.0.observations.lock().delay == Some(Delay::Successor)
    }

    /// The answer to a readiness probe while the server has no vote. Rolling updates and disruption budgets
    /// count on the votes of ready pods.
    #[must_use]
    pub fn unreadiness(&self) -> Option<Readiness> {
        let is_voter = self.0.observations.lock().status.membership == Membership::Voter;
        (!is_voter).then(|| Readiness::NotReady("this server is not a voter".to_owned()))
    }

    /// The number of pods that should be members. Call it repeatedly: it is `None` until [`Self::follow`] has
    /// an answer that is newer than the last membership change, which an older one could undo. It is also `None`
    /// for a StatefulSet without replicas.
    #[must_use]
    pub fn replicas(&self) -> Option<u8> {
        self.0.demand.notify_one();
        let observations = self.0.observations.lock();
        let (replicas, requested) = observations.replicas?;
        let is_current = requested >= observations.configuration.1 && requested.elapsed() <= MAX_AGE;
        (is_current && replicas > 0).then_some(replicas)
    }

    /// The pod's background task. Never returns.
    pub async fn follow(self) {
        tokio::join!(self.poll_replicas(), self.delete_old_data());
    }

    /// Deletes the data of the pod's former identity, once the new one votes.
    async fn delete_old_data(&self) {
        let folder = volume::old_data(&self.0.data_dir);
        if !folder.exists() {
            return;
        }
        while self.unreadiness().is_some() {
            sleep(POLL_INTERVAL).await;
        }
        match tokio::fs::remove_dir_all(&folder).await {
            Ok(()) => tracing::info!("deleted the data of this pod's former identity"),
            Err(error) => tracing::warn!("cannot delete {}: {error}", folder.display()),
        }
    }

    /// Requests the replicas for as long as they are in demand.
    async fn poll_replicas(&self) {
        let mut logged = None;
        loop {
            self.0.demand.notified().await;
            let requested = Instant::now();
            let fetched = fetch_replicas(self.name()).await;
            self.0.observations.lock().replicas =
                fetched.as_ref().ok().map(|&replicas| (replicas, requested));
            let outcome = fetched.map_err(|error| error.to_string());
            if logged.as_ref() != Some(&outcome) {
                match &outcome {
                    Ok(replicas) => tracing::info!(replicas, "read the size of the StatefulSet"),
                    Err(error) => tracing::warn!("cannot follow the size of the StatefulSet: {error}"),
                }
            }
            logged = Some(outcome);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits, after a stop signal, until the stop costs the cluster neither its quorum nor its leader. The server
    /// has to keep serving meanwhile. The pod's grace period is the only limit.
    pub async fn before_stop(&self) {
        let (signalled, mut replicas) = (Instant::now(), None);
        while self.0.observations.lock().status.membership != Membership::Outsider {
            match fetch_replicas(self.name()).await {
                Ok(fetched) => replicas = Some(fetched),
                Err(error @ (ApiError::Refused(_) | ApiError::NoAddress)) => {
                    return tracing::info!("stopping without regard to the StatefulSet: {error}");
                }
                Err(error) => tracing::warn!("cannot read the size of the StatefulSet: {error}"),
            }
            let may_decide = replicas.is_some() || signalled.elapsed() >= STOP_PATIENCE;
            if may_decide && !self.delays_stop(replicas) {
                return;
            }
            let until = Instant::now() + POLL_INTERVAL;
            while Instant::now() < until {
                sleep(STOP_CHECK_INTERVAL).await;
                if self.awaits_successor() && !self.delays_stop(replicas) {
                    return;
                }
            }
        }
    }

    fn delays_stop(&self, replicas: Option<u8>) -> bool {
        let mut observations = self.0.observations.lock();
        let Some(delay) = observations.status.delay(self.name().ordinal(), replicas) else { return false };
        if observations.delay.replace(delay) != Some(delay) {
            tracing::info!("delaying the stop: {delay}");
        }
        true
    }

    /// Records that the server's removal is committed.
    pub fn mark_removed(&self) {
        match volume::mark_removed(&self.0.data_dir) {
            Ok(()) => tracing::info!("no action is needed: if this pod returns, it joins as a new member"),
            Err(error) => {
                tracing::warn!("the next start will not know that this server was removed: {error}");
            }
        }
    }

    /// Sets the data aside if its server was removed, so that the pod can join again. Call it before the
    /// directory is opened.
    ///
    /// # Errors
    /// The directory is in use, or cannot be changed.
    pub fn clear_if_removed(&self) -> Result<(), DataDirError> {
        if volume::clear_if_removed(&self.0.data_dir)? {
            tracing::info!("set the data of a removed member aside; starting with a new identity");
        }
        Ok(())
    }
}
