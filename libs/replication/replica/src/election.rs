//! The built-in election of keeperd and brokerd (docs/design/elections.md#built-in-election).
//!
//! A member without a live leader announces this to the voters, with its last entry. Once a quorum is
//! leaderless, the voter with the best log campaigns at once, and the others follow one by one in case it
//! fails. As with Raft's pre-vote, a member that alone misses the leader does not campaign, so it causes no
//! disruption after a partition. Learners announce too, because another node's log may already contain their
//! promotion. For the same reason, a member also replies to a non-voter with a better log.
//!
//! An external election needs these announcements only if its nominee does not take over. They then decide which
//! voter [passes over it](Candidacy::turn).
//!
//! This affects liveness only. A candidate adopts the best log before it leads, and concurrent candidates are
//! ordered by their epochs.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::hello::VACANCIES;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{EntryId, Epoch, NodeId};

use crate::core::Core;
use crate::input::Election;
use crate::machine::Machine;
use crate::time::Timestamp;

/// How often a voter repeats its announcement.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// How long another node's announcement is valid.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_millis(350);

/// The heartbeat intervals that a voter waits for each voter with a better log.
const HEARTBEATS_PER_RANK: u32 = 2;

/// How long a voter whose disk is nearly full leaves the election to the others. Then it campaigns, because they
/// may all be waiting too.
const ABSTENTION: Duration = Duration::from_secs(2);

/// A voter also abstains for this long after it has stepped down for a fault of its disk.
const DISK_FAULT_LIFETIME: Duration = Duration::from_secs(10);

/// An external election gets one step before it is announced, and then one for each turn. They are this many
/// times shorter than the patience.
const STEPS_PER_PATIENCE: u32 = 3;

/// Tracks which members are leaderless.
#[derive(Debug, Default)]
pub(crate) struct Candidacy {
    /// The last entry of each leaderless member, and the time of its last announcement.
    others: BTreeMap<NodeId, (EntryId, Timestamp)>,
    /// The time of this voter's last announcement.
    announced: Option<Timestamp>,
    /// Since when a quorum has no leader.
    since: Option<Timestamp>,
    /// Since when this member has waited for an external election.
    waiting: Option<Timestamp>,
    /// How long it lets the nominee of that election try, while a quorum has no leader.
    pub(crate) turn: Option<Duration>,
}

impl Candidacy {
    /// Records another member's announcement.
    pub(crate) fn on_leaderless<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        promise: Epoch,
        last: EntryId,
    ) {
        if promise.is_plausible_after(core.highest_seen) {
            core.highest_seen = core.highest_seen.max(promise);
        }
        mutant!(LeaderlessByPromise => if promise != core.promise { return });
        self.others.insert(from, (last, core.now));
    }

    /// Watches an external election. Most end within the first step, and so cause no message.
    pub(crate) fn watch<M: Machine>(&mut self, core: &mut Core<M>, is_leaderless: bool) {
        let (now, step) = (core.now, core.settings.patience / STEPS_PER_PATIENCE);
        self.waiting = is_leaderless.then(|| self.waiting.unwrap_or(now));
        // A voter whose own sync is pending could do no better than a nominee that waits for one.
        let is_due =
            self.waiting.is_some_and(|since| now.since(since) >= step) && core.syncs.waiting(now) < step;
        let reaches_quorum = |core: &Core<M>| {
            core.configuration().is_quorum(|voter| voter == core.me || core.links.contains(&voter))
        };
        let rank =
            self.rank(core, mutant!(NomineeAwaited => false, else is_due)).filter(|_| reaches_quorum(core));
        self.turn = rank.map(|better| (step + core.syncs.append_allowance(now)) * (better + 1));
    }

    /// Announces that this member is leaderless, if it is. If a quorum is, returns how many of those voters precede
    /// this one.
    fn rank<M: Machine>(&mut self, core: &mut Core<M>, is_leaderless: bool) -> Option<u32> {
        if !is_leaderless {
            (self.announced, self.since) = (None, None);
            return None;
        }
        if self.announced.is_none_or(|announced| core.now.since(announced) >= ANNOUNCE_INTERVAL) {
            self.announce(core);
        }
        self.others.retain(|_, (_, announced)| core.now.since(*announced) <= ANNOUNCEMENT_LIFETIME);
        let configuration = core.configurations.latest();
        if !core.is_voter() || !(self.is_announced(core) || reaches_all_copies(core)) {
            self.since = None;
            return None;
        }
        let mine = (core.log.last_id(), core.me);
        let is_better =
            |voter: NodeId| self.others.get(&voter).is_some_and(|(last, _)| (*last, voter) > mine);
        Some(u32::try_from(configuration.count(is_better)).expect("there are few voters"))
    }

    /// Whether a quorum has announced that it is leaderless.
    fn is_announced<M: Machine>(&self, core: &Core<M>) -> bool {
        core.configuration().is_quorum(|voter| voter == core.me || self.others.contains_key(&voter))
    }

    /// Announces that this voter is leaderless, if it is. Returns the epoch to campaign for when its turn has
    /// come.
    pub(crate) fn poll<M: Machine>(&mut self, core: &mut Core<M>, is_leaderless: bool) -> Option<Epoch> {
        let better = self.rank(core, is_leaderless)?;
        if core.forgotten_voters().next().is_some() {
            // It has no links to those, so it could only hold up a voter that knows them.
            return None;
        }
        let since = *self.since.get_or_insert(core.now);
        let (heartbeat, configuration) = (core.settings.heartbeat, core.configurations.latest());
        // A voter that is connected and has not announced yet may have the best log.
        let is_silent = |voter: NodeId| core.links.contains(&voter) && !self.others.contains_key(&voter);
        let pause = if configuration.count(is_silent) > 0 { heartbeat } else { Duration::ZERO };
        let has_rivals = configuration.voters.len() > 1;
        let abstains = mutant!(FullVoterCampaigns => false, else core.disk_full && has_rivals);
        let has_failed = core.disk_failed.is_some_and(|failed| core.now.since(failed) < DISK_FAULT_LIFETIME);
        let pause =
            if abstains || has_failed || !self.is_announced(core) { pause + ABSTENTION } else { pause };
        if core.now.since(since) < pause + heartbeat * HEARTBEATS_PER_RANK * better {
            return None;
        }
        self.since = None;
        Some(Epoch::new(core.highest_seen.counter() + 1, core.me))
    }

    fn announce<M: Machine>(&mut self, core: &mut Core<M>) {
        self.announced = Some(core.now);
        let (promise, last) = (core.promise, core.log.last_id());
        let voters = &core.configurations.latest().voters;
        let maybe_promoted = self.others.iter().filter_map(|(node, (their_last, _))| {
            (*their_last > last && voters.iter().all(|voter| voter.node != *node)).then_some(*node)
        });
        let receivers = voters.iter().map(|voter| voter.node).chain(maybe_promoted);
        let expects = |node: &NodeId| {
            core.settings.election == Election::BuiltIn
                || core.peer_protocols.get(node).is_some_and(|&spoken| spoken >= VACANCIES)
        };
        for node in receivers.filter(|node| core.links.contains(node) && expects(node)) {
            core.out.send(node, PeerMessage::Leaderless { promise, last });
        }
    }
}

/// Whether a voter that needs the promises of older copies may campaign without their announcements. A copy
/// announces nothing to a voter that its log lacks.
fn reaches_all_copies<M: Machine>(core: &Core<M>) -> bool {
    core.restored_from_copies
        && core.settings.election == Election::BuiltIn
        && core.configuration().count(|voter| voter != core.me && !core.links.contains(&voter)) == 0
}
