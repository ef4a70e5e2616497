//! Runs a few seeds of the simulation of whole nodes, and looks for the deliberate bugs of kvd's shell.
//!
//! Every change of kvd changes what a seed does. So no seed is recorded: each bug has a kind of episode that soon finds it.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::process::Command;

/// The status of runs of which one has failed.
const FAILED: i32 = 10;

/// Returns the exit status and the output.
fn nodes(arguments: &str) -> (Option<i32>, String) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_nodes")).args(arguments.split(' ')).output().expect("it starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn passes(arguments: &str) -> String {
    let (status, output) = nodes(arguments);
    assert_eq!(status, Some(0), "nodes {arguments}\n{output}");
    output
}

#[test]
#[ignore = "needs ptrace: scripts/test nodes"]
fn one_seed_gives_one_trace() {
    // The last line has the real time.
    let trace = || passes("--only takeover 1").lines().rev().skip(1).map(str::to_owned).collect::<Vec<_>>();
    let first = trace();
    assert!(first.iter().any(|line| line.contains("became leader")), "{first:?}");
    assert_eq!(first, trace());
}

/// A test for each kind of episode, with this many seeds.
macro_rules! episodes {
    ($module:ident: $($name:ident $seeds:literal),*) => {
        mod $module {$(
            #[test]
            #[ignore = "needs ptrace: scripts/test nodes"]
            fn $name() {
                super::passes(&format!("--jobs 1 --seeds {} --only {}", $seeds, stringify!($name).replace('_', "-")));
            }
        )*}
    };
}

episodes!(short: process 1, links 2, disk 2, leak 1, lost_disk 1, blackout 1, read_errors 1, damage_everywhere 1, copies 1);
episodes!(long: disk_under_load 2, failover 4, takeover 4, slow_takeover 4, slow_network 2, restart 2, amnesia 2, roll 2, slow_disks 1, damage 4);

/// A test for each deliberate bug: the kind of episode that finds it, and a part of each verdict that it may get.
macro_rules! bugs {
    ($($name:ident $episode:literal $verdict:literal,)*) => {
        mod bugs {
            use quorumkv_mutants::Mutant;

            $(
                #[test]
                #[ignore = "needs ptrace: scripts/test nodes-long"]
                fn $name() {
                    super::is_found(&stringify!($name).replace('_', "-"), $episode, $verdict);
                }
            )*

            #[test]
            fn each_bug_of_the_shell_is_looked_for() {
                for bug in Mutant::ALL.iter().filter(|bug| bug.concerns_whole_nodes()) {
                    let name = bug.name().replace('-', "_");
                    assert!([$(stringify!($name)),*].contains(&name.as_str()), "{name}");
                }
            }
        }
    };
}

/// The run that fails with the bug has to pass without it.
fn is_found(bug: &str, episode: &str, verdicts: &str) {
    let (status, output) = nodes(&format!("--jobs 1 --seeds 100 --fail-fast --only {episode} --bug {bug}"));
    let failure = output.lines().find(|line| line.contains("FAILED")).unwrap_or_default();
    assert!(
        status == Some(FAILED) && verdicts.split('|').any(|verdict| failure.contains(verdict)),
        "{output}"
    );
    let seed = failure.split([' ', ':']).nth(1).expect("the line begins with its seed");
    passes(&format!("--only {episode} {seed}"));
}

bugs! {
    foreign_entry_answers_call "links" "misses|histories",
    older_copy_continues "amnesia" "misses|is ready",
    copies_never_elect "copies" "is ready",
    damaged_members_wait "damage-everywhere" "is ready",
    sockets_unbounded "leak" "liveness probe",
    unreachable_leader_trusted "links" "no write",
    nominee_awaited "hung-takeover" "no write",
    slow_nominee_campaigns "slow-takeover" "no write",
    stalled_leader_stays "failover" "still leads",
    dead_leader_keeps_place "failover" "no write",
    incumbent_ignored "restart" "changed the leader",
    sync_told_late "links" "misses",
    amnesiac_votes "amnesia" "misses",
    retry_gets_new_id "slow-takeover" "twice",
    healthy_before_vote "roll" "passes /health",
    slow_commits_lengthen_leases "slow-disks" "a lease",
}
