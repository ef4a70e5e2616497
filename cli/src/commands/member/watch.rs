//! Watches a node catch up.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use quorumkv_client::{Client, Member, MemberStatus, Members, NodeId};
use tokio::time::{Instant, sleep};

use super::name;
use crate::exit::{Code, Failure};

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After this long without a response, the state is unknown.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The event that ends the wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    /// This learner has caught up.
    CaughtUp(NodeId),
    /// The new node is a voter, and the old one was removed.
    Replaced { old: NodeId, new: NodeId },
}

/// The progress towards the goal.
enum Stage<'a> {
    Reached,
    Underway(&'a MemberStatus),
    /// The node was removed by another client.
    Lost,
}

impl Goal {
    fn stage(self, members: &Members) -> Stage<'_> {
        let find = |node| members.members.iter().find(|known| known.member.node == node);
        let (Self::CaughtUp(new) | Self::Replaced { new, .. }) = self;
        let Some(known) = find(new) else { return Stage::Lost };
        let is_reached = match self {
            Self::CaughtUp(_) => known.caught_up || known.votes,
            Self::Replaced { old, .. } => known.votes && find(old).is_none(),
        };
        if is_reached { Stage::Reached } else { Stage::Underway(known) }
    }
}

/// Waits until the goal is reached, and shows the progress.
pub(super) async fn watch(client: &Client, new: &Member, goal: Goal) -> Result<(), Failure> {
    let shown = ProgressDisplay::new(new);
    let mut last_response = Instant::now();
    loop {
        match client.members().await {
            Ok(members) => {
                last_response = Instant::now();
                match goal.stage(&members) {
                    Stage::Reached => return Ok(()),
                    Stage::Underway(known) => shown.show(known),
                    Stage::Lost => {
                        let message = format!("{} is no longer a member", name(new));
                        return Err(Failure::new(Code::PreconditionFailed, message));
                    }
                }
            }
            // This may be an election. The next leader will continue the change.
            Err(error) if last_response.elapsed() >= SILENCE_TIMEOUT => {
                return Err(Failure::from(error).context("the progress of the node is unknown"));
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The progress on stderr, if that is a terminal.
struct ProgressDisplay {
    bar: ProgressBar,
    title: String,
}

impl ProgressDisplay {
    fn new(new: &Member) -> Self {
        let bar = ProgressBar::no_length();
        bar.enable_steady_tick(POLL_INTERVAL);
        Self { bar, title: name(new) }
    }

    fn show(&self, known: &MemberStatus) {
        let (template, length, position) = match known.snapshot {
            Some(snapshot) => {
                ("{msg} {wide_bar} {bytes}/{total_bytes}, {eta} left", snapshot.total, snapshot.sent)
            }
            None => {
                let length = self.bar.length().unwrap_or(0).max(known.behind);
                ("{msg} {wide_bar} {eta} left", length, length - known.behind)
            }
        };
        let style = ProgressStyle::with_template(template).expect("the template is well formed");
        let state = match known {
            MemberStatus { live: false, .. } => "unreachable".to_owned(),
            MemberStatus { behind, .. } => format!("{behind} entries behind"),
        };
        self.bar.set_style(style);
        self.bar.set_length(length);
        self.bar.set_position(position);
        self.bar.set_message(format!("{}: {state}", self.title));
    }
}

impl Drop for ProgressDisplay {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
