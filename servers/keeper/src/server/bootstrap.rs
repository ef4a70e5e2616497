//! The first start: waits for all listed servers, and bootstraps an ensemble with them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorumkv_links::Dialer;
use quorumkv_links::frames::{ConnectionError, HELLO_TIMEOUT};
use tokio::time::sleep;

use super::peers::{self, LocalServer};
use super::{Config, StartError, blocking, succession};
use crate::core::ensemble::{Bootstrap, EnsembleConfig, Provenance, Servers, Step, Survey};
use crate::storage::Directory;

/// The interval between polls of the other servers.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);

/// The interval between log messages about missing servers.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Bootstraps the ensemble, or joins an existing one.
pub(super) async fn run(
    mut directory: Directory,
    config: &Config,
    own: &EnsembleConfig,
    local: &LocalServer,
    dialer: &Dialer,
) -> Result<Directory, StartError> {
    let (list, situation) = (&own.servers, local.situation());
    let mut bootstrap = Bootstrap::new(own.server, list.addresses(), situation.identity.clone())
        .with_observers(list.observers());
    let mut reported: Option<Instant> = None;
    if situation.provenance.has_given_way {
        tracing::info!(
            "this server has given up its data, and only joins one that has data. If none is left, use --rescue with a folder of .superseded, repeat the import or the restore, or empty --data-dir"
        );
    }
    loop {
        let (survey, silent) = peers::survey(dialer, situation.contacts(), HELLO_TIMEOUT).await;
        check_ids(&survey, list)?;
        bootstrap.on_survey(&situation, &survey);
        let (step, has_begun) = match bootstrap.step(rand::random()) {
            Step::Persist(identity) => (identity, false),
            Step::Begin(identity) => (identity, true),
            other => {
                if reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
                    reported = Some(Instant::now());
                    report(&other, &silent, list);
                }
                sleep(INTERVAL).await;
                continue;
            }
        };
        if let Some(ensemble) = step.ensemble.as_ref().filter(|_| has_begun) {
            let provenance = Provenance {
                lineage: survey.lineage_of(ensemble.id),
                // Founders vote from the start.
                awaits_formation: ensemble.members.iter().all(|member| member.node != step.node),
                ..situation.provenance.clone()
            };
            succession::store(config, local, provenance).await?;
        }
        let identity = step.clone();
        directory = blocking(move || directory.persist_identity(identity).map(|()| directory)).await??;
        local.update(|situation| situation.identity = step.clone());
        bootstrap.persisted(step);
        if has_begun {
            tracing::info!(servers = list.0.len(), "joined ensemble");
            return Ok(directory);
        }
    }
}

/// Refuses a list that has a server under another id than its own. One without a list has no id.
fn check_ids(survey: &Survey, list: &Servers) -> Result<(), StartError> {
    for (server, address) in list.addresses() {
        let other = survey.answers.get(&address).map(|answer| &answer.introduction);
        if let Some(other) = other.filter(|other| other.server != server && !other.servers.is_empty()) {
            return Err(StartError::Ensemble(format!(
                "{address} identifies as server {}, but is listed as server {}: check --id and --servers",
                list.id_of(other.server),
                list.id_of(server)
            )));
        }
    }
    Ok(())
}

fn report(step: &Step, silent: &BTreeMap<String, ConnectionError>, list: &Servers) {
    match step {
        Step::Wait(missing) => {
            let why = |server: &u8| match silent.get_key_value(&list.0[server].peer_address()) {
                Some((address, why)) => format!("{} at {address}: {why}", list.id_of(*server)),
                None => format!("{}, which is not ready yet, or has no list", list.id_of(*server)),
            };
            let missing: Vec<String> = missing.iter().map(why).collect();
            tracing::info!(
                missing = missing.join("; "),
                "waiting for all servers: only the first start requires each of them"
            );
        }
        Step::ListMismatch(server) => {
            tracing::warn!(
                server = list.id_of(*server),
                "server list mismatch: --servers must be the same everywhere"
            );
        }
        Step::NotMember(server) => {
            tracing::warn!(
                server = list.id_of(*server),
                "not a member of that server's ensemble, or listed there at another address: use `reconfig`, or give all servers the same --servers"
            );
        }
        Step::Persist(_) | Step::Begin(_) => {}
    }
}
