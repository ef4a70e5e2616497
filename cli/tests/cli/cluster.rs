//! status, leader, kill and kill-leader.

use expect_test::expect;
use quorumkv_protocol::client::{MemberStatus, Members, NodeRole};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, NodeId, Request, Response, Version};

use crate::fake::{CLUSTER, FakeNode, failed};
use crate::run::{RunOutput, kvctl_at, unused_address};

/// A leader with id a1… and two followers, a2… and b3….
fn cluster() -> [FakeNode; 3] {
    let ids = [0xa1 << 56, 0xa2 << 56, 0xb3 << 56];
    let nodes = ids.map(|id| FakeNode::scripted(id, |_| None));
    let members: Vec<_> = ids
        .iter()
        .zip(&nodes)
        .map(|(id, node)| Member { node: NodeId::new(*id), address: node.address.clone() })
        .collect();
    for (number, node) in nodes.iter().enumerate() {
        node.set_status(|status| {
            status.epoch = Epoch::new(3, members[0].node);
            status.leader = Some(members[0].node);
            status.leader_address = Some(members[0].address.clone());
            status.members.clone_from(&members);
            status.lag = number as u64;
            if number > 0 {
                status.role = NodeRole::Follower;
            }
        });
    }
    nodes
}

fn run(nodes: &[FakeNode], arguments: &[&str]) -> RunOutput {
    kvctl_at(&nodes.iter().collect::<Vec<_>>(), arguments)
}

/// The output with fixed names of the same length in place of addresses, whose ports differ from run to run.
fn anonymous(text: &str, nodes: &[FakeNode]) -> String {
    nodes.iter().zip(["<node1>", "<node2>", "<node3>"]).fold(text.to_owned(), |text, (node, name)| {
        text.replace(&node.address, &format!("{name:<width$}", width = node.address.len()))
    })
}

#[test]
fn a_healthy_cluster_is_a_table_and_0() {
    let nodes = cluster();
    let ran = run(&nodes, &["status", "-o", "table"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    // Addresses have from 11 to 15 characters, so columns may be wider or narrower: compare words.
    let text = anonymous(ran.text(), &nodes);
    let words: Vec<_> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    expect![[r#"
        NODE ENDPOINT ROLE EPOCH LEADER COMMITTED APPLIED LAG SYNC P99 ZOOKEEPER VERSION
        a100000000000000 <node1> leader 3 itself 41 40 0 1.23 ms connected 0.3.0
        a200000000000000 <node2> follower 3 <node1> 41 40 1 1.23 ms connected 0.3.0
        b300000000000000 <node3> follower 3 <node1> 41 40 2 1.23 ms connected 0.3.0"#]]
    .assert_eq(&words.join("\n"));
}

#[test]
fn status_in_json_has_everything() {
    let [leader, ..] = cluster();
    let nodes = [leader];
    let ran = run(&nodes, &["status", "-o", "json"]);
    let mut json: serde_json::Value = serde_json::from_slice(&ran.stdout).unwrap();
    json["nodes"].as_array_mut().unwrap().truncate(1);
    json["nodes"][0]["members"].as_array_mut().unwrap().truncate(1);
    let pretty = serde_json::to_string_pretty(&json).unwrap().replace(&nodes[0].address, "<node1>");
    expect![[r#"
        {
          "healthy": true,
          "leader": {
            "endpoint": "<node1>",
            "epoch": "3@a100000000000000",
            "node": "a100000000000000"
          },
          "nodes": [
            {
              "address": "<node1>",
              "applied": "40",
              "cluster": "0000000000000007",
              "committed": "41",
              "damage": null,
              "endpoint": "<node1>",
              "epoch": "3@a100000000000000",
              "gave_up": null,
              "lag": "0",
              "last": "41",
              "leader": "a100000000000000",
              "leader_address": "<node1>",
              "members": [
                {
                  "address": "<node1>",
                  "node": "a100000000000000"
                }
              ],
              "node": "a100000000000000",
              "reachable": true,
              "ready": true,
              "remarks": "",
              "role": "leader",
              "security": {
                "anonymous_connections": "1",
                "certificate_expiry": null,
                "login": "off",
                "plain_connections": "1",
                "tls": "off"
              },
              "sync_p99_us": "1234",
              "uptime_s": "60",
              "version": "0.3.0",
              "zookeeper": "connected"
            }
          ],
          "problems": []
        }"#]]
    .assert_eq(&pretty);
}

#[test]
fn problems_are_reported_and_exit_with_10() {
    let nodes = cluster();
    let unused_address = unused_address();
    let mut endpoints: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
    endpoints.push(&unused_address);
    let ran = run(&nodes, &["status", "-e", &endpoints.join(",")]);
    assert_eq!(ran.code, 10);
    assert!(ran.stderr.contains(&unused_address), "{}", ran.stderr);
    let row = ran.text().lines().last().unwrap();
    assert!(row.contains("unreachable") && row.contains(&unused_address), "{row}");

    nodes[2].set_status(|status| {
        status.ready = false;
        status.remarks = "restoring from a snapshot".to_owned();
    });
    let ran = run(&nodes, &["status"]);
    assert_eq!(ran.code, 10);
    assert!(ran.stderr.contains("restoring from a snapshot"), "{}", ran.stderr);
    nodes[2].set_status(|status| {
        status.ready = true;
        status.remarks.clear();
    });
    assert_eq!(run(&nodes, &["status"]).code, 0);

    for node in &nodes {
        node.set_status(|status| {
            status.role = NodeRole::Follower;
            (status.leader, status.leader_address) = (None, None);
        });
    }
    for command in ["status", "leader", "kill-leader"] {
        let ran = run(&nodes, &[command]);
        assert_eq!(ran.code, 10, "{command}");
        assert!(ran.stderr.contains("there is no leader"), "{command}: {}", ran.stderr);
    }
    let json: serde_json::Value =
        serde_json::from_slice(&run(&nodes, &["status", "-o", "json"]).stdout).unwrap();
    assert_eq!(json["healthy"], false);
}

#[test]
fn a_zookeeper_outage_is_explained() {
    let nodes = cluster();
    let last_line = || {
        let ran = run(&nodes, &["status", "-o", "table"]);
        assert_eq!(ran.code, 0, "the data is served: {}", ran.stderr);
        ran.text().lines().last().unwrap().to_owned()
    };
    nodes[1].set_status(|status| status.zookeeper = "disconnected".to_owned());
    assert_eq!(last_line(), format!("without ZooKeeper, and so not electable: {}", nodes[1].address));
    for node in &nodes {
        node.set_status(|status| status.zookeeper = "lost".to_owned());
    }
    assert_eq!(
        last_line(),
        "ZooKeeper is unreachable: reads and writes continue, but no new leader can be elected"
    );
}

#[test]
fn a_forming_cluster_is_no_zookeeper_outage() {
    let nodes = cluster();
    for node in &nodes {
        node.set_status(|status| {
            (status.role, status.ready) = (NodeRole::Forming, false);
            status.zookeeper = "connecting".to_owned();
        });
    }
    let ran = run(&nodes, &["status", "-o", "table"]);
    assert!(ran.code == 10 && !ran.all().contains("ZooKeeper"), "{}", ran.all());
}

/// The leader's member list: all are voters, and those in `live` respond.
fn account(nodes: &[(u64, &str)], live: &[u64]) -> Response {
    let known = |&(node, address): &(u64, &str)| MemberStatus {
        member: Member { node: NodeId::new(node), address: address.to_owned() },
        votes: true,
        replaces: None,
        live: live.contains(&node),
        caught_up: true,
        behind: 0,
        snapshot: None,
    };
    let leader = NodeId::new(nodes[0].0);
    Response::Members(Box::new(Members {
        cluster: CLUSTER,
        leader,
        epoch: Epoch::new(3, leader),
        configuration: EntryId::ZERO,
        committed: true,
        last: Version::new(41),
        members: nodes.iter().map(known).collect(),
    }))
}

#[test]
fn members_that_are_not_endpoints_are_checked() {
    let gone = unused_address();
    for (live, code) in [(&[1, 2, 3][..], 0), (&[1, 2], 10)] {
        let other = FakeNode::scripted(2, |_| None);
        let mut members = vec![(2, other.address.clone()), (3, gone.clone())];
        let listed = members.clone();
        let leader = FakeNode::scripted(1, move |request| {
            let listed: Vec<_> = listed.iter().map(|(node, address)| (*node, address.as_str())).collect();
            matches!(request, Request::Members)
                .then(|| account(&[&[(1, "here:1")], &listed[..]].concat(), live))
        });
        members.insert(0, (1, leader.address.clone()));
        let members: Vec<_> =
            members.into_iter().map(|(node, address)| Member { node: NodeId::new(node), address }).collect();
        leader.set_status(|status| status.members.clone_from(&members));
        other.set_status(|status| {
            (status.role, status.epoch, status.leader) =
                (NodeRole::Follower, Epoch::new(3, members[0].node), Some(members[0].node));
        });
        let ran = kvctl_at(&[&leader], &["status", "-o", "json"]);
        assert_eq!(ran.code, code, "{}", ran.stderr);
        assert_eq!(ran.stderr.contains(&gone), code == 10, "{}", ran.stderr);
        let json: serde_json::Value = serde_json::from_slice(&ran.stdout).unwrap();
        let reached =
            json["nodes"].as_array().unwrap().iter().map(|node| node["reachable"].as_bool().unwrap());
        assert_eq!(reached.collect::<Vec<_>>(), [true, true, false]);
        assert_eq!(json["nodes"][2]["live"], code == 0);
    }
}

#[test]
fn a_member_is_reported_if_another_node_has_taken_its_address() {
    let leader = FakeNode::scripted(1, |request| {
        matches!(request, Request::Members).then(|| account(&[(1, "here:1"), (2, "here:1")], &[1]))
    });
    let members = [1, 2].map(|node| Member { node: NodeId::new(node), address: leader.address.clone() });
    leader.set_status(|status| status.members = members.into());
    let ran = kvctl_at(&[&leader], &["status"]);
    assert_eq!(ran.code, 10, "{}", ran.text());
    assert!(ran.stderr.contains(&format!("member {} at", NodeId::new(2))), "{}", ran.stderr);
}

#[test]
fn a_leader_that_was_replaced_is_not_taken_for_one() {
    let nodes = cluster();
    nodes[1].set_status(|status| {
        status.role = NodeRole::Leader;
        status.epoch = Epoch::new(4, status.node);
        (status.leader, status.leader_address) = (Some(status.node), Some(status.address.clone()));
    });
    assert_eq!(run(&nodes, &["leader"]).text().trim_end(), nodes[1].address);
    let ran = run(&nodes, &["status"]);
    assert_eq!(ran.code, 10);
    assert!(ran.stderr.contains("different leaders"), "{}", ran.stderr);
}

#[test]
fn the_leader_is_named_even_if_only_a_follower_is_asked() {
    let nodes = cluster();
    for arguments in [&["leader"][..], &["leader", "-e", &nodes[2].address]] {
        assert_eq!(run(&nodes, arguments).text(), format!("{}\n", nodes[0].address));
    }
    let all = [run(&nodes, &["leader", "-o", "table"]), run(&nodes, &["leader", "-o", "json"])];
    let text = all.map(|ran| anonymous(ran.text(), &nodes)).concat();
    assert!(text.starts_with("a100000000000000 at <node1>"), "{text}");
    assert!(text.contains(r#""epoch":"3@a100000000000000""#), "{text}");
}

#[test]
fn kill_leader_stops_the_leader_and_names_it() {
    let nodes = cluster();
    let ran = run(&nodes, &["kill-leader", "-o", "table", "-e", &nodes[1].address]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    assert_eq!(ran.text(), format!("a100000000000000 at {} is stopping\n", nodes[0].address));
    assert_eq!(nodes.each_ref().map(FakeNode::was_stopped), [true, false, false]);
}

#[test]
fn kill_takes_an_endpoint_or_the_beginning_of_an_id() {
    let nodes = cluster();
    let ran = run(&nodes, &["kill", &nodes[1].address]);
    assert_eq!((ran.code, ran.text().trim_end()), (0, nodes[1].address.as_str()));
    assert_eq!(nodes.each_ref().map(FakeNode::was_stopped), [false, true, false]);

    let ran = run(&nodes, &["kill", "a"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("2 nodes"), "{}", ran.stderr);
    assert_eq!(run(&nodes, &["kill", "c"]).code, 3);
    assert_eq!(nodes.each_ref().map(FakeNode::was_stopped), [false, true, false]);

    // The third is no endpoint here, but the first names it as a member.
    let ran = run(&nodes[..1], &["kill", "B3", "-o", "json"]);
    assert_eq!(
        ran.text(),
        format!("{{\"stopped\":\"{}\",\"node\":\"b300000000000000\"}}\n", nodes[2].address)
    );
    assert!(nodes[2].was_stopped());
}

#[test]
fn a_node_that_may_not_be_stopped_from_here_exits_with_8() {
    let node = FakeNode::scripted(1, |request| match request {
        Request::Stop { .. } => Some(failed(ErrorCode::NotPermitted, "only over loopback")),
        _ => None,
    });
    for arguments in [&["kill-leader"][..], &["kill", &node.address]] {
        let ran = kvctl_at(&[&node], arguments);
        assert_eq!(ran.code, 8, "{}", ran.stderr);
        assert!(ran.stderr.contains("only over loopback"), "{}", ran.stderr);
    }
}
