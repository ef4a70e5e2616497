//! Compares a node's [start counter](quorumkv_links::starts) with that in ZooKeeper. A directory with a lower number is an
//! older copy, and counts as a lost disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvd_data_dir::decode_membership;
use kvd_election::{Coordinator, Starts};
use quorumkv_links::starts::{COUNT_INTERVAL, MAX_START_DELAY, MAX_STOP_DELAY, StartVerdict, StartsFile};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, NodeId};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::bootstrap::{PAUSE, ZOOKEEPER_TIMEOUT, retry};
use super::{address, rejoin};
use crate::fatal::die;
use crate::shared::unstarted::is_unstarted;
use crate::shared::{Leadership, Node};

/// A leader is asked only after this time, so that ZooKeeper is heard first if both are there.
const ZOOKEEPER_HEAD_START: Duration = Duration::from_secs(2);

/// The result of checking a node's directory, if the node may continue.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum DirectoryCheck {
    /// The directory holds all of the node's promises.
    Intact,
    /// The directory is an older copy, as are those of all voters.
    OnlyCopies,
    /// The directory is an older copy, and others lead. The text is for display.
    Outdated(String),
    /// The directory is an older copy, and the node itself runs at this address.
    RunsAt(String),
}

/// Counts a node's starts, in its directory and in ZooKeeper.
#[derive(Clone, Debug)]
pub(super) struct StartCounter {
    pub(super) node: NodeId,
    pub(super) cluster: ClusterId,
    /// The file in the node's directory.
    pub(super) file: StartsFile,
    pub(super) coordinator: Coordinator,
    /// The number in the directory, from the moment on at which it may grow.
    pub(super) number: Arc<AtomicU64>,
    /// Whether ZooKeeper has already shown that the directory is an older copy. Then the word of a leader
    /// does not suffice.
    pub(super) is_known_outdated: bool,
    /// Cancelled if ZooKeeper shows that after the node has continued. The owner then stops at once, and the
    /// node restarts.
    pub(super) outdated_signal: CancellationToken,
}

/// Finds out whether a node may continue with its directory, and counts this start.
///
/// If ZooKeeper does not answer, a leader suffices that has a quorum without this node, because others then
/// know all that was acknowledged. After a time, the node continues without either, because reads need
/// neither. The question to ZooKeeper is repeated in the background.
pub(super) async fn check(
    node: &Arc<Node>,
    counter: StartCounter,
    configuration: &Configuration,
) -> DirectoryCheck {
    let led = async {
        sleep(ZOOKEEPER_HEAD_START).await;
        while !counter.others_lead(node, configuration).await {
            sleep(PAUSE).await;
        }
    };
    node.health.set_forming(
        "waiting for ZooKeeper or a leader to confirm that the data directory is the latest".to_owned(),
    );
    tokio::select! {
        biased;
        known = counter.count() => match known {
            StartVerdict::Latest(count) => {
                counter.keep_counting(node, count);
                DirectoryCheck::Intact
            }
            StartVerdict::OnlyCopies(count) => counter.resume_from_copies(node, count),
            StartVerdict::Older(known) => counter.wait_for_others(node, known).await,
        },
        _ = timeout(MAX_START_DELAY, led), if !counter.is_known_outdated => {
            tracing::warn!("cannot confirm with ZooKeeper that the data directory is the latest: continuing, and retrying in the background");
            let (node, counter) = (Arc::clone(node), counter.clone());
            node.tasks.clone().spawn(async move { counter.count_late(&node).await });
            DirectoryCheck::Intact
        }
    }
}

impl StartCounter {
    /// Counts this start, unless ZooKeeper has a higher number than the directory.
    async fn count(&self) -> StartVerdict {
        let ours = self.file.read();
        let known = retry(|| self.coordinator.starts(self.node.get(), ZOOKEEPER_TIMEOUT)).await;
        let verdict = known.unwrap_or_default().judge(ours);
        match verdict {
            StartVerdict::Latest(count) => self.count_start(Starts::at(count)).await,
            StartVerdict::OnlyCopies(count) => self.count_start(Starts { count, with_copy: true }).await,
            StartVerdict::Older(_) => {}
        }
        verdict
    }

    /// Records in the directory that it is an older copy. `kvd recover` needs to know that.
    fn mark(&self) {
        if let Err(error) = self.file.mark() {
            tracing::warn!("cannot mark {} as an older copy: {error}", self.file.0.display());
        }
    }

    /// Counts a start, first in the directory and then in ZooKeeper. If this is interrupted, the directory
    /// knows of one start too many, which is harmless. If the directory has no space for it, the start is not
    /// counted at all.
    async fn count_start(&self, starts: Starts) {
        match self.file.write(starts.count) {
            Ok(()) => self.store_in_zookeeper(starts).await,
            Err(error) if quorumkv_wal::is_out_of_space(&error) => {
                tracing::warn!("no space to write {}: this start is not counted", self.file.0.display());
            }
            Err(error) => die(&format!("cannot write {}: {error}", self.file.0.display())),
        }
    }

    async fn store_in_zookeeper(&self, starts: Starts) {
        retry(|| self.coordinator.store_starts(self.node.get(), starts, ZOOKEEPER_TIMEOUT)).await;
    }

    /// Describes a directory that knows of fewer starts than ZooKeeper, for display.
    fn describe(&self, known: u64) -> String {
        let ours = self.file.read();
        format!("the data directory is an older copy: it has the number {ours}, and the latest {known}")
    }

    /// This node's directory is an older copy. Waits until others lead, who can restore it, or until it is
    /// clear that every voter has such a copy, so that nobody knows more.
    async fn wait_for_others(&self, node: &Node, known: u64) -> DirectoryCheck {
        let what = self.describe(known);
        tracing::error!(node = %self.node, "{what}: what it has promised since is lost, so it does not vote");
        node.health.set_forming(format!(
            "{what}: it waits for a leader among the other nodes, to be restored. If no majority is left that has more, \
             `kvctl recover` makes a new cluster of all that is left"
        ));
        self.mark();
        self.store_in_zookeeper(Starts { count: known, with_copy: true }).await;
        loop {
            let members = self.configuration().await;
            if let Some(address) = self.runs_at(node, &members).await {
                return DirectoryCheck::RunsAt(address);
            }
            if self.others_lead(node, &members).await {
                return DirectoryCheck::Outdated(what);
            }
            if self.all_are_copies(&members).await {
                tracing::warn!(
                    "all nodes have come back with older copies of their directories: the cluster continues with the latest of them, \
                     and what was written after it is lost"
                );
                self.count_start(Starts { count: known.saturating_add(1), with_copy: true }).await;
                return self.resume_from_copies(node, known.saturating_add(1));
            }
            sleep(PAUSE).await;
        }
    }

    /// The address of the member with this identity, if another process runs there.
    async fn runs_at(&self, node: &Node, members: &Configuration) -> Option<String> {
        let (members, _) = rejoin::ask_members(node, self.cluster, members).await.ok()?;
        let twin = members.members.into_iter().find(|known| known.member.node == self.node)?;
        let address = Some(twin.member.address).filter(|address| *address != node.address)?;
        // Just after a move, the leader has not connected to the new address yet.
        let runs = twin.live || address::refuse_duplicate_at(node, self.cluster, &address).await.is_err();
        runs.then_some(address)
    }

    /// Whether there is a leader with a quorum that does not include this node.
    async fn others_lead(&self, node: &Node, members: &Configuration) -> bool {
        let Ok((members, _)) = rejoin::ask_members(node, self.cluster, members).await else { return false };
        let voters = || members.members.iter().filter(|member| member.votes);
        let others = voters().filter(|member| member.live && member.member.node != self.node).count();
        others > voters().count() / 2
    }

    /// The members according to ZooKeeper, because an older directory may know others.
    async fn configuration(&self) -> Configuration {
        let stored = retry(|| self.coordinator.configuration(ZOOKEEPER_TIMEOUT)).await;
        match stored.map(|stored| decode_membership(&stored)) {
            Some(Ok(membership)) if membership.cluster == self.cluster => membership.configuration,
            _ => Configuration::UNKNOWN,
        }
    }

    async fn all_are_copies(&self, members: &Configuration) -> bool {
        for voter in members.voters.iter().filter(|voter| !is_unstarted(&voter.address)) {
            let starts = retry(|| self.coordinator.starts(voter.node.get(), ZOOKEEPER_TIMEOUT)).await;
            if !starts.is_some_and(|starts| starts.with_copy) {
                return false;
            }
        }
        members.is_voter(self.node)
    }

    fn resume_from_copies(&self, node: &Node, count: u64) -> DirectoryCheck {
        self.keep_counting(node, count);
        DirectoryCheck::OnlyCopies
    }

    /// Continues counting while the node runs. So a copy of the directory that is made now is recognised if
    /// it is put back later.
    fn keep_counting(&self, node: &Node, count: u64) {
        let (counter, mut leadership) = (self.clone(), node.topology.watch_leadership());
        let stopping = node.stopping.clone();
        node.tasks.spawn(async move {
            // Until there is a leader, ZooKeeper may have to show the others that this node has a copy. After
            // that, it holds all that was acknowledged.
            let led =
                async { leadership.wait_for(|leadership| *leadership != Leadership::Unknown).await.is_ok() };
            if stopping.run_until_cancelled(led).await != Some(true) {
                return;
            }
            counter.number.store(count, Ordering::Relaxed);
            while !stopping.is_cancelled() {
                counter.advance().await;
                // An error means that the time is over, and the node still runs.
                let _ = timeout(COUNT_INTERVAL, stopping.cancelled()).await;
            }
        });
    }

    /// Raises the number, first in the directory and then in ZooKeeper. If that fails, the next time does it.
    /// A node that stops does this before it leaves ZooKeeper.
    pub(super) async fn advance(&self) {
        let count = self.number.load(Ordering::Relaxed);
        if count == 0 {
            return;
        }
        let (file, next) = (self.file.clone(), count.saturating_add(1));
        let written = spawn_blocking(move || file.write(next)).await;
        match written.expect("writing a file does not panic") {
            Ok(()) => {
                self.number.fetch_max(next, Ordering::Relaxed);
                let starts = Starts { count: next, with_copy: false };
                let told = self.coordinator.store_starts(self.node.get(), starts, ZOOKEEPER_TIMEOUT);
                if !matches!(timeout(MAX_STOP_DELAY, told).await, Ok(Ok(()))) {
                    tracing::debug!("cannot store the start counter in ZooKeeper");
                }
            }
            Err(error) => tracing::debug!("cannot write {}: {error}", self.file.0.display()),
        }
    }

    /// Counts this start once ZooKeeper answers. If the directory turns out to be an older copy, the node
    /// restarts.
    async fn count_late(&self, node: &Node) {
        let known = match node.stopping.run_until_cancelled(self.count()).await {
            Some(StartVerdict::Older(known)) => known,
            Some(StartVerdict::Latest(count) | StartVerdict::OnlyCopies(count)) => {
                return self.keep_counting(node, count);
            }
            None => return,
        };
        tracing::error!("{}: restarting", self.describe(known));
        self.outdated_signal.cancel();
        node.stopping.cancel();
    }
}
