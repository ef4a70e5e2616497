//! Compares a node's [start counter](quorumkv_links::starts) with that in ZooKeeper. A directory with a lower number is an
//! older copy, and counts as a lost disk. If no quorum is left without such copies, all voters elect together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use kvd_data_dir::decode_membership;
use kvd_election::{Coordinator, Starts};
use quorumkv_links::starts::{
    COUNT_INTERVAL, MAX_START_DELAY, MAX_STOP_DELAY, StartVerdict, StartsFile, copies_block_quorum,
};
use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, Epoch, NodeId, Request, Response};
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

/// The pause between two looks for older copies, while the node is without a leader.
const COPIES_INTERVAL: Duration = Duration::from_secs(1);

/// Why a node with the latest directory restarts.
const NEEDS_COPIES: &str =
    "no quorum is left without the voters that have older copies of their data directories";

/// The result of checking a node's directory, if the node may continue.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum DirectoryCheck {
    /// The directory holds all of the node's promises.
    Intact,
    /// No quorum is left without older copies, so the next leader needs the promises of all voters. These are
    /// the ones that ZooKeeper knows.
    OnlyCopies(Vec<NodeId>),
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
    /// Whether ZooKeeper has already shown that the directory is an older copy, or needs the votes of some. Then the word of a leader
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
        known = async { counter.count(counter.judge().await).await } => match known {
            StartVerdict::Latest(count) => {
                counter.keep_counting(node, count, false);
                DirectoryCheck::Intact
            }
            StartVerdict::OnlyCopies(count) => {
                counter.resume_from_copies(node, count, &counter.configuration().await)
            }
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
    /// The number in the directory.
    fn ours(&self) -> u64 {
        self.file.read().unwrap_or_else(|error| die(&error.to_string()))
    }

    /// The counter of a node, as ZooKeeper has it.
    async fn known(&self, node: NodeId) -> Starts {
        retry(|| self.coordinator.starts(node.get(), ZOOKEEPER_TIMEOUT)).await.unwrap_or_default()
    }

    /// Whether this voter has no quorum without older copies, and has not been marked for that.
    async fn needs_copies(&self) -> bool {
        mutant!(CopiesNeverElect => return false);
        let members = self.configuration().await;
        let voters = || members.voters.iter().map(|voter| voter.node);
        let starts = join_all(voters().map(|voter| self.known(voter))).await;
        voters().zip(&starts).any(|(voter, starts)| voter == self.node && !starts.with_copy)
            && copies_block_quorum(starts.iter().map(|starts| starts.with_copy))
    }

    /// Compares the directory with what ZooKeeper knows.
    async fn judge(&self) -> StartVerdict {
        let (known, needs_copies) = tokio::join!(self.known(self.node), self.needs_copies());
        let ours = mutant!(OlderCopyContinues => known.count, AmnesiacVotes => known.count, else self.ours());
        match known.judge(ours) {
            StartVerdict::Latest(count) if needs_copies => StartVerdict::OnlyCopies(count),
            verdict => verdict,
        }
    }

    /// Counts this start, unless ZooKeeper has a higher number than the directory.
    async fn count(&self, verdict: StartVerdict) -> StartVerdict {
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
        let ours = self.ours();
        format!("the data directory is an older copy: it has the number {ours}, and the latest {known}")
    }

    /// This node's directory is an older copy. Waits until others lead, who can restore it, or until every
    /// voter is marked, so that none leads without the promises of all.
    async fn wait_for_others(&self, node: &Arc<Node>, mut known: u64) -> DirectoryCheck {
        let what = self.describe(known);
        tracing::error!(node = %self.node, "{what}: what it has promised since is lost, so it does not vote");
        node.health.set_forming(format!(
            "{what}: it waits for a leader among the other nodes, to be restored, or for all voters, to continue from the newest data. If one is gone for good, \
             `kvctl recover` makes a new cluster of all that is left"
        ));
        self.mark();
        loop {
            // A peer that starts later may know a higher number, which replaces the marked one.
            let now = self.known(self.node).await;
            known = known.max(now.count);
            if !now.with_copy {
                self.store_in_zookeeper(Starts { count: known, with_copy: true }).await;
            }
            let members = self.configuration().await;
            if let Some(address) = self.runs_at(node, &members).await {
                return DirectoryCheck::RunsAt(address);
            }
            if self.others_can_restore(node, &members).await {
                return DirectoryCheck::Outdated(what);
            }
            if self.all_are_marked(&members).await {
                self.count_start(Starts { count: known.saturating_add(1), with_copy: true }).await;
                return self.resume_from_copies(node, known.saturating_add(1), &members);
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

    /// Like [`Self::others_lead`], but each voter of that quorum has to answer itself. A leader may not have noticed yet
    /// that its followers are gone, and a copy that it cannot replace must keep its vote.
    async fn others_can_restore(&self, node: &Node, members: &Configuration) -> bool {
        let Ok((members, _)) = rejoin::ask_members(node, self.cluster, members).await else { return false };
        let voters = || members.members.iter().filter(|member| member.votes);
        let others = voters().filter(|member| member.live && member.member.node != self.node);
        let asked =
            others.map(|other| rejoin::ask(node, self.cluster, &other.member.address, Request::Members));
        let answers = join_all(asked).await;
        answers.iter().filter(|answer| matches!(answer, Ok(Response::Members(_)))).count()
            > voters().count() / 2
    }

    /// The members according to ZooKeeper, because an older directory may know others.
    async fn configuration(&self) -> Configuration {
        let stored = retry(|| self.coordinator.configuration(ZOOKEEPER_TIMEOUT)).await;
        match stored.map(|stored| decode_membership(&stored)) {
            Some(Ok(membership)) if membership.cluster == self.cluster => membership.configuration,
            _ => Configuration::UNKNOWN,
        }
    }

    async fn all_are_marked(&self, members: &Configuration) -> bool {
        for voter in members.voters.iter().filter(|voter| !is_unstarted(&voter.address)) {
            if !self.known(voter.node).await.with_copy {
                return false;
            }
        }
        members.is_voter(self.node)
    }

    fn resume_from_copies(&self, node: &Arc<Node>, count: u64, members: &Configuration) -> DirectoryCheck {
        tracing::warn!(
            "no quorum is left without older copies of data directories: once all voters run, the cluster continues from the \
             newest data on any of them, and what was written after it is lost"
        );
        self.keep_counting(node, count, true);
        let started = members.voters.iter().filter(|voter| !is_unstarted(&voter.address));
        DirectoryCheck::OnlyCopies(started.map(|voter| voter.node).collect())
    }

    /// Restarts the node when it turns out to need the votes of older copies. That ends whatever it has begun with
    /// their originals, such as its leadership.
    async fn watch_for_copies(&self, node: &Node) {
        loop {
            sleep(COPIES_INTERVAL).await;
            let is_stranded =
                node.topology.leadership() == Leadership::Unknown || node.availability.is_cut_off();
            if is_stranded && self.needs_copies().await {
                return self.restart(node, NEEDS_COPIES);
            }
        }
    }

    fn restart(&self, node: &Node, why: &str) {
        tracing::error!("{why}: restarting");
        self.outdated_signal.cancel();
        node.stopping.cancel();
    }

    /// Continues counting while the node runs. So a copy of the directory that is made now is recognised if
    /// it is put back later.
    fn keep_counting(&self, node: &Arc<Node>, count: u64, is_marked: bool) {
        let (counter, watched) = (self.clone(), Arc::clone(node));
        node.tasks
            .spawn_until(node.stopping.clone(), async move { counter.watch_for_copies(&watched).await });
        let (counter, mut leadership) = (self.clone(), node.topology.watch_leadership());
        let (stopping, counted, at_start) =
            (node.stopping.clone(), Arc::clone(node), node.state().applied().epoch);
        node.tasks.spawn(async move {
            // Counting ends the mark, which has to stay until a quorum has the best log.
            let led = async {
                let is_led =
                    leadership.wait_for(|leadership| *leadership != Leadership::Unknown).await.is_ok();
                while is_marked && !has_committed_under_leader(&counted, at_start) {
                    sleep(PAUSE).await;
                }
                is_led
            };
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

    /// Counts this start once ZooKeeper answers. If the node should not have continued, it restarts.
    async fn count_late(&self, node: &Arc<Node>) {
        let counted = async {
            match self.judge().await {
                StartVerdict::Latest(count) => {
                    self.count_start(Starts::at(count)).await;
                    self.keep_counting(node, count, false);
                }
                StartVerdict::OnlyCopies(_) => self.restart(node, NEEDS_COPIES),
                StartVerdict::Older(known) => self.restart(node, &self.describe(known)),
            }
        };
        node.stopping.run_until_cancelled(counted).await;
    }
}

/// Whether the node has applied an entry of its present leader.
fn has_committed_under_leader(node: &Node, at_start: Epoch) -> bool {
    let applied = node.state().applied().epoch;
    match node.topology.leadership() {
        Leadership::Unknown => false,
        Leadership::Leading => applied > at_start,
        Leadership::Following { epoch, .. } => applied >= epoch,
    }
}
