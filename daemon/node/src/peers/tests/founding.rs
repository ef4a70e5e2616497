use std::time::Duration;

use kvd_etcd_move::Origin;
use quorumkv_protocol::membership::Replacement;
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use quorumkv_replica::Timestamp;

use super::{CLUSTER, address, configuration};
use crate::config::Founding;
use crate::peers::announcement::{Announcement, Incarnation, ReplicaReport};
use crate::peers::charter::Charter;
use crate::peers::directory::Directory;
use crate::peers::founding::{Applicant, Application, Decision, EtcdData, Survey};
use crate::peers::moving::{Former, Move, Stage};
use crate::shared::unstarted::NOBODY;

/// A node that lists the nodes 1 to 3, perhaps with etcd's log up to a term and an index.
fn applicant(node: u64, rule: Founding, position: Option<(u64, u64)>) -> (u64, Applicant) {
    let etcd = position.map(|position| EtcdData { cluster: 9, member: node, position });
    let addresses = (1..=3).map(address).collect();
    (node, Applicant::new(Application { addresses, token: String::new(), etcd, backs: None }, None, rule))
}

/// etcd's data up to a position. Only every tenth entry changes it.
fn copy((_, index): (u64, u64), stage: Stage) -> Move {
    Move { origin: Origin { cluster: 9, revision: 2, digest: (index / 10).into() }, stage }
}

/// A member of a cluster of three that began with etcd's data up to entry 50.
fn moved(node: u64, cluster: u64, stage: Stage) -> Announcement {
    let directory = Some(Directory::new(ClusterId::new(cluster), configuration(0, &[1, 2, 3])));
    Announcement { directory, moving: Some(copy((3, 50), stage)), ..announcement(node) }
}

fn announcement(node: u64) -> Announcement {
    Announcement::new(NodeId::new(node), Incarnation(node), address(node))
}

fn member(node: u64, voters: &[u64]) -> Announcement {
    Announcement { directory: Some(Directory::new(CLUSTER, configuration(0, voters))), ..announcement(node) }
}

/// Lets the applicants talk for these seconds. Returns the first who stops waiting, and its decision.
fn run(
    applicants: &mut [(u64, Applicant)],
    members: &[Announcement],
    seconds: std::ops::Range<u64>,
) -> Option<(u64, Decision)> {
    for tenth in seconds.start * 10..seconds.end * 10 {
        let announce = |(node, it): &(u64, Applicant)| Announcement {
            application: Some(it.application.clone()),
            moving: it.application.etcd.map(|etcd| copy(etcd.position, Stage::Waiting)),
            ..announcement(*node)
        };
        let connected: Vec<_> = applicants.iter().map(announce).chain(members.iter().cloned()).collect();
        for ((node, applicant), own) in applicants.iter_mut().zip(connected.clone()) {
            let answer =
                |at: &String| connected.iter().find(|it| it.address == *at).cloned().ok_or_else(String::new);
            let listed = applicant.application.addresses.iter().map(|at| (at.clone(), answer(at))).collect();
            let now = Timestamp::ZERO + Duration::from_millis(tenth * 100);
            match applicant.decide(now, &Survey { own, listed, connected: connected.clone() }) {
                Decision::Wait(_) => {}
                decision => return Some((*node, decision)),
            }
        }
    }
    None
}

/// The founder, and the addresses that it has missed.
fn founded(applicants: &mut [(u64, Applicant)]) -> Option<(u64, Vec<String>)> {
    match run(applicants, &[], 0..5)? {
        (node, Decision::Found { absent, .. }) => Some((node, absent)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_rule_says_how_many_nodes_found_a_cluster() {
    let of = |nodes: &[u64], rule| {
        founded(&mut nodes.iter().map(|&it| applicant(it, rule, None)).collect::<Vec<_>>())
    };
    assert_eq!(of(&[3, 2, 1], Founding::All), Some((1, vec![])));
    assert_eq!(of(&[3, 2], Founding::All), None);
    assert_eq!(of(&[3, 2], Founding::Majority), Some((2, vec![address(1)])));
    assert_eq!(of(&[3], Founding::Majority), None);
    assert_eq!(of(&[3, 2, 1], Founding::Never), None);
}

#[test]
fn nodes_with_other_tokens_or_lists_do_not_count() {
    let changes: [fn(&mut Application); 2] = [|it| it.token.push('x'), |it| it.addresses[2] = address(4)];
    for change in changes {
        let mut nodes = [1, 2].map(|node| applicant(node, Founding::Majority, None));
        change(&mut nodes[1].1.application);
        assert_eq!(founded(&mut nodes), None);
    }
}

#[test]
fn a_log_with_all_acknowledged_writes_founds_and_empty_nodes_never_outvote_it() {
    let with = |positions: [Option<(u64, u64)>; 3]| {
        founded(
            &mut (1..)
                .zip(positions)
                .map(|(node, it)| applicant(node, Founding::Majority, it))
                .collect::<Vec<_>>(),
        )
    };
    assert_eq!(with([Some((2, 90)), Some((3, 50)), Some((3, 49))]), Some((2, vec![])));
    assert_eq!(with([None, Some((3, 50)), Some((3, 51))]), Some((3, vec![address(1)])));
    assert_eq!(with([None, None, Some((3, 51))]), None);
    // A majority lacks the tail of the first log, so that was never acknowledged.
    assert_eq!(with([Some((3, 60)), Some((3, 50)), Some((4, 51))]), Some((3, vec![])));
    assert_eq!(with([Some((3, 60)), Some((3, 50)), Some((3, 50))]), Some((2, vec![])));
    assert_eq!(with([Some((3, 60)), Some((3, 50)), None]), Some((1, vec![address(3)])));
}

#[test]
fn a_member_of_etcd_takes_its_id_only_if_no_peer_knows_that_it_has_started() {
    let decide = |members: &[Announcement]| {
        run(&mut [applicant(1, Founding::Majority, Some((3, 50)))], members, 0..5).map(|(_, it)| it)
    };
    let holder = moved(2, 1, Stage::Holding);
    let entered = Decision::Enter(holder.directory.clone().unwrap(), holder.moving.unwrap().origin);
    assert_eq!(decide(std::slice::from_ref(&holder)), Some(entered));
    assert_eq!(decide(&[moved(2, 1, Stage::Waiting)]), None);
    let mut foreign = holder.clone();
    foreign.moving.as_mut().unwrap().origin.cluster = 8;
    assert_eq!(decide(&[foreign]), None);
    let mut witness = moved(3, 1, Stage::Waiting);
    witness.directory.as_mut().unwrap().record(NodeId::new(1), Charter::new("", None, &[]));
    assert_eq!(decide(&[holder, witness]), None);
}

#[test]
fn a_node_with_the_data_of_its_cluster_leaves_it_only_for_an_established_one() {
    use Stage::{Established, Holding, Waiting};
    for (has_data, others, expected) in [
        (true, &[][..], "stays"),
        (true, &[(2, Holding)], "stays"),
        (true, &[(1, Holding), (2, Established)], "enters"),
        (false, &[(2, Holding)], "enters"),
        (false, &[(1, Holding), (2, Holding)], "stays"),
        (false, &[(1, Waiting)], "waits"),
    ] {
        let mut nodes = [applicant(1, Founding::Majority, Some((3, 50)))];
        nodes[0].1.former = Some(Former { cluster: CLUSTER, has_data });
        let members: Vec<_> =
            (2..).zip(others).map(|(node, &(cluster, stage))| moved(node, cluster, stage)).collect();
        let found = match run(&mut nodes, &members, 0..5) {
            Some((_, Decision::Stay)) => "stays",
            Some((_, Decision::Enter(directory, _))) if directory.cluster != CLUSTER => "enters",
            None => "waits",
            other => panic!("{other:?}"),
        };
        assert_eq!(found, expected, "{has_data} {others:?}");
    }
}

#[test]
fn a_founder_that_disconnects_is_not_replaced_at_once() {
    let mut nodes = [1, 2, 3].map(|node| applicant(node, Founding::Majority, None));
    assert_eq!(founded(&mut nodes), Some((1, vec![])));
    assert_eq!(run(&mut nodes[1..], &[], 1..10), None);
    assert!(matches!(run(&mut nodes[1..], &[], 10..15), Some((2, Decision::Found { .. }))));
}

#[test]
fn a_wiped_node_that_lists_only_itself_joins_the_cluster_that_expects_it() {
    let decide = |voters: &[u64]| {
        let mut alone = applicant(1, Founding::Majority, None);
        alone.1.application.addresses.truncate(1);
        run(&mut [alone], &[member(2, voters)], 0..5)
    };
    assert!(matches!(decide(&[1, 2]), Some((_, Decision::Join(_)))));
    assert!(matches!(decide(&[2, 3]), Some((_, Decision::Found { .. }))));
}

#[test]
fn an_empty_node_joins_only_the_cluster_that_its_settings_describe() {
    use Founding::{All, Majority, Never};
    let list = |nodes: &[u64]| nodes.iter().copied().map(address).collect::<Vec<_>>();
    // Node 1 began alone, or was added. It is emptied, and node 2 connects to it.
    for (earlier, rule, token, name, listed, joins) in [
        (&[1][..], Majority, "old", "a", &[1][..], true),
        (&[1], Majority, "new", "a", &[1], false),
        (&[1], Majority, "old", "test", &[1], false),
        (&[1], Majority, "old", "a", &[1, 2, 3], true),
        (&[1, 2, 9], Majority, "old", "a", &[1, 2, 9], true),
        (&[1, 2, 3], Majority, "old", "a", &[1], false),
        (&[1, 2, 3], Majority, "new", "a", &[1, 2, 3], false),
        (&[1, 2, 3], Majority, "old", "a", &[1, 2, 4], false),
        (&[1, 2, 3], Majority, "old", "a", &[1, 4, 5], false),
        (&[1, 2, 3], Never, "new", "a", &[1, 2, 3], true),
        (&[1, 2, 3], Never, "new", "a", &[1, 2], false),
        (&[1, 2, 3], Never, "old", "a", &[1, 4, 5], false),
        (&[1, 2, 3], Never, "old", "a", &[1, 2, 5], false),
        (&[1, 2, 3], All, "old", "a", &[1], false),
        (&[1, 2, 3], All, "old", "a", &[1, 2, 4], false),
        (&[1, 2, 3], All, "old", "a", &[2], true),
        (&[1, 2, 3], All, "old", "a", &[1, 2, 3, 4, 5], true),
    ] {
        let mut running = member(2, &[11, 2, 3]);
        let directory = running.directory.as_mut().expect("a cluster");
        let lost = directory.configuration.voters.iter_mut().find(|it| it.node == NodeId::new(11));
        lost.expect("it is a voter").address = address(1);
        directory.record(NodeId::new(11), Charter::new("old", Some("a"), &list(earlier)));
        let application =
            Application { addresses: list(listed), token: token.into(), etcd: None, backs: None };
        let decision =
            run(&mut [(1, Applicant::new(application, Some(name.into()), rule))], &[running], 0..5);
        let case = format!("{earlier:?} {rule:?} {token} {name} {listed:?}");
        assert_eq!(matches!(decision, Some((_, Decision::Join(_)))), joins, "{case}");
    }
}

#[test]
fn a_start_with_the_settings_of_another_cluster_leaves_the_charter() {
    let (node, mut cluster) = (NodeId::new(1), Directory::new(CLUSTER, configuration(0, &[1, 2, 3])));
    let charter = |token, listed: &[u64]| {
        let listed: Vec<_> = listed.iter().copied().map(address).collect();
        (Charter::new(token, None, &listed), listed)
    };
    let first = charter("old", &[1, 2]).0;
    cluster.record(node, first);
    for ((new, listed), counts) in
        [(charter("new", &[1, 2]), false), (charter("old", &[1]), false), (charter("old", &[1, 2, 3]), true)]
    {
        assert_eq!(new.within(&cluster, node, &listed), if counts { new } else { first });
    }
}

#[test]
fn data_of_etcd_is_given_up_only_for_a_cluster_that_waits_for_its_member() {
    let (mut nodes, mut running) =
        ([applicant(1, Founding::Majority, Some((1, 3)))], [member(2, &[1, 2, 3])]);
    assert_eq!(run(&mut nodes, &running, 0..5), None);
    running[0].directory.as_mut().expect("a cluster").configuration.voters[0].address =
        "http://n1:1".to_owned();
    assert!(matches!(run(&mut nodes, &running, 5..6), Some((_, Decision::Join(_)))));
}

#[test]
fn of_two_clusters_an_empty_node_joins_only_one_that_serves() {
    let decide = |members: &[Announcement]| run(&mut [applicant(3, Founding::All, None)], members, 0..5);
    let led = |mut node: Announcement| {
        node.replica = Some(ReplicaReport {
            last_epoch: Epoch::ZERO,
            configuration: configuration(0, &[1]),
            leader: Some(node.node),
        });
        node
    };
    let new = Directory::new(ClusterId::new(2), configuration(0, &[2]));
    let of_new = Announcement { directory: Some(new.clone()), ..announcement(2) };
    assert_eq!(decide(&[member(1, &[1, 2, 3]), of_new.clone()]), None);
    assert_eq!(decide(&[member(1, &[1, 2, 3]), led(of_new)]), Some((3, Decision::Join(new))));

    let mut stranded = led(member(1, &[1]));
    let members = &mut stranded.directory.as_mut().expect("a cluster").configuration;
    members.learners = configuration(0, &[3]).voters;
    members.replacements.push(Replacement { old: NOBODY, new: NodeId::new(3) });
    assert_eq!(decide(&[stranded]), None);
}
