//! Applies a change of users or roles, and waits until the nodes enforce it.

use std::time::Duration;

use futures::future::join_all;
use quorumkv_client::access::{AccessTable, Edit};
use quorumkv_client::{Client, Member, Rejection, Version};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::commands::member::is_unstarted;
use crate::commands::status::{EndpointStatus, query_all};
use crate::exit::{Code, Failure};
use crate::output::{Format, Output, printable};
use crate::warnings::one_line;
use crate::warnings::warn;

/// How often a change is planned again because another administrator was faster.
const MAX_ATTEMPTS: u32 = 10;

/// How long a node that can be reached gets to apply a change.
const ENFORCEMENT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reads the users and roles, and applies the edits that `plan` makes of them. Returns the version of the change,
/// or `None` if there are no edits.
pub(crate) async fn apply(
    client: &Client,
    plan: impl Fn(&AccessTable) -> Result<Vec<Edit>, Failure>,
) -> Result<Option<Version>, Failure> {
    let mut attempts = 1;
    loop {
        let edits = plan(&client.access().await?)?;
        if edits.is_empty() {
            return Ok(None);
        }
        match client.change_access(edits).await {
            Ok(version) => return Ok(Some(version)),
            Err(error) if error.rejection() == Some(Rejection::AccessChanged) && attempts < MAX_ATTEMPTS => {
                attempts += 1;
            }
            Err(error) => {
                let failure = Failure::from(error);
                return Err(match failure.code() {
                    Some(Code::OutcomeUnknown) => failure.advise(
                        "see `kvctl user list` and `kvctl role list`; `kvctl user passwd` replaces a secret that \
                         was not printed",
                    ),
                    _ => failure,
                });
            }
        }
    }
}

/// A change that is committed.
pub(crate) struct Changed {
    /// `None` if nothing had to change.
    version: Option<Version>,
    /// The members that did not confirm it.
    silent: Vec<String>,
}

impl Changed {
    /// Waits until all members enforce the change, and warns of those that do not confirm it in time.
    pub(crate) async fn confirm(client: &Client, version: Option<Version>) -> Self {
        let Some(committed) = version else { return Self { version, silent: Vec::new() } };
        let silent = silent_members(&client.with_timeout(ENFORCEMENT_TIMEOUT), committed).await;
        if !silent.is_empty() {
            warn(&format!(
                "the change is committed, but not confirmed by {}; a node that is cut off serves local reads \
                 with the old rights until it catches up: see `kvctl status`",
                silent.join(", ")
            ));
        }
        Self { version, silent }
    }

    /// Prints the result: `sentence` on a terminal, or the members of `json` with those of the change.
    pub(super) fn show(&self, sentence: &str, mut json: Value, output: &mut Output) -> Result<(), Failure> {
        match output.format {
            Format::Table if self.version.is_none() => output.line("nothing had to change"),
            Format::Table => output.line(&one_line(sentence)),
            // Redirected output holds a secret or nothing.
            Format::Raw => Ok(()),
            Format::Json => {
                json["version"] = json!(self.version.map(|version| version.to_string()));
                json["unconfirmed"] = json!(self.silent);
                output.json(&json)
            }
        }
    }
}

/// The addresses of the members that are not known to enforce this version.
async fn silent_members(client: &Client, version: Version) -> Vec<String> {
    let statuses = query_all(client).await;
    let answers = statuses.iter().filter_map(|node| node.answer.as_ref().ok());
    let Some(newest) = answers.max_by_key(|status| (status.epoch, status.committed)) else {
        return client.endpoints().iter().map(ToString::to_string).collect();
    };
    let confirmations = newest.members.iter().map(|member| confirms(client, member, &statuses, version));
    let confirmed = newest.members.iter().zip(join_all(confirmations).await);
    confirmed
        .filter(|(_, confirmed)| !confirmed)
        .map(|(member, _)| printable(member.address.as_bytes()))
        .collect()
}

async fn confirms(client: &Client, member: &Member, statuses: &[EndpointStatus], version: Version) -> bool {
    // It serves no client before it has caught up.
    if is_unstarted(&member.address) {
        return true;
    }
    let deadline = Instant::now() + ENFORCEMENT_TIMEOUT;
    let is_member =
        |node: &&EndpointStatus| node.answer.as_ref().is_ok_and(|status| status.node == member.node);
    let endpoint = match statuses.iter().find(is_member) {
        Some(given) => given.endpoint.as_str(),
        None if statuses.iter().any(|asked| asked.endpoint.as_str() == member.address) => return false,
        // From here, the address that the nodes use may lead to another node.
        None if client.status(&member.address).await.is_ok_and(|status| status.node == member.node) => {
            &member.address
        }
        None => return false,
    };
    loop {
        match client.security_status(endpoint).await {
            Ok(status) if status.enforced >= version => return true,
            Ok(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Ok(_) | Err(_) => return false,
        }
    }
}
