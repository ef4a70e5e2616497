//! The membership commands.

pub(crate) mod arguments;
mod list;
mod relocate;
mod watch;

use std::time::Duration;

use indicatif::ProgressBar;
use quorumkv_client::{
    Change, ChangeError, ChangeRefusal, Client, Endpoint, ErrorCode, Member, MemberStatus, Members,
    NodeError, NodeId, NodeStatus, Written,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::commands::transfer::interrupted;
use crate::exit::{Code, Failure};
use crate::output::{Format, Output, printable};
use arguments::{ChangeOptions, MemberTask};
use watch::{Goal, watch};

/// The delay before retrying a change that was blocked by another one.
const PAUSE: Duration = Duration::from_millis(100);

/// The timeout for a node to identify itself.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for a new node to open its port, which follows several syncs. A mistyped address costs as long.
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn run(client: &Client, task: MemberTask, output: &mut Output) -> Result<(), Failure> {
    let cluster = Cluster { client, members: client.members().await? };
    match task {
        MemberTask::List => list::show(&cluster.members, output),
        MemberTask::Add { address, learner, how } => cluster.add(&address, learner, how, output).await,
        MemberTask::Remove { node, how } => cluster.remove(&node, how, output).await,
        MemberTask::Replace { old, new, how } => cluster.replace(&old, &new, how, output).await,
        MemberTask::Move { node, to, how } => cluster.relocate(&node, &to, how, output).await,
        MemberTask::Promote { node, how } => cluster.promote(&node, how, output).await,
    }
}

/// The cluster at the start of the command.
struct Cluster<'a> {
    client: &'a Client,
    members: Members,
}

/// The result of the command, or of a dry run.
#[derive(Serialize)]
struct ChangeResult<'a> {
    done: &'a str,
    dry_run: bool,
    node: String,
    address: &'a str,
    voters: usize,
    quorum: usize,
}

impl Cluster<'_> {
    async fn add(
        &self,
        address: &Endpoint,
        learner: bool,
        how: ChangeOptions,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let new = self.joining_node(address, how).await?;
        let voters = self.voters() + usize::from(!learner);
        let what = if learner { "a learner" } else { "a voter" };
        if let Some(known) = self.members.members.iter().find(|known| known.member.node == new.node) {
            let message = format!("{} is already a member", name(&known.member));
            let failure = Failure::new(Code::PreconditionFailed, message);
            let advice = format!("make it a voter with `kvctl member promote {}`", new.node);
            return Err(if known.votes { failure } else { failure.advise(advice) });
        }
        if !learner {
            self.check_live(voters, 1, how)?;
        }
        let change = Change::AddLearner(new.clone());
        if how.dry_run {
            self.client.may_change(change, how.force).await.map_err(failure)?;
            return self.print_change(what, &new, voters, true, output);
        }
        self.change(change, how).await?;
        if !learner {
            self.vote(&new, how).await?;
        }
        self.print_change(what, &new, voters, false, output)
    }

    async fn promote(&self, named: &str, how: ChangeOptions, output: &mut Output) -> Result<(), Failure> {
        let known = self.find(named)?;
        if known.votes {
            let message = format!("refused: {} is already a voter", name(&known.member));
            return Err(Failure::new(Code::PreconditionFailed, message).advise("nothing was changed"));
        }
        let voters = self.voters() + 1;
        if how.dry_run {
            let change = Change::Promote(known.member.node);
            self.client.may_change(change, how.force).await.map_err(failure)?;
        } else {
            self.vote(&known.member, how).await?;
        }
        self.print_change("a voter", &known.member, voters, how.dry_run, output)
    }

    async fn remove(&self, named: &str, how: ChangeOptions, output: &mut Output) -> Result<(), Failure> {
        let known = self.find(named)?;
        let voters = self.voters() - usize::from(known.votes);
        let change = Change::Remove(known.member.node);
        if how.dry_run {
            self.client.may_change(change, how.force).await.map_err(failure)?;
        } else {
            self.change(change, how).await?;
        }
        self.print_change("removed", &known.member, voters, how.dry_run, output)
    }

    async fn replace(
        &self,
        old: &str,
        new: &Endpoint,
        how: ChangeOptions,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let old = self.find(old)?;
        let new = self.joining_node(new, how).await?;
        let change = Change::Replace { old: old.member.node, new: new.clone() };
        if how.dry_run {
            self.client.may_change(change, how.force).await.map_err(failure)?;
        } else {
            self.change(change, how).await?;
            let goal = Goal::Replaced { old: old.member.node, new: new.node };
            let advice = format!(
                "the cluster continues the change in the background: see `kvctl member list`, or abort it with `kvctl member remove {}`",
                new.node
            );
            self.wait(&new, goal, how, &advice).await?;
        }
        let what = format!("replacing {}", name(&old.member));
        self.print_change(&what, &new, self.voters(), how.dry_run, output)
    }

    /// Waits until a learner has caught up, and promotes it.
    async fn vote(&self, new: &Member, how: ChangeOptions) -> Result<(), Failure> {
        let advice = format!(
            "it keeps catching up as a learner: make it a voter with `kvctl member promote {0}`, or undo it with \
             `kvctl member remove {0}`",
            new.node
        );
        let until = Instant::now() + how.wait;
        loop {
            self.wait(new, Goal::CaughtUp(new.node), how, &advice).await?;
            match self.attempt(Change::Promote(new.node), how).await {
                Ok(_) => return Ok(()),
                // The learner fell behind again, or there is a new leader that does not know its progress
                // yet.
                Err(ChangeError::Refused(ChangeRefusal::NotCaughtUp { .. })) if Instant::now() < until => {
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(failure(error).advise(advice)),
            }
        }
    }

    async fn wait(&self, new: &Member, goal: Goal, how: ChangeOptions, advice: &str) -> Result<(), Failure> {
        let in_flight = |why: &str| {
            let message = format!("{} has not caught up yet, and {why}", name(new));
            Failure::new(Code::OutcomeUnknown, message).advise(advice.to_owned())
        };
        tokio::select! {
            reached = watch(self.client, new, goal) => reached.map_err(|failure| failure.advise(advice.to_owned())),
            _ = interrupted() => Err(in_flight("kvctl was interrupted")),
            () = sleep(how.wait) => Err(in_flight(&format!("{} have passed", humantime::format_duration(how.wait)))),
        }
    }

    /// Applies a change as soon as no other one is in progress.
    async fn change(&self, change: Change, how: ChangeOptions) -> Result<Written, Failure> {
        self.attempt(change, how).await.map_err(failure)
    }

    async fn attempt(&self, change: Change, how: ChangeOptions) -> Result<Written, ChangeError> {
        let until = Instant::now() + how.max_wait;
        loop {
            match self.client.change(change.clone(), how.force).await {
                Err(ChangeError::Refused(
                    ChangeRefusal::ChangeInFlight { .. } | ChangeRefusal::EpochNotCommitted,
                )) if Instant::now() < until => sleep(PAUSE).await,
                ended => return ended,
            }
        }
    }

    /// The node at an address that can become a member of this cluster.
    async fn joining_node(&self, address: &Endpoint, how: ChangeOptions) -> Result<Member, Failure> {
        let is_here = |known: &&MemberStatus| known.member.address == address.as_str();
        let (began, timeout) = (Instant::now(), how.max_wait.max(PROBE_TIMEOUT));
        let spinner = ProgressBar::new_spinner().with_message(format!("waiting for {address} to start"));
        spinner.enable_steady_tick(PAUSE);
        let status = loop {
            match self.client.with_timeout(PROBE_TIMEOUT).status(address.as_str()).await {
                Ok(status) if status.cluster.is_some() => break status,
                Ok(_) if began.elapsed() < timeout => sleep(PAUSE).await,
                Err(NodeError::Unreachable(_)) if began.elapsed() < timeout.min(START_TIMEOUT) => {
                    sleep(PAUSE).await;
                }
                Ok(status) => break status,
                Err(error) => return Err(unreachable_node(address, &error)),
            }
        };
        if status.cluster.is_none() {
            let remarks = printable(status.remarks.as_bytes());
            let message = format!("the node at {address} has not joined a cluster yet: {remarks}");
            return Err(Failure::new(Code::PreconditionFailed, message).advise(
                "nothing was changed: try again when it has started, with the --peers or --zookeeper of this cluster",
            ));
        }
        if status.cluster != Some(self.members.cluster) {
            let message = format!("the node at {address} belongs to a different cluster");
            return Err(Failure::new(Code::PreconditionFailed, message)
                .advise("nothing was changed: start it with the --peers or --zookeeper of this cluster"));
        }
        let NodeStatus { node, address: own, .. } = status;
        if own != address.as_str() {
            let own = printable(own.as_bytes());
            let message = format!("the node at {address} advertises {own}");
            return Err(Failure::new(Code::PreconditionFailed, message).advise(format!(
                "nothing was changed: use {own}, or start the node with --advertise {address}"
            )));
        }
        match self.members.members.iter().find(is_here) {
            Some(known) if known.member.node == node && known.votes => {
                let message = format!("{} is already a voter", name(&known.member));
                Err(Failure::new(Code::PreconditionFailed, message).advise("nothing was changed"))
            }
            _ => Ok(Member { node, address: own }),
        }
    }

    /// The member with this address, or whose id has this prefix.
    fn find(&self, named: &str) -> Result<&MemberStatus, Failure> {
        let prefix = named.to_ascii_lowercase();
        let matches = |known: &&MemberStatus| {
            known.member.address == named
                || known.member.address.split_once("://").is_some_and(|(_, address)| address == named)
                || (!named.is_empty() && known.member.node.to_string().starts_with(&prefix))
        };
        let mut found = self.members.members.iter().filter(matches);
        match (found.next(), found.next()) {
            (Some(known), None) => Ok(known),
            (Some(_), Some(_)) => {
                let message = format!("several members have an id that begins with {prefix}");
                Err(Failure::new(Code::Usage, message).advise("give more digits: see `kvctl member list`"))
            }
            (None, _) => {
                let message = format!("no member is at {named:?} or has an id with that prefix");
                Err(Failure::new(Code::NotFound, message)
                    .advise("nothing was changed: `kvctl member list` shows the members"))
            }
        }
    }

    /// Rejects a change that would leave too few live members. The leader checks this again when it applies
    /// the change.
    fn check_live(&self, voters: usize, coming: usize, how: ChangeOptions) -> Result<(), Failure> {
        let live = self.members.members.iter().filter(|known| known.votes && known.live).count() + coming;
        let needed = quorum(voters);
        if live >= needed || how.force {
            return Ok(());
        }
        let message = format!("only {live} of {voters} voters would be live, and {needed} are needed");
        Err(Failure::new(Code::PreconditionFailed, message).advise(FORCE))
    }

    fn voters(&self) -> usize {
        self.members.members.iter().filter(|known| known.votes).count()
    }

    fn print_change(
        &self,
        what: &str,
        member: &Member,
        voters: usize,
        dry_run: bool,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let quorum = quorum(voters);
        let verb = if dry_run { "would be" } else { "is" };
        match output.format {
            Format::Raw => output.line(&member.node.to_string()),
            Format::Table => output.line(&format!(
                "{} {verb} {what}; with {voters} {} a quorum is {quorum}",
                name(member),
                if voters == 1 { "voter" } else { "voters" }
            )),
            Format::Json => output.json(&ChangeResult {
                done: what,
                dry_run,
                node: member.node.to_string(),
                address: &member.address,
                voters,
                quorum,
            }),
        }
    }
}

const FORCE: &str =
    "nothing was changed: bring the others back first, or use --force (writes may then block forever)";

const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Formats a member for display.
fn name(member: &Member) -> String {
    named(member.node, &member.address)
}

fn named(node: NodeId, address: &str) -> String {
    format!("{node} at {}", printable(address.as_bytes()))
}

/// The error if a node's identity cannot be queried.
fn unreachable_node(address: &Endpoint, error: &NodeError) -> Failure {
    let code = match error {
        NodeError::Unreachable(connection) | NodeError::Lost(connection) => connection.failure.code(),
        _ => None,
    };
    let failure = Failure::status(error);
    if code == Some(ErrorCode::WrongCluster) {
        return failure.context("it is a node of another cluster").advise("nothing was changed");
    }
    failure.context(&format!("no node responds at {address}")).advise(
        "nothing was changed: start the node first, with an empty --data-dir and the --peers or --zookeeper of this cluster",
    )
}

/// The error for a change that was not made, or may not have been.
fn failure(error: ChangeError) -> Failure {
    match error {
        ChangeError::Write(error) => Failure::from(error).advise("see `kvctl member list`"),
        ChangeError::Refused(refusal) => {
            let advice = match &refusal {
                ChangeRefusal::TooFewLive { .. } => FORCE,
                ChangeRefusal::ChangeInFlight { .. } | ChangeRefusal::EpochNotCommitted => {
                    "nothing was changed: retry shortly"
                }
                ChangeRefusal::NotCaughtUp { .. } => "nothing was changed: see `kvctl member list`",
                ChangeRefusal::LastVoter(_) => "nothing was changed: a cluster needs one",
                ChangeRefusal::UnknownNode(_)
                | ChangeRefusal::AlreadyMember(_)
                | ChangeRefusal::AddressTaken { .. }
                | ChangeRefusal::Unsound => "nothing was changed",
            };
            Failure::new(Code::PreconditionFailed, format!("refused: {refusal}")).advise(advice)
        }
    }
}

/// Whether a member was added through etcd's API, and no node has started as that member. Its address is then a URL.
pub(crate) fn is_unstarted(address: &str) -> bool {
    address.contains("://")
}
