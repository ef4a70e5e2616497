//! Publishes this server's progress, and trims the log.

use std::time::Duration;

use quorumkv_zookeeper::{OperationError, Session};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::admission::{trimmed, trimmed_with_version};
use super::log::{hold, number, request_path};
use super::servers::{FEATURE_LEVEL, ServerInfo, has_older_servers, list};
use super::{Event, Orderer, Status, ballots, decisions, records};
use crate::core::Input;
use crate::core::trim::deletable;
use crate::storage::{Installation, Instance};

/// The interval between rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// The number of requests deleted in one operation.
const DELETES_PER_MULTI: u64 = 500;

pub(super) struct Maintenance {
    pub(super) sessions: watch::Receiver<Option<Session>>,
    pub(super) orderer: Orderer,
    pub(super) root: String,
    pub(super) name: String,
    /// The advertised address.
    pub(super) address: String,
    pub(super) installation: watch::Receiver<(Installation, Option<Instance>)>,
}

impl Maintenance {
    pub(super) async fn run(self) -> Option<String> {
        let Self {
            mut sessions,
            orderer: Orderer { events, mut status, .. },
            root,
            name,
            address,
            installation,
        } = self;
        // A rejected server must not be registered, or others would wait for it.
        status.wait_for(|status| status.admitted).await.ok()?;
        let mut told = ServerInfo::default();
        let mut registered = None;
        let mut trimmed_folders = 0;
        loop {
            let Ok(session) = sessions.wait_for(Option::is_some).await.map(|session| session.clone()) else {
                return None;
            };
            let Some(session) = session else { continue };
            let now = status.borrow().clone();
            let (installation, instance) = installation.borrow().clone();
            let about = ServerInfo {
                address: address.clone(),
                position: now.position,
                durable: now.durable,
                serving: now.serving,
                trouble: now.trouble.clone(),
                sender: now.sender,
                held: now.held,
                difference: now.finding.difference.clone(),
                outvoted: now.finding.outvoted,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                installation,
                instance,
                verifies_outcomes: true,
                diverged: now.diverged,
                knows_turns: true,
                feature_level: FEATURE_LEVEL,
                turn: now.turn.clone(),
            };
            let done = async {
                if about != told {
                    let text = serde_json::to_vec(&about).unwrap_or_default();
                    session.write(&format!("{root}/servers/{name}"), &text).await?;
                    told = about;
                }
                // The state comes first, or others would take that of a previous version for a running server's.
                if registered != Some(session.id()) {
                    register(&session, &root, &name).await?;
                    registered = Some(session.id());
                }
                // The owner may have stopped.
                let _ = events.send(Event::Input(Input::Hold(hold(&session, &root).await?))).await;
                if now.has_older_servers && !has_older_servers(list(&session, &root).await?.values()) {
                    info!("no server of 0.3.0 is left");
                    let _ = events.send(Event::Input(Input::OlderServers(false))).await;
                }
                if now.serving {
                    trim(&session, &root, &now).await?;
                    // Another server may have deleted the requests, and stopped before their outcomes.
                    let trimmed = trimmed(&session, &root).await?;
                    if trimmed / records::FOLDER_SIZE > trimmed_folders {
                        records::trim(&session, &root, trimmed).await?;
                        trimmed_folders = trimmed / records::FOLDER_SIZE;
                    }
                }
                Ok::<_, OperationError>(())
            };
            if let Err(error) = done.await {
                debug!(%error, "maintenance postponed");
            }
            if let Ok(trimmed) = trimmed(&session, &root).await
                && status.borrow().position < trimmed
                && now.position > 0
            {
                return Some(format!(
                    "this server was offline for so long that requests which it lacks are deleted, up to \
                     position {trimmed}. Give it a copy of another server's database: sequeld copy --from \
                     HOST:PORT --database …"
                ));
            }
            if now.serving {
                sleep(INTERVAL).await;
            } else {
                // Ballots wait for this server only once it has published that it serves.
                let _ = timeout(INTERVAL, status.wait_for(|status| status.serving)).await;
            }
        }
    }
}

/// Creates this server's liveness znode. An earlier session may have left one behind.
async fn register(session: &Session, root: &str, name: &str) -> Result<(), OperationError> {
    session.create(&format!("{root}/up"), b"").await?;
    let path = format!("{root}/up/{name}");
    while !session.create_ephemeral(&path, b"").await? {
        if session.owner(&path).await? == Some(session.id()) {
            return Ok(());
        }
        session.delete(&path).await?;
    }
    Ok(())
}

/// Deletes requests that are durable on every known server, and those beyond the retention limits.
async fn trim(session: &Session, root: &str, status: &Status) -> Result<(), OperationError> {
    let path = format!("{root}/trimmed");
    let Some((trimmed, version)) = trimmed_with_version(session, root).await? else { return Ok(()) };
    if status.position.saturating_sub(trimmed) < DELETES_PER_MULTI && status.trim_before <= trimmed {
        return Ok(());
    }
    let durable: Vec<u64> = list(session, root).await?.values().map(|(about, _)| about.durable).collect();
    let end = deletable(trimmed, status.position, &durable).max(status.trim_before).min(status.position);
    let mut from = trimmed;
    let mut version = version;
    while from < end {
        let to = end.min(from + DELETES_PER_MULTI);
        let paths: Vec<String> = (from..to).map(|position| request_path(root, number(position))).collect();
        let text = to.to_string();
        if !session.replace_and_delete(&path, text.as_bytes(), version, paths.clone()).await? {
            // Another server won the race, or one of them is a foreign znode.
            let mut existing = Vec::new();
            for path in paths {
                if session.created(&path).await?.is_some() {
                    existing.push(path);
                }
            }
            if !session.replace_and_delete(&path, text.as_bytes(), version, existing).await? {
                return Ok(());
            }
        }
        version = version.wrapping_add(1);
        from = to;
    }
    if from > trimmed {
        ballots::trim(session, root, from).await?;
        decisions::trim(session, root, from).await?;
        debug!(up_to = from, "deleted requests that every server has executed");
    }
    Ok(())
}
