//! The rules for pods. `tests/external/tests/chart` runs them under a real StatefulSet controller.

use std::fs;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, Configuration, Member};
use quorumkv_replica::Membership;
use quorumkv_scaling::{ApiError, Delay, MemberStatus, Pod, PodName, parse_replicas};
use quorumkv_server::data_dir::{Listing, LockedDir};

fn name() -> PodName {
    "my-kvd-2.pods.team.svc".parse().unwrap()
}

#[test]
fn a_name_gives_the_set_the_ordinal_and_the_siblings() {
    let name = name();
    assert_eq!((name.set(), name.ordinal(), name.namespace()), ("my-kvd", 2, "team"));
    assert_eq!(name.sibling(10), "my-kvd-10.pods.team.svc");
}

#[test]
fn other_names_are_refused() {
    let names =
        ["", "kvd-0", "kvd-0.pods", "kvd.pods.team", "-0.pods.team", "kvd-01.pods.team", "kvd-+1.pods.team"];
    let more =
        ["kvd-64.pods.team", "kvd-0.pods.a/b", "kvd-0..team", "$(POD_NAME).pods.team", "kvd-0.pods.team:1"];
    for text in names.into_iter().chain(more) {
        assert!(text.parse::<PodName>().is_err(), "{text}");
    }
}

#[test]
fn learners_are_removed_first_the_leader_last_and_strangers_never() {
    let member = |id, host: &str| Member { node: NodeId::new(id), address: format!("{host}:5000") };
    let pod = |id, ordinal| member(id, &name().sibling(ordinal));
    let strangers = [member(5, "other-7.pods.team.svc"), member(6, "my-kvd-7.pods.other.svc")];
    let voters = [pod(1, 3), pod(2, 4), pod(3, 2), member(4, "10.0.0.1")].into_iter().chain(strangers);
    let members = Configuration { learners: vec![pod(9, 4)], ..Configuration::first(voters.collect()) };
    let removals = [9, 2, 1].map(|id| Change::Remove(NodeId::new(id)));
    assert_eq!(name().removals(&members, NodeId::new(1), 3), removals);
    assert_eq!(name().removals(&members, NodeId::new(1), 5), []);
}

#[test]
fn a_stop_waits_for_the_removal_and_for_a_quorum_of_others() {
    use Membership::{Learner, Leaving, Outsider, Voter};
    for (membership, reachable, voters, ordinal, replicas, expected) in [
        (Voter, 3, 3, 2, Some(3), None),
        (Voter, 2, 3, 2, Some(3), Some(Delay::Quorum)),
        (Voter, 2, 3, 2, None, Some(Delay::Quorum)),
        (Voter, 1, 3, 2, Some(3), None),
        (Voter, 4, 5, 2, Some(5), None),
        (Voter, 3, 5, 2, Some(3), Some(Delay::Quorum)),
        (Voter, 2, 2, 0, Some(3), Some(Delay::Quorum)),
        (Voter, 2, 2, 0, Some(2), None),
        (Voter, 1, 1, 0, Some(1), None),
        (Voter, 2, 3, 2, Some(0), None),
        (Learner, 2, 3, 2, Some(3), None),
        (Voter, 5, 5, 3, Some(3), Some(Delay::Removal)),
        (Voter, 1, 5, 3, Some(3), Some(Delay::Removal)),
        (Leaving, 4, 4, 3, Some(3), Some(Delay::Removal)),
        (Outsider, 0, 0, 3, Some(3), None),
    ] {
        let status = MemberStatus { membership, voters, reachable, needs_successor: false };
        assert_eq!(status.delay(ordinal, replicas), expected, "{status:?}, pod {ordinal} of {replicas:?}");
    }
}

#[test]
fn a_leader_waits_for_a_successor_while_it_has_a_quorum() {
    for (voters, reachable, replicas, expected) in [
        (3, 3, 3, Some(Delay::Successor)),
        (2, 2, 2, Some(Delay::Successor)),
        (1, 1, 1, Some(Delay::Successor)),
        (3, 2, 3, Some(Delay::Quorum)),
        (3, 1, 3, None),
        (3, 3, 0, None),
    ] {
        let status = MemberStatus { membership: Membership::Voter, voters, reachable, needs_successor: true };
        assert_eq!(status.delay(0, Some(replicas)), expected, "{status:?} of {replicas}");
    }
}

#[test]
fn only_a_complete_scale_gives_replicas() {
    let parse = |code, body: &str| parse_replicas(code, body.as_bytes());
    assert_eq!(parse(200, r#"{"kind":"Scale","spec":{"replicas":5},"status":{"replicas":3}}"#).unwrap(), 5);
    assert_eq!(parse(200, r#"{"kind":"Scale","spec":{}}"#).unwrap(), 0);
    assert!(matches!(parse(200, r#"{"kind":"Scale","spec":{"replicas":259}}"#), Err(ApiError::TooMany(259))));
    for body in [r#"{"kind":"Scale","spec":{"replicas":1"#, r#"{"kind":"Status","spec":{}}"#, "{}", ""] {
        assert!(matches!(parse(200, body), Err(ApiError::Malformed)), "{body}");
    }
    assert!(matches!(parse(404, "{}"), Err(ApiError::Refused(404))));
    assert!(matches!(parse(429, "{}"), Err(ApiError::Status(429))));
    assert!(matches!(parse_replicas(200, b"\xff"), Err(ApiError::Malformed)));
}

#[test]
fn only_the_data_of_a_removed_member_is_set_aside_and_only_once() {
    let volume = tempfile::tempdir().unwrap();
    let path = volume.path();
    let fill = || {
        for folder in ["log/deep", "lost+found", "damaged-1"] {
            fs::create_dir_all(path.join(folder)).unwrap();
        }
        fs::write(path.join("node.json"), "{}").unwrap();
    };
    let names = || Listing::of(path).unwrap().others(|name| name == "LOCK").cloned().collect::<Vec<_>>();
    let pod = Pod::new(name(), path.to_owned());
    fill();
    pod.clear_if_removed().unwrap();
    assert_eq!(names(), ["damaged-1", "log", "lost+found", "node.json"]);

    pod.mark_removed();
    let layout = quorumkv_server::data_dir::Layout { identity: "node.json", data: &[], is_own: |_| false };
    let running = LockedDir::open(path, &layout, |_| Ok(())).unwrap();
    assert!(pod.clear_if_removed().is_err(), "a server still uses it");
    drop(running);
    pod.clear_if_removed().unwrap();
    assert_eq!(names(), [".removed", "damaged-1", "lost+found"]);

    fill();
    pod.clear_if_removed().unwrap();
    assert_eq!(names(), [".removed", "damaged-1", "log", "lost+found", "node.json"]);

    // A learner that is removed does not displace the data of the voter before it.
    fs::write(path.join("node.json"), "learner").unwrap();
    pod.mark_removed();
    pod.clear_if_removed().unwrap();
    assert_eq!(names(), [".removed", "damaged-1", "lost+found"]);
    assert_eq!(fs::read_to_string(path.join(".removed/node.json")).unwrap(), "{}");
}
