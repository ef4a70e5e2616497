//! The users and roles of a backup: whether a backup can include them, and their restore.

use std::time::Duration;

use futures::future::join_all;
use quorumkv_client::access::{
    AccessSettings, AccessTable, Edit, Record, RowKey, SecurityMode, SecurityStatus,
};
use quorumkv_client::{Client, RequestError};

use crate::commands::access::change;
use crate::commands::transfer;
use crate::exit::{Code, Failure};

/// What a backup by this client has of the users.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Coverage {
    /// All of them: the client is an administrator.
    Included,
    /// None, although the cluster may have some.
    Lacking { requires_login: bool },
    /// None, and the cluster has neither users nor logins.
    Irrelevant,
}

/// The time for a node to tell its modes.
const MODES_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn coverage(client: &Client, timeout: Duration) -> Result<Coverage, Failure> {
    let ask = |client: Client| async move { client.whoami().await.map_err(RequestError::Read) };
    let whoami = transfer::request(client, timeout, ask).await?;
    if whoami.admin {
        return Ok(Coverage::Included);
    }
    let statuses = statuses(client).await;
    if whoami.name.is_some() {
        return Ok(Coverage::Lacking { requires_login: !admits_anyone(&statuses) });
    }
    let may_have_users = statuses.iter().any(|status| status.has_users || status.login != SecurityMode::Off);
    Ok(if may_have_users { Coverage::Lacking { requires_login: false } } else { Coverage::Irrelevant })
}

/// Whether a node is known to serve clients without a login.
pub(super) async fn is_open(client: &Client) -> bool {
    admits_anyone(&statuses(client).await)
}

fn admits_anyone(statuses: &[SecurityStatus]) -> bool {
    statuses.iter().any(|status| status.login != SecurityMode::Require)
}

/// All nodes are asked, because one that is behind may not know the users yet.
async fn statuses(client: &Client) -> Vec<SecurityStatus> {
    let asking = client.with_timeout(MODES_TIMEOUT);
    let answers =
        join_all(client.endpoints().iter().map(|endpoint| asking.security_status(endpoint.as_str()))).await;
    answers.into_iter().flatten().collect()
}

/// Fails, before anything is written, if the users cannot be restored. With `replaces`, they may replace others.
pub(super) async fn check_target(
    client: &Client,
    records: &[Record],
    replaces: bool,
    timeout: Duration,
) -> Result<(), Failure> {
    if coverage(client, timeout).await? != Coverage::Included {
        let problem =
            "the backup has users and roles, which only an administrator may restore; nothing was changed";
        return Err(Failure::new(Code::NotPermitted, problem).advise("log in as one, or use --without-users"));
    }
    if replaces {
        return Ok(());
    }
    let table = transfer::request(client, timeout, |client| async move { client.access().await }).await?;
    let replaced =
        edits(&table, records).into_iter().map(|edit| edit.key()).find(|key| table.row(key).is_some());
    let other = match replaced {
        Some(RowKey::User(name)) => format!("user {name}"),
        Some(RowKey::Role(name)) => format!("role {name}"),
        Some(RowKey::Settings) | None => return Ok(()),
    };
    Err(Failure::new(
        Code::PreconditionFailed,
        format!("the cluster has another {other} than the backup, and nothing was changed"),
    )
    .advise("--merge replaces it, and --without-users restores only the keys"))
}

/// Writes all users and roles in one change. Those that the backup does not have stay.
pub(super) async fn restore(client: &Client, records: &[Record]) -> Result<(), Failure> {
    let version = change::apply(client, |table| Ok(edits(table, records))).await.map_err(|failure| {
        failure
            .context("all keys were written, but the users and roles may not be")
            .advise("restore again with --merge")
    })?;
    change::Changed::confirm(client, version).await;
    Ok(())
}

fn edits(table: &AccessTable, records: &[Record]) -> Vec<Edit> {
    let differs = |record: &&Record| match (record, table.row(&record.key())) {
        // A restore never opens a cluster that requires logins.
        (Record::Settings(AccessSettings { auth_enabled: false, .. }), _) => false,
        (record, row) => row.is_none_or(|row| row.record != **record),
    };
    records
        .iter()
        .filter(differs)
        .map(|record| Edit::put(table.version(&record.key()), record.clone()))
        .collect()
}
