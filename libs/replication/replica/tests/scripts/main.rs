//! Golden scripts: step-by-step interactions of a few replicas, with the effects of each step.
//!
//! Each `.txt` file here covers one subject. A script starts with a title after `##` and the command
//! `cluster`. Comments follow `#`; a command follows `>`, with all its effects below it. `UPDATE_EXPECT=1
//! cargo test -p quorumkv-replica --test scripts` regenerates the effects; review the diff.
//!
//! ```text
//! cluster 3 [comparing [10ms]] starts nodes 1 to 3, connected; their states are compared every second, or so often, or never
//! cluster 3 with room for 4   all values are long, and as many of them may be under way as have 4 bytes
//! cluster 3 without backlog   one entry that is not applied yet fills the backlog
//! cluster 3 in real time [electing]
//!                             a long `tick` is a pause of all nodes; the voters may elect by themselves
//! wait 3000ms                 time passes in short ticks and messages arrive, but no log syncs; shows only notices
//! wait 3000ms without syncs|applies|work at 1 2
//!                             the same, but all nodes do everything else; also shows who could pass over a nominee
//! dial 2 fails|succeeds       node 2 is told whether it connects to the leader
//! dial 2 fails after 1000ms   its connection before was silent for so long
//! load 1 at 7                 the reads that requests at node 1 wait for have made 7 steps
//! settle 1 2                  lets these nodes (or all) do everything there is to do, and prints their status
//! status                      prints the status of all nodes
//! age 2                       says how old the state of node 2 is at most
//! lead 1 5                    the election names node 1, with counter 5
//! resign 1                    the election asks node 1 to step down
//! copies                      all nodes learn that their data are older copies, and that all of them are voters
//! check 1 is intact|usable    a check shows that the state of node 1 returns no wrong data
//! disk 1 is full|free         node 1 is told whether its disk is full
//! write 1 k=v                 a client writes at node 1; its request gets the next token: t1, t2, ...
//! delete 1 k | cas 1 k=v at 3 | read 1 k | scan 1
//! retry 2 t1                  the client of t1 sends the same request to node 2
//! persist 1                   the log of node 1 syncs what was written
//! apply 1                     the state of node 1 applies what was committed
//! work 1                      node 1 does its oldest background task
//! flip 1 k                    the value of k changes on the disk of node 1; with `spoil`, it cannot be read any more
//! trim 1 to 3                 node 1 saves its state and trims its log up to that index
//! deliver 1 -> 2              what node 1 sent to node 2 arrives
//! part 1 -> 2                 a part of a long message of node 1 comes to node 2
//! disconnect 1 2 | connect 1 2
//! refused 2 by 1              the port of node 1 refuses a connection of node 2
//! tick 100ms                  time passes at all nodes
//! restart 2                   node 2 crashes, loses what it had not synced, and starts again
//! kill 2                      node 2 fails permanently
//! add 1 4 | promote 1 4 | remove 1 3 | replace 1 3 by 4 [forced]
//!                             a client asks node 1 to change the members; a new node is started and connected first
//! move 1 3 to n:1 [forced]    a client tells node 1 that node 3 is at n:1 now
//! cluster 3 upgraded          all nodes speak protocol version 4; checkpoints every 2 s, two expired keys per entry
//! start 4                     a node that is no member starts and connects
//! speak 2 4                   the others learn that node 2 speaks protocol version 4
//! create 1 a=1 b=2 [with 7]   a transaction puts the keys, with lease 7, if none of them exists
//! grant 1 7 for 1000ms | renew 1 7
//! user 1 web writes app/      adds the user web with the role web, which may write the keys with that prefix
//! revoke 1 web at 2           removes the role web, if it has that version
//! write 1 k=v as web          a write of that user
//! run 1000ms 1 2              time passes and these nodes settle; shows what the first applies and answers
//! ```

mod cluster;
#[path = "../../../../../tests/simulator/src/model/mod.rs"]
mod model;

use std::path::Path;
use std::time::Duration;

use cluster::{Ask, Cluster};
use expect_test::expect_file;
use quorumkv_protocol::command::Command;
use quorumkv_protocol::membership::Change;
use quorumkv_protocol::{LeaseId, LogIndex, NodeId, Version};
use quorumkv_replica::{Election, Input};

fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("{word} is not a number"))
}

fn milliseconds(word: &str) -> Duration {
    Duration::from_millis(number(word.trim_end_matches("ms")))
}

fn node(word: &str) -> NodeId {
    NodeId::new(number(word))
}

/// Parses a client's change of the members. A node that is to be added is started.
fn parse_change(cluster: &mut Cluster, change: &str, nodes: &[&str]) -> Change {
    match (change, nodes) {
        ("add", [new]) => Change::AddLearner(cluster.newcomer(node(new))),
        ("promote", [learner]) => Change::Promote(node(learner)),
        ("remove", [member]) => Change::Remove(node(member)),
        ("replace", [old, "by", new]) => Change::Replace { old: node(old), new: cluster.newcomer(node(new)) },
        ("move", [member, "to", address]) => Change::relocate(node(member), *address),
        _ => panic!("there is no change like: {change} {nodes:?}"),
    }
}

/// Runs one command and returns its effects.
fn run(cluster: &mut Cluster, command: &str) -> Vec<String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    match words.as_slice() {
        ["cluster", count] => *cluster = Cluster::new(number(count), None),
        ["cluster", count, "comparing"] => {
            *cluster = Cluster::new(number(count), Some(Duration::from_secs(1)));
        }
        ["cluster", count, "comparing", every] => {
            *cluster = Cluster::new(number(count), Some(milliseconds(every)));
        }
        ["cluster", count, "with", "room", "for", bytes] => {
            *cluster = Cluster::with_room(number(count), usize::try_from(number(bytes)).expect("few bytes"));
        }
        ["cluster", count, "without", "backlog"] => *cluster = Cluster::without_backlog(number(count)),
        ["cluster", count, "in", "real", "time"] => {
            *cluster = Cluster::in_real_time(number(count), Election::External);
        }
        ["cluster", count, "in", "real", "time", "electing"] => {
            *cluster = Cluster::in_real_time(number(count), Election::BuiltIn);
        }
        ["wait", time] => cluster.wait(milliseconds(time)),
        ["settle", nodes @ ..] => {
            return cluster.settle(&nodes.iter().map(|word| node(word)).collect::<Vec<_>>());
        }
        ["status"] => return cluster.describe(),
        ["age", id] => return vec![cluster.age(node(id))],
        ["lead", id, counter] => cluster.input(node(id), Input::Elected { counter: number(counter) }),
        ["resign", id] => cluster.input(node(id), Input::StepDown),
        ["copies"] => cluster.copies(),
        ["disk", id, "is", how] => cluster.input(node(id), Input::DiskFull(*how == "full")),
        ["write", id, pair] => {
            let (key, value) = pair.split_once('=').expect("key=value");
            cluster.ask(node(id), &Ask::Put(key, value));
        }
        ["delete", id, key] => cluster.ask(node(id), &Ask::Delete(key)),
        ["cas", id, pair, "at", version] => {
            let (key, value) = pair.split_once('=').expect("key=value");
            cluster.ask(node(id), &Ask::CompareAndSet(key, value, number(version)));
        }
        ["read", id, key] => cluster.ask(node(id), &Ask::Read(key)),
        ["scan", id] => cluster.ask(node(id), &Ask::Scan),
        ["retry", id, token] => cluster.retry(node(id), number(token.trim_start_matches('t'))),
        ["persist", id] => cluster.persist(node(id)),
        ["apply", id] => cluster.apply(node(id)),
        ["work", id] => cluster.work(node(id)),
        ["flip", id, key] => cluster.damage(node(id), key, true),
        ["check", id, "is", how] => {
            cluster.input(node(id), Input::StateChecked { is_intact: *how == "intact" });
        }
        ["spoil", id, key] => cluster.damage(node(id), key, false),
        ["trim", id, "to", index] => cluster.trim(node(id), LogIndex::new(number(index))),
        ["deliver", from, "->", to] => cluster.deliver(node(from), node(to)),
        ["part", from, "->", to] => cluster.input(node(to), Input::PeerHeard(node(from))),
        ["disconnect", one, other] => cluster.disconnect(node(one), node(other)),
        ["connect", one, other] => cluster.connect(node(one), node(other)),
        ["refused", id, "by", peer] => cluster.input(node(id), Input::PeerRefused(node(peer))),
        ["tick", time] => cluster.tick(milliseconds(time)),
        ["restart", id] => cluster.restart(node(id)),
        ["kill", id] => cluster.kill(node(id)),
        [change @ ("add" | "promote" | "remove" | "replace" | "move"), at, rest @ ..] => {
            let (rest, forced) = match rest {
                [rest @ .., "forced"] => (rest, true),
                rest => (rest, false),
            };
            let change = parse_change(cluster, change, rest);
            cluster.change(node(at), change, forced);
        }
        words => return run_extension(cluster, words),
    }
    cluster.take_output()
}

/// Runs one command about transactions, leases, users, upgrades or sick nodes.
fn run_extension(cluster: &mut Cluster, words: &[&str]) -> Vec<String> {
    let lease = |word: &str| LeaseId::new(number(word));
    match words {
        ["cluster", count, "upgraded"] => *cluster = Cluster::upgraded(number(count)),
        ["start", id] => _ = cluster.newcomer(node(id)),
        ["speak", id, protocol] => cluster.speak(node(id), protocol.parse().expect("a protocol version")),
        ["create", id, pairs @ .., "with", with] => cluster.create(node(id), pairs, Some(lease(with))),
        ["create", id, pairs @ ..] => cluster.create(node(id), pairs, None),
        ["grant", id, granted, "for", ttl] => {
            let ttl_ms = number(ttl.trim_end_matches("ms"));
            cluster.command(node(id), Command::Grant { lease: lease(granted), ttl_ms });
        }
        ["user", id, name, "writes", prefix] => cluster.add_user(node(id), name, prefix),
        ["revoke", id, role, "at", version] => {
            cluster.remove_role(node(id), role, Version::new(number(version)));
        }
        ["write", id, pair, "as", user] => cluster.write_as(node(id), pair, user),
        ["renew", id, renewed] => cluster.renew(node(id), lease(renewed)),
        ["wait", time, "without", hung, "at", nodes @ ..] => {
            cluster.wait_without(
                milliseconds(time),
                hung,
                &nodes.iter().map(|word| node(word)).collect::<Vec<_>>(),
            );
        }
        ["dial", id, how] => {
            cluster.input(node(id), Input::Dialing((*how == "fails").then_some(Duration::ZERO)));
        }
        ["dial", id, "fails", "after", silence] => {
            cluster.input(node(id), Input::Dialing(Some(milliseconds(silence))));
        }
        ["load", id, "at", steps] => cluster.input(node(id), Input::Loading(Some(number(steps)))),
        ["run", time, nodes @ ..] => {
            return cluster.run(milliseconds(time), &nodes.iter().map(|word| node(word)).collect::<Vec<_>>());
        }
        _ => panic!("there is no command like: {}", words.join(" ")),
    }
    cluster.take_output()
}

/// The script with the effects of its commands written below them.
fn play(script: &str) -> String {
    let mut cluster = Cluster::new(1, None);
    let mut lines: Vec<String> = Vec::new();
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            lines.push(line.to_owned());
            lines.extend(run(&mut cluster, command).into_iter().map(|effect| format!("  {effect}")));
        } else if line.starts_with('#') || line.is_empty() {
            lines.push(line.to_owned());
        }
    }
    lines.join("\n") + "\n"
}

#[expect(clippy::disallowed_methods, reason = "a test reads its scripts; the code under test reads nothing")]
fn scripts() -> Vec<(std::path::PathBuf, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let files = std::fs::read_dir(folder).expect("the folder of scripts can be read");
    let paths = files.map(|file| file.expect("a folder can be listed").path());
    let mut scripts: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .map(|path| {
            let text = std::fs::read_to_string(&path).expect("a script can be read");
            (path, text)
        })
        .collect();
    scripts.sort();
    scripts
}

#[cfg(debug_assertions)]
#[test]
fn the_deliberate_bugs_of_restarts_expose_a_value_that_was_never_committed() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};
    let script = include_str!("restart.txt");
    let bugs = [
        (Mutant::CommittedEntryNotCompared, "1: answers t2: lost at 2"),
        (Mutant::CommitOfOtherLogAdopted, "1: applies 2 of 1@1 k=lost"),
    ];
    for (bug, symptom) in bugs {
        assert!(!script.contains(symptom), "{symptom}");
        switch_for_this_thread(Some(bug));
        assert!(play(script).contains(symptom), "{bug:?}");
    }
}

#[cfg(debug_assertions)]
#[test]
fn the_scripts_of_sick_nodes_show_the_deliberate_bugs() {
    use quorumkv_mutants::Mutant::{
        LeaderJudgedAlone, NomineeAwaited, SlowNomineeCampaigns, StalledLeaderStays, UnreachableLeaderTrusted,
    };
    let script = include_str!("sickness.txt");
    for bug in [
        StalledLeaderStays,
        LeaderJudgedAlone,
        UnreachableLeaderTrusted,
        NomineeAwaited,
        SlowNomineeCampaigns,
    ] {
        quorumkv_mutants::switch_for_this_thread(Some(bug));
        assert!(play(script) != script, "{bug:?}");
    }
}

#[cfg(debug_assertions)]
#[test]
fn writes_that_wait_for_the_first_leader_use_up_no_version_without_a_change() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};

    let first_put_has_version_two = |bug| {
        switch_for_this_thread(bug);
        let mut cluster = Cluster::counting(3);
        let commands =
            "lead 1 1; deliver 1 -> 2; deliver 2 -> 1; delete 1 absent; write 1 k=v; run 0ms 1 2 3";
        let effects: Vec<_> = commands.split(';').flat_map(|command| run(&mut cluster, command)).collect();
        let answer = effects.iter().find(|effect| effect.contains("answers t2")).expect("an answer");
        answer.contains("written at 2")
    };
    assert_eq!([None, Some(Mutant::FirstWritePrecedesUpgrade)].map(first_put_has_version_two), [true, false]);
}

/// Nodes 1 and 2 have different second entries, and the source's is the older one. So its first answer does not match.
#[cfg(debug_assertions)]
#[test]
fn a_candidate_goes_back_until_its_log_matches_that_of_its_source() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};

    let adopts_the_log = |bug| {
        switch_for_this_thread(bug);
        let mut cluster = Cluster::new(3, None);
        let commands = "lead 1 1; settle; disconnect 1 2; disconnect 1 3; write 1 k=v; settle 1; \
            lead 2 2; persist 2; deliver 2 -> 3; persist 3; deliver 3 -> 2; disconnect 2 3; settle 2; \
            restart 1; connect 1 3; lead 1 3; settle 1 3; kill 3; restart 2; connect 1 2; lead 2 4; \
            persist 2; deliver 2 -> 1; persist 1; deliver 1 -> 2; deliver 2 -> 1; work 1; work 1; deliver 1 -> 2";
        let effects = commands.split(';').map(|command| run(&mut cluster, command).concat()).last();
        effects.is_some_and(|effects| effects.contains("Fetch 4@2: after 1 of 1@1"))
    };
    assert_eq!([None, Some(Mutant::RestoringGivesUp)].map(adopts_the_log), [true, false]);
}

/// A source of 0.3.0 sends its snapshot although it has followed a later leader since the request.
#[cfg(debug_assertions)]
#[test]
fn a_snapshot_of_a_later_epoch_than_the_request_is_not_stored() {
    use quorumkv_mutants::{Mutant, switch_for_this_thread};
    use quorumkv_protocol::peer::{PeerEnvelope, PropagateReply, SnapshotChunk, SnapshotPosition};
    use quorumkv_protocol::{EntryId, Epoch};

    let is_stored = |bug| {
        switch_for_this_thread(bug);
        let mut cluster = Cluster::new(3, None);
        let commands = "lead 1 1; settle; disconnect 1 3; write 1 a=1; settle 1 2; trim 1 to 2; connect 1 3; deliver 1 -> 3";
        for command in commands.split(';') {
            run(&mut cluster, command);
        }
        let [epoch, later] = [1, 2].map(|counter| Epoch::new(counter, node("1")));
        let position =
            SnapshotPosition { snapshot: EntryId::new(later, LogIndex::new(3)), cursor: bytes::Bytes::new() };
        let chunk = SnapshotChunk { position, next: None, data: bytes::Bytes::new(), checksum: 0 };
        let envelope = PeerEnvelope { correlation: 0, body: PropagateReply::Chunk { epoch, chunk }.into() };
        cluster.input(node("3"), Input::Message { from: node("1"), envelope });
        cluster.take_output().concat().contains("store snapshot")
    };
    assert_eq!([None, Some(Mutant::SnapshotOfLaterEpoch)].map(is_stored), [false, true]);
}

#[test]
fn scripts_play_as_written() {
    let scripts = scripts();
    assert!(!scripts.is_empty(), "the scripts are not where they should be");
    for (path, script) in scripts {
        eprintln!("{}", path.display());
        expect_file![path].assert_eq(&play(&script));
    }
}

#[test]
fn copies_do_not_lead_without_a_voter_that_their_logs_lack() {
    let start = "> cluster 2\n> start 3\n";
    let election = "> lead 1 1\n> settle 1 2\n";
    assert!(play(&[start, election].concat()).contains("1: leader in 1@1"));
    assert!(play(&[start, "> copies\n", election].concat()).contains("1: contender in 1@1"));
}

#[test]
fn among_copies_a_voter_campaigns_without_announcements_if_its_log_has_all_voters() {
    // No message is delivered.
    let contends = |setup: &str| {
        let script =
            ["> cluster 2 in real time electing\n", setup, "> tick 50ms\n".repeat(200).as_str()].concat();
        play(&script).contains("1: notes: contends")
    };
    assert!(!contends(""));
    assert!(contends("> copies\n"));
    assert!(!contends("> start 3\n> copies\n"));
}

#[test]
fn a_peer_speaks_a_protocol_only_once_its_link_has_said_so() {
    let mut cluster = Cluster::new(2, None);
    for (command, speaks) in
        [("status", false), ("speak 2 5", false), ("speak 2 6", true), ("disconnect 1 2", false)]
    {
        run(&mut cluster, command);
        assert_eq!(cluster.peer_speaks(node("1"), node("2"), 6), speaks, "{command}");
    }
}
