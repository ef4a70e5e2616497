//! Membership changes on the leader (docs/design/membership.md).
//!
//! Voters are added and removed one at a time, so that the majorities before and after a change overlap. Each
//! change waits until the previous one is committed, and a leader's first change waits until an entry of its
//! own epoch is. Otherwise two leaders could build on configurations that do not overlap (Ongaro 2014, §4.1,
//! and the author's correction of 2015).
//!
//! A replacement consists of two such changes. Both wait until the new node has caught up, so an abandoned
//! replacement costs nothing. Their order depends on whether the old voter is live. If it is, the new node is
//! promoted first: N+1 live voters tolerate at least as many failures as N, whereas N−1 tolerate fewer. If it
//! is not, it is removed first: N−1 live voters tolerate as many failures as N with one dead, and the new
//! node, on which nothing depends yet, may fail too. If it were promoted first, the quorum would depend on
//! it. Should it then lose its state again, as a diskless node does on every restart, two of four voters
//! would be lost permanently, and the quorum with them.
//!
//! A member that changes its address keeps its identity, so no majority changes. The move still needs a new
//! configuration, because nodes look up addresses there.

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Asked, Body, Entry, Reconfiguration};
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Member, Refusal, Replacement};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};

use crate::core::Core;
use crate::effects::{Reply, Token};
use crate::leader::Leader;
use crate::machine::Machine;
use crate::progress::Phase;
use crate::time::Timestamp;

impl Leader {
    /// Handles a membership change request. Returns true if the configuration changed.
    pub(crate) fn change<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        token: Token,
        request: &ChangeRequest,
        dry_run: bool,
        deadline: Timestamp,
    ) -> bool {
        if !self.is_established() {
            core.out.answer(token, Reply::Refused(Refusal::EpochNotCommitted));
            return false;
        }
        if core.handle_retry(token, request.request, request.since, deadline) {
            return false;
        }
        match self.validate_change(core, &request.change, request.force) {
            Ok(_) if dry_run => core.out.answer(token, Reply::Permitted),
            Ok(next) => {
                let floor = request.floor.min(request.request.sequence);
                let entry = self.configure(core, Some(Asked { request: request.request, floor }), next);
                core.waiting.add(token, entry, request.request, deadline);
                return true;
            }
            Err(refusal) => core.out.answer(token, Reply::Refused(refusal)),
        }
        false
    }

    /// Performs the next due step of a replacement. Returns true if the configuration changed.
    pub(crate) fn drive_replacements<M: Machine>(&mut self, core: &mut Core<M>) -> bool {
        let configuration = core.configurations.latest();
        let is_due = configuration.id.index <= core.committed && !configuration.replacements.is_empty();
        if !is_due || !self.is_established() {
            return false;
        }
        let steps: Vec<Change> = configuration
            .replacements
            .iter()
            .filter_map(|replacement| self.step(core, *replacement))
            .collect();
        let next = steps.iter().find_map(|step| self.validate_change(core, step, false).ok());
        next.is_some_and(|next| {
            self.configure(core, None, next);
            true
        })
    }

    /// The next step of a replacement, if it is due.
    fn step<M: Machine>(&self, core: &Core<M>, Replacement { old, new }: Replacement) -> Option<Change> {
        let configuration = core.configurations.latest();
        let old_votes = configuration.is_voter(old);
        if configuration.is_voter(new) {
            return old_votes.then_some(Change::Remove(old));
        }
        if self.promotion_lag(core, new).is_some() {
            return None;
        }
        Some(if old_votes && !self.is_live(core, old) { Change::Remove(old) } else { Change::Promote(new) })
    }

    /// Appends a configuration; returns its entry.
    fn configure<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        asked: Option<Asked>,
        next: Configuration,
    ) -> EntryId {
        let id = EntryId::new(core.promise, core.log.last().next());
        let configuration = Configuration { id, ..next };
        let body = Body::Configure(Box::new(Reconfiguration { asked, configuration }));
        if core.append(Arc::new(Entry { id, body: body.into() })) {
            self.reconfigured(core);
        }
        id
    }

    /// The configuration after a change, or the reason for refusing it.
    fn validate_change<M: Machine>(
        &self,
        core: &Core<M>,
        change: &Change,
        force: bool,
    ) -> Result<Configuration, Refusal> {
        let current = core.configurations.latest();
        if mutant!(ChangesOverlap => false, else current.id.index > core.committed) {
            return Err(Refusal::ChangeInFlight { entry: current.id });
        }
        let mut next = current.clone();
        match change {
            Change::AddLearner(member) => {
                check_new(&next, member, &[])?;
                insert(&mut next.learners, member.clone());
            }
            Change::Promote(node) => {
                if next.is_voter(*node) {
                    return Err(Refusal::AlreadyMember(*node));
                }
                let learner = take(&mut next.learners, *node).ok_or(Refusal::UnknownNode(*node))?;
                if let Some(behind) = self.promotion_lag(core, *node) {
                    return Err(Refusal::NotCaughtUp { node: *node, behind });
                }
                insert(&mut next.voters, learner);
            }
            Change::Remove(node) => {
                let learner = take(&mut next.learners, *node);
                let removed = learner.or_else(|| take(&mut next.voters, *node));
                removed.ok_or(Refusal::UnknownNode(*node))?;
                if next.voters.is_empty() {
                    return Err(Refusal::LastVoter(*node));
                }
            }
            Change::Replace { old, new } if *old == new.node => relocate(&mut next, new, force)?,
            Change::Replace { old, new } => replace(&mut next, *old, new)?,
        }
        forget_finished_replacements(&mut next);
        if !next.is_sound() {
            return Err(Refusal::Unsound);
        }
        let is_stalled =
            |voter| self.progress.get(&voter).is_some_and(|it| it.stall.has_expired(&core.settings));
        let live = next.count(|voter| self.is_live(core, voter) && !is_stalled(voter));
        let nodes = |of: &Configuration| of.voters.iter().map(|voter| voter.node).collect::<Vec<_>>();
        if nodes(&next) != nodes(current) && live < next.quorum() && !force {
            let to_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            return Err(Refusal::TooFewLive { live: to_u32(live), needed: to_u32(next.quorum()) });
        }
        Ok(next)
    }

    /// Whether `node` is the leader itself, or responds to it and has an undamaged state.
    pub(crate) fn is_live<M: Machine>(&self, core: &Core<M>, node: NodeId) -> bool {
        let silence = core.settings.quorum_silence;
        let responds = self.progress.get(&node).is_some_and(|progress| {
            progress.matched > LogIndex::ZERO && core.now.since(progress.heard) < silence && !progress.damaged
        });
        node == core.me || (responds && core.links.contains(&node))
    }

    /// The lag, in indexes, of a node that is not ready for promotion; `None` if it is ready. A ready node
    /// is live and holds the configuration that made it a learner, an entry of this epoch, and nearly all
    /// other entries.
    pub(crate) fn promotion_lag<M: Machine>(&self, core: &Core<M>, node: NodeId) -> Option<u64> {
        let last = core.log.last();
        let Some(progress) = self.progress.get(&node) else { return Some(last.get()) };
        let behind = last.since(progress.matched);
        let must_hold = self.opening.max(core.configurations.latest().id.index);
        let holds = progress.matched >= must_hold && progress.phase == Phase::Streaming;
        (!holds || behind > core.settings.catch_up || !self.is_live(core, node)).then_some(behind)
    }
}

/// Checks that the id is new, and that the address is unused except by the members being replaced.
fn check_new(configuration: &Configuration, new: &Member, replaced: &[NodeId]) -> Result<(), Refusal> {
    if configuration.member(new.node).is_some() {
        return Err(Refusal::AlreadyMember(new.node));
    }
    let remains = |member: &&Member| !replaced.contains(&member.node);
    match configuration.members().filter(remains).find(|member| member.address == new.address) {
        Some(member) => Err(Refusal::AddressTaken { by: member.node }),
        None => Ok(()),
    }
}

/// Starts replacing a voter, or replaces a learner.
fn replace(next: &mut Configuration, old: NodeId, new: &Member) -> Result<(), Refusal> {
    // A learner is removed immediately: either `old` itself, or its previously designated replacement.
    let learner = match next.replacements.iter().find(|known| known.old == old) {
        _ if next.is_learner(old) => Some(old),
        // A replacement that already votes is not abandoned: `old` is about to be removed.
        Some(known) if next.is_voter(known.new) => return Err(Refusal::UnknownNode(old)),
        known => known.map(|known| known.new),
    };
    let inherited = next.replacements.iter().find(|known| Some(known.new) == learner).map(|known| known.old);
    let voter = inherited.or_else(|| next.is_voter(old).then_some(old));
    if learner.is_none() && voter.is_none() {
        return Err(Refusal::UnknownNode(old));
    }
    let replaced: Vec<NodeId> = learner.into_iter().chain(voter).collect();
    check_new(next, new, &replaced)?;
    next.learners.retain(|member| Some(member.node) != learner);
    insert(&mut next.learners, new.clone());
    next.replacements.retain(|known| Some(known.new) != learner);
    next.replacements.extend(voter.map(|old| Replacement { old, new: new.node }));
    next.replacements.sort_unstable_by_key(|known| known.new);
    Ok(())
}

/// Changes a member's address. If another member is configured at that address, `force` asserts that `moved`
/// was observed there. The other member then gets the vacated address until it reports its own. This lets
/// members swap addresses.
fn relocate(next: &mut Configuration, moved: &Member, force: bool) -> Result<(), Refusal> {
    let known = next.member(moved.node).ok_or(Refusal::UnknownNode(moved.node))?;
    if known.address == moved.address {
        return Err(Refusal::AlreadyMember(moved.node));
    }
    let left = known.address.clone();
    let taken = next.members().find(|member| member.address == moved.address);
    if let Some(by) = taken.map(|member| member.node).filter(|_| !force) {
        return Err(Refusal::AddressTaken { by });
    }
    for member in next.voters.iter_mut().chain(&mut next.learners) {
        if member.node == moved.node {
            member.address.clone_from(&moved.address);
        } else if member.address == moved.address {
            member.address.clone_from(&left);
        }
    }
    Ok(())
}

/// A replacement is finished when the new node votes and the old one does not, and abandoned when the new
/// node is removed.
fn forget_finished_replacements(configuration: &mut Configuration) {
    let is_unfinished = |Replacement { old, new }: &Replacement| {
        configuration.is_learner(*new) || (configuration.is_voter(*new) && configuration.is_voter(*old))
    };
    configuration.replacements = configuration.replacements.iter().copied().filter(is_unfinished).collect();
}

fn insert(members: &mut Vec<Member>, new: Member) {
    let index = members.partition_point(|member| member.node < new.node);
    members.insert(index, new);
}

fn take(members: &mut Vec<Member>, node: NodeId) -> Option<Member> {
    let index = members.iter().position(|member| member.node == node)?;
    Some(members.remove(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node: u64) -> NodeId {
        NodeId::new(node)
    }

    fn at(id: u64, address: u64) -> Member {
        Member { node: node(id), address: format!("n{address}:1") }
    }

    /// Voters 1 to 3, learner 7, and node 9 that is to replace node 3.
    fn configuration() -> Configuration {
        Configuration {
            learners: vec![at(7, 7), at(9, 9)],
            replacements: vec![Replacement { old: node(3), new: node(9) }],
            ..Configuration::first(vec![at(1, 1), at(2, 2), at(3, 3)])
        }
    }

    /// Learners afterwards, and the member that each replaces.
    fn replaced(old: u64, new: &Member) -> Result<String, Refusal> {
        let mut next = configuration();
        replace(&mut next, node(old), new)?;
        assert!(next.is_sound() && next.voters == configuration().voters);
        let learners = next.learners.iter().map(|learner| learner.node.get().to_string());
        let replacements =
            next.replacements.iter().map(|one| format!("{} for {}", one.new.get(), one.old.get()));
        Ok(learners.chain(replacements).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn a_new_node_may_have_the_address_of_those_that_it_replaces_only() {
        assert_eq!(replaced(2, &at(5, 2)), Ok("5, 7, 9, 5 for 2, 9 for 3".to_owned()));
        assert_eq!(replaced(2, &at(5, 1)), Err(Refusal::AddressTaken { by: node(1) }));
        assert_eq!(check_new(&configuration(), &at(5, 7), &[]), Err(Refusal::AddressTaken { by: node(7) }));
        assert_eq!(check_new(&configuration(), &at(5, 5), &[]), Ok(()));
        assert_eq!(check_new(&configuration(), &at(7, 5), &[]), Err(Refusal::AlreadyMember(node(7))));
    }

    #[test]
    fn a_learner_is_replaced_immediately() {
        assert_eq!(replaced(7, &at(8, 7)), Ok("8, 9, 9 for 3".to_owned()));
        assert_eq!(replaced(9, &at(8, 9)), Ok("7, 8, 8 for 3".to_owned()), "and with it whom it replaces");
        assert_eq!(replaced(3, &at(8, 3)), Ok("7, 8, 8 for 3".to_owned()), "the last request counts");
        assert_eq!(
            replaced(3, &at(8, 9)),
            Ok("7, 8, 8 for 3".to_owned()),
            "the replaced node has that address"
        );
    }

    #[test]
    fn a_node_to_be_replaced_must_be_a_member_and_stay_one() {
        assert_eq!(replaced(4, &at(5, 5)), Err(Refusal::UnknownNode(node(4))));
        assert_eq!(replaced(3, &at(2, 5)), Err(Refusal::AlreadyMember(node(2))));
        let mut promoted = configuration();
        let new = take(&mut promoted.learners, node(9)).expect("it is there");
        insert(&mut promoted.voters, new);
        let refused = replace(&mut promoted, node(3), &at(5, 5));
        assert_eq!(refused, Err(Refusal::UnknownNode(node(3))), "it is about to be removed");
    }

    #[test]
    fn a_relocated_member_keeps_its_role() {
        let moved = |to: &Member, force: bool| {
            let mut next = configuration();
            relocate(&mut next, to, force)?;
            assert!(next.is_sound() && next.replacements == configuration().replacements);
            let members = next.members().map(|member| format!("{} {}", member.node.get(), member.address));
            Ok(members.collect::<Vec<_>>().join(", "))
        };
        let is = |members: &str| Ok(members.to_owned());
        assert_eq!(moved(&at(2, 5), false), is("1 n1:1, 2 n5:1, 3 n3:1, 7 n7:1, 9 n9:1"));
        assert_eq!(moved(&at(7, 5), false), is("1 n1:1, 2 n2:1, 3 n3:1, 7 n5:1, 9 n9:1"));
        assert_eq!(moved(&at(2, 2), true), Err(Refusal::AlreadyMember(node(2))));
        assert_eq!(moved(&at(5, 5), true), Err(Refusal::UnknownNode(node(5))));
        assert_eq!(moved(&at(2, 3), false), Err(Refusal::AddressTaken { by: node(3) }));
        let exchanged = is("1 n1:1, 2 n3:1, 3 n2:1, 7 n7:1, 9 n9:1");
        assert_eq!(moved(&at(2, 3), true), exchanged, "it was seen there, so the other is not");
    }

    #[test]
    fn a_replacement_lasts_until_only_the_new_node_votes() {
        let mut next = configuration();
        take(&mut next.voters, node(3));
        forget_finished_replacements(&mut next);
        assert_eq!(next.replacements.len(), 1, "the new node is still to be promoted");
        let new = take(&mut next.learners, node(9)).expect("it is there");
        insert(&mut next.voters, new);
        forget_finished_replacements(&mut next);
        assert_eq!(next.replacements, []);

        let mut abandoned = configuration();
        take(&mut abandoned.learners, node(9));
        forget_finished_replacements(&mut abandoned);
        assert_eq!(abandoned.replacements, []);
    }
}
