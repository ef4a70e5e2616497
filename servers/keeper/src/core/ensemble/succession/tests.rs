//! The cases that the simulator's recoveries do not reach.

use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, LogIndex, NodeId};

use super::*;
use crate::core::ensemble::{Ensemble, EnsembleConfig, Identity, InitialMember};
use crate::core::state::State;
use crate::core::txn::{Change, LoggedTxn, Origin, Txn};

const THREE: &[u8] = &[1, 2, 3];

fn address(slot: u8) -> String {
    format!("h{slot}:1")
}

/// A loaded server whose log ends in `epoch` with a write at `zxid`. Its ensemble is named by its size.
fn server(slot: u8, founders: &[u8], listed: &[u8], epoch: u64, zxid: i64) -> (Situation, Holdings) {
    let node = |slot: u8| NodeId::new(u64::from(slot) << 56);
    let members = founders.iter().map(|&it| InitialMember { node: node(it), address: address(it) }).collect();
    let ensemble = Ensemble { id: ClusterId::new(founders.len() as u64), members };
    let applied = EntryId::new(Epoch::new(epoch, node(slot)), LogIndex::new(1));
    let mut state = State { applied, ..State::first(ensemble.configuration()) };
    let change = Change::SetData { path: "/".into(), data: Some(vec![slot].into()), version: 1 };
    state.tree.apply(&Txn { zxid, session: 0, time_ms: 0, change });
    let identity = Identity { node: node(slot), ensemble: Some(ensemble), has_begun: true, has_log: true };
    let list: Vec<_> = listed.iter().map(|&it| format!("server.{it}={}:2", address(it))).collect();
    let list = EnsembleConfig { server: slot, servers: list.join(" ").parse().expect("a list") };
    let (mut situation, holdings) =
        (Situation::new(identity, Provenance::default(), Some(list)), Holdings::new(state, &[]));
    situation.loaded(&holdings);
    (situation, holdings)
}

fn seeing(other: &Situation) -> Survey {
    let answer = Situation { phase: StartPhase::Running, ..other.clone() }.answer(&other.members);
    Survey { answers: [(address(answer.introduction.server), answer)].into(), ..Survey::default() }
}

fn verdict((mut own, holdings): (Situation, Holdings), other: &Situation) -> Verdict {
    loop {
        match own.decide(&seeing(other), &holdings) {
            Verdict::Store(provenance) => own.provenance = provenance,
            verdict => return verdict,
        }
    }
}

fn successor_of((survivor, holdings): &(Situation, Holdings)) -> Situation {
    Situation { provenance: survivor.successor(holdings, true, 1), ..server(1, &[1], THREE, 1, 1).0 }
}

#[test]
fn a_higher_zxid_of_an_earlier_epoch_does_not_include_a_later_write() {
    let successor = successor_of(&server(1, THREE, THREE, 2, 9));
    assert_eq!(verdict(server(2, THREE, THREE, 1, 5), &successor), Verdict::Rejoin);
    assert_eq!(
        verdict(server(2, THREE, THREE, 3, 5), &successor),
        Verdict::Wait(Obstacle::Superseded(address(1)))
    );
}

#[test]
fn an_import_gives_way_to_a_restore_with_a_lower_zxid_but_not_to_such_an_import() {
    let seeded = |slot, begun_ms, zxid, is_candidate| {
        let (situation, holdings) = server(slot, &[slot], THREE, 1, 1);
        let lineage = Lineage { begun_ms, seed: Some((1, zxid)), ..Lineage::default() };
        let provenance = Provenance { lineage, is_candidate, ..Provenance::default() };
        (Situation { provenance, ..situation }, holdings)
    };
    assert_eq!(verdict(seeded(2, 0, 9, true), &seeded(1, 7, 5, false).0), Verdict::Rejoin);
    let refused = Verdict::Refuse(Obstacle::Unrelated(address(1)));
    assert_eq!(verdict(seeded(2, 0, 9, true), &seeded(1, 0, 5, false).0), refused);
}

#[test]
fn a_server_keeps_its_data_if_its_list_lacks_the_successor() {
    let successor = successor_of(&server(1, THREE, THREE, 2, 9));
    for listed in [&[2][..], &[2, 3]] {
        assert_eq!(verdict(server(2, THREE, listed, 1, 5), &successor), Verdict::Refuse(Obstacle::NeedsList));
    }
}

#[test]
fn a_rescue_that_has_left_no_mark_wins_but_a_standalone_server_does_not() {
    let old = || server(2, THREE, THREE, 1, (1 << 32) + 1);
    let (rescued, standalone) = (server(1, &[1], THREE, 1, (1 << 32) + 2), server(1, &[1], THREE, 1, 2));
    assert_eq!(verdict(old(), &rescued.0), Verdict::Wait(Obstacle::Superseded(address(1))));
    assert_eq!(verdict(rescued, &old().0), Verdict::Serve);
    assert_eq!(verdict(old(), &standalone.0), Verdict::Serve);
    assert_eq!(verdict(standalone, &old().0), Verdict::Refuse(Obstacle::Unrelated(address(2))));
}

#[test]
fn a_founder_without_entries_counts_towards_the_quorum_that_refuses_a_rescue() {
    let (source, holder) = (server(1, THREE, THREE, 1, 1).0, server(2, THREE, THREE, 1, 1).0);
    let mut founder = Situation { has_entries: false, ..server(3, THREE, THREE, 1, 1).0 };
    let objector = |founder: &Situation| {
        let mut survey = seeing(&holder);
        survey.answers.extend(seeing(founder).answers);
        source.rescue_objector(&survey).cloned()
    };
    assert_eq!(objector(&founder), Some(address(2)));
    founder.provenance.is_removed = true;
    assert_eq!(objector(&founder), None);
}

#[test]
fn neither_a_partition_nor_the_list_of_a_pod_shrinks_an_ensemble() {
    let running = Situation { phase: StartPhase::Running, ..server(1, THREE, &[1], 1, 1).0 };
    let closed =
        |slots: &[u8]| Survey { closed: slots.iter().copied().map(address).collect(), ..Survey::default() };
    assert!(!running.must_stop(&closed(&[2])));
    assert!(running.must_stop(&closed(&[2, 3])));
    assert!(!Situation { is_pod: true, ..running }.must_stop(&closed(&[2, 3])));
}

#[test]
fn a_logged_write_counts_although_the_persistent_znodes_are_equal() {
    let (own, mut holdings) = server(2, THREE, THREE, 1, 5);
    let successor = successor_of(&server(2, THREE, THREE, 1, 5));
    let txn = Txn { zxid: 6, session: 1, time_ms: 0, change: Change::Delete { path: "/lock".into() } };
    let id = EntryId::new(holdings.state().applied.epoch, LogIndex::new(2));
    let body = Body::Write(LoggedTxn { txn, origin: Some(Origin { link: 0, ticket: 1 }) }).into();
    holdings.append(&Entry { id, body });
    assert_eq!(verdict((own, holdings), &successor), Verdict::Wait(Obstacle::Superseded(address(1))));
}

#[test]
fn a_server_that_has_given_up_its_data_founds_no_empty_ensemble() {
    let fresh = |provenance| {
        Situation::new(
            Identity { node: NodeId::new(1), ensemble: None, has_begun: false, has_log: false },
            provenance,
            None,
        )
    };
    let survey = seeing(&fresh(Provenance::default()));
    let may_found = |provenance| fresh(provenance).may_bootstrap_with(&survey.answers[&address(0)], &survey);
    assert!(may_found(Provenance::default()));
    assert!(!may_found(server(2, THREE, THREE, 1, 5).0.rejoining()));
}

#[test]
fn older_copies_vote_only_when_all_voters_answer_and_none_would_lead_without_all() {
    let mut servers = [1, 2, 3].map(|slot| server(slot, THREE, THREE, 1, 1));
    for (copy, _) in &mut servers[..2] {
        copy.provenance.is_older_copy = true;
    }
    let mut step = |own: usize, others: &[usize]| {
        let answers = others.iter().flat_map(|&other| seeing(&servers[other].0).answers).collect();
        let (situation, holdings) = &mut servers[own];
        let survey = Survey { answers, ..Survey::default() };
        if let Verdict::Store(provenance) = situation.decide(&survey, holdings) {
            situation.provenance = provenance;
        }
        (situation.decide(&survey, holdings), situation.provenance.awaits_all_voters)
    };
    let waits = (Verdict::Wait(Obstacle::OlderCopy), false);
    assert_eq!(step(0, &[1, 2]), waits, "the third could win with this vote alone");
    assert_eq!(step(2, &[0]), (Verdict::Serve, false));
    assert_eq!(step(2, &[0, 1]), (Verdict::Serve, true));
    assert_eq!(step(0, &[2]), waits, "a voter is absent");
    assert_eq!(step(0, &[1, 2]), (Verdict::Serve, true));
    assert_eq!(step(1, &[0, 2]), (Verdict::Serve, true));
}

#[test]
fn an_older_copy_awaits_a_listed_voter_that_its_log_lacks() {
    let [mut own, mut other, mut added] = [1, 2, 3].map(|slot| server(slot, THREE, THREE, 1, 1).0);
    for copy in [&mut own, &mut other] {
        copy.provenance.is_older_copy = true;
        copy.members.voters.truncate(2);
    }
    let awaited = |others: &[&Situation]| {
        let answers = others.iter().flat_map(|it| seeing(it).answers).collect();
        match own.resume_from_copies(&Survey { answers, ..Survey::default() }) {
            Some(Verdict::Store(provenance)) => Some(provenance.forgotten_voters),
            _ => None,
        }
    };
    assert_eq!(awaited(&[&other]), None, "it is absent");
    assert_eq!(awaited(&[&other, &added]), None, "it could lead without the promises of all");
    added.provenance.awaits_all_voters = true;
    assert_eq!(awaited(&[&other, &added]), Some(vec![added.identity.node]));
}
