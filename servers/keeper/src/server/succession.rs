//! Probes the other servers for the [rules of succession](Situation::decide), and carries out their verdicts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_links::Dialer;
use quorumkv_links::frames::HELLO_TIMEOUT;
use tokio::time::{sleep, timeout};

use super::bootstrap::{INTERVAL, REPORT_INTERVAL};
use super::peers::{LocalServer, survey};
use super::{Config, StartError, blocking};
use crate::core::ensemble::{EnsembleConfig, Holdings, Obstacle, Provenance, Situation, Verdict};
use crate::storage::{Directory, Old, OpenError, RescuePlan, Storage};

/// How long a silent server delays the start of a member.
const START_PATIENCE: Duration = Duration::from_secs(2);

/// The interval between probes while a running server misses another.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Carries out `--rescue`. Returns whether its source was rescued before, and this directory is empty.
pub(super) async fn rescue(config: &Config, dialer: &Dialer) -> Result<bool, StartError> {
    let Some(from) = &config.rescue else { return Ok(false) };
    let (source, dir, options) = (from.clone(), config.data_dir.clone(), config.storage.clone());
    match blocking(move || RescuePlan::new(&source, &dir, &options)).await?? {
        RescuePlan::Done => Ok(false),
        RescuePlan::Spent if config.ensemble.as_ref().is_none_or(EnsembleConfig::has_no_other_voter) => {
            Err(RescuePlan::spent(from).into())
        }
        RescuePlan::Spent => {
            tracing::warn!("{}", RescuePlan::spent(from));
            Ok(true)
        }
        RescuePlan::Due(rescue) => {
            let mut contacts = rescue.situation.contacts();
            contacts.extend(config.ensemble.iter().flat_map(|list| list.servers.addresses().into_values()));
            let (survey, _) = survey(dialer, contacts, HELLO_TIMEOUT).await;
            if let Some(at) = rescue.situation.rescue_objector(&survey) {
                return Err(OpenError::Rescue(format!(
                    "the ensemble still runs with a quorum, or has a successor, at {at}: remove the flag to join it, or stop its servers first"
                )).into());
            }
            let (options, slot) = (config.storage.clone(), config.slot());
            blocking(move || rescue.run(&options, slot)).await??;
            Ok(false)
        }
    }
}

/// Waits until the data may be served, and returns its storage. `None`: it was replaced, so start again.
pub(super) async fn settle(
    config: &Config,
    local: &LocalServer,
    dialer: &Dialer,
    storage: Storage,
    holdings: Holdings,
) -> Result<Option<Storage>, StartError> {
    local.update(|situation| situation.loaded(&holdings));
    let (holdings, mut reported) = (Arc::new(holdings), None);
    loop {
        let situation = local.situation();
        let may_shrink = situation.is_listed_alone() && !situation.is_sole_voter();
        let patience = if may_shrink { HELLO_TIMEOUT } else { START_PATIENCE };
        let (survey, _) = survey(dialer, situation.contacts(), patience).await;
        let (held, is_confirmed) = (Arc::clone(&holdings), situation.is_confirmed_by(&survey));
        let witnesses = survey.answers.keys().cloned().collect();
        let (verdict, survey) = blocking(move || (situation.decide(&survey, &held), survey)).await?;
        match verdict {
            Verdict::Serve => {
                local.witnesses.surveyed(&survey, BTreeSet::new());
                local.count(dialer, witnesses, is_confirmed).await;
                return Ok(Some(storage));
            }
            Verdict::Store(provenance) => {
                if provenance.awaits_all_voters && !provenance.is_older_copy {
                    tracing::warn!(
                        "no quorum is left without older copies of data directories: the ensemble continues from the newest data on any voter, and what was written after it is lost"
                    );
                    local.catch_up(survey).await;
                }
                store(config, local, provenance).await?;
            }
            Verdict::Wait(obstacle) => {
                report(obstacle, &mut reported);
                sleep(INTERVAL).await;
            }
            Verdict::Refuse(obstacle) => {
                blocking(move || storage.close()).await?;
                return Err(StartError::Ensemble(obstacle.to_string()));
            }
            verdict @ (Verdict::Shrink | Verdict::Rejoin) => {
                let (config, situation) = (config.clone(), local.situation());
                let replace = move || {
                    storage.close();
                    if verdict == Verdict::Shrink {
                        shrink(&config, &situation, &holdings)
                    } else {
                        rejoin(&config, &situation)
                    }
                };
                blocking(replace).await??;
                return Ok(None);
            }
        }
    }
}

/// Returns when a running server has to stop, and to [settle] its data again.
pub(super) async fn watch(local: &LocalServer, dialer: &Dialer) {
    loop {
        let _ = timeout(WATCH_INTERVAL, local.witnesses.due()).await;
        let waiting = local.witnesses.waiting();
        if local.misses_servers() || !waiting.is_empty() {
            let (survey, _) = survey(dialer, local.situation().contacts(), START_PATIENCE).await;
            if local.situation().must_stop(&survey) {
                return tracing::warn!(
                    "stopped serving, to compare this server's data with that of the others"
                );
            }
            local.witnesses.surveyed(&survey, waiting);
        }
    }
}

/// Persists a provenance, and then shows it to peers.
pub(super) async fn store(
    config: &Config,
    local: &LocalServer,
    provenance: Provenance,
) -> Result<(), StartError> {
    if local.situation().provenance != provenance {
        let (dir, faults, stored) =
            (config.data_dir.clone(), config.storage.faults.clone(), provenance.clone());
        blocking(move || stored.write(&dir, &faults)).await?.map_err(OpenError::from)?;
        local.update(|situation| situation.provenance = provenance);
    }
    Ok(())
}

fn shrink(config: &Config, situation: &Situation, holdings: &Holdings) -> Result<(), OpenError> {
    tracing::warn!(
        zxid = format_args!("{:#x}", holdings.state().tree.last_zxid()),
        "shrinking the ensemble to this server, because no other is listed or runs: it lacks any writes that the others have taken without it"
    );
    Directory::shrink(&config.data_dir, &config.storage, config.slot(), situation, holdings)
}

fn rejoin(config: &Config, situation: &Situation) -> Result<(), OpenError> {
    if situation.provenance.is_candidate {
        tracing::info!(
            "the others have begun with a restored tree, or one that is no older: joining them without this server's"
        );
    } else {
        tracing::info!(
            "this server has nothing that the others lack, and no place in their ensemble: joining as a new one"
        );
    }
    let old =
        if situation.is_empty() || situation.provenance.is_candidate { Old::Discard } else { Old::Keep };
    Directory::reset(&config.data_dir, &config.storage, config.slot(), &situation.rejoining(), old)
}

fn report(obstacle: Obstacle, last: &mut Option<(Obstacle, Instant)>) {
    if last.as_ref().is_some_and(|(last, at)| *last == obstacle && at.elapsed() < REPORT_INTERVAL) {
        return;
    }
    match obstacle {
        Obstacle::Pending(_) if last.as_ref().is_none_or(|(last, _)| *last != obstacle) => {
            tracing::info!("{obstacle}");
        }
        Obstacle::Pending(_) | Obstacle::Retired => tracing::warn!("{obstacle}"),
        _ => tracing::error!("{obstacle}"),
    }
    *last = Some((obstacle, Instant::now()));
}
