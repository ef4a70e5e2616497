//! Loads a server's certificates, users and secrets, and reloads them while it runs.

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use super::{Security, Shared};
use crate::acceptor::Acceptor;
use crate::audit::AuditLog;
use crate::connector::ClientTls;
use crate::files::{FileError, RELOAD_INTERVAL, Reloadable};
use crate::revoked::Revoked;
use crate::secret::{Secret, random};
use crate::settings::{Mode, Settings};
use crate::users::{Salts, Users};

const DAY: Duration = Duration::from_hours(24);

/// The content of a server's files. The parts reload independently, so that a broken certificate does not hold up
/// the removal of a user.
pub(super) struct Material {
    pub(super) acceptor: Option<Arc<Reloadable<Acceptor>>>,
    pub(super) revoked: Revoked,
    pub(super) to_nodes: Option<ClientTls>,
    pub(super) to_zookeeper: Option<ClientTls>,
    pub(super) zookeeper_secrets: Option<Reloadable<Vec<Secret>>>,
    pub(super) users: Option<Reloadable<Users>>,
    pub(super) salts: Salts,
    pub(super) audit_log: Option<AuditLog>,
}

impl Material {
    fn load(shared: &Shared) -> Result<Self, FileError> {
        let settings = &shared.settings;
        let identity = settings.cert.clone().zip(settings.key.clone());
        let revoked =
            settings.revocations.as_ref().map(|path| Revoked::open(path, settings.may_lack_revocations));
        let revoked = revoked.transpose()?.unwrap_or_default();
        let acceptor = identity.map(|(cert, key)| {
            let paths = [&settings.cert, &settings.key, &settings.ca, &settings.client_ca];
            let (settings, policy, revoked) = (settings.clone(), shared.policy.clone(), revoked.clone());
            Reloadable::in_parts(paths.into_iter().flatten().cloned(), move |previous, fault| {
                Acceptor::load((&cert, &key), &revoked, &settings, policy.as_ref(), previous, fault)
            })
        });
        let acceptor = acceptor.transpose()?.map(Arc::new);
        let client = |mode: Mode, ca: Option<&PathBuf>| {
            let ca = ca.filter(|_| mode != Mode::Off).cloned();
            ca.map(|ca| ClientTls::of_server(ca, acceptor.clone().map(|own| own as _))).transpose()
        };
        let zookeeper_secrets = settings
            .zookeeper
            .secret_file
            .clone()
            .map(|path| Reloadable::new([path.clone()], move |_| Secret::read_shared(&path)));
        let salts = Salts::new(&salt_key(settings));
        let users = settings.users.clone().map(|path| {
            let salts = salts.clone();
            Reloadable::new([path.clone()], move |previous| Users::read(&path, &salts, previous))
        });
        let audit_log = |path| AuditLog::open(path, Arc::clone(&shared.counters));
        Ok(Self {
            to_nodes: match (&shared.policy, acceptor.clone()) {
                (Some(policy), own)
                    if policy.is_for_nodes && (own.is_some() || settings.tls != Mode::Off) =>
                {
                    Some(ClientTls::with_policy(settings.ca.clone(), own.map(|own| own as _), policy)?)
                }
                _ => client(settings.tls, settings.ca.as_ref())?,
            },
            to_zookeeper: client(
                settings.zookeeper.tls,
                settings.zookeeper.ca.as_ref().or(settings.ca.as_ref()),
            )?,
            acceptor,
            revoked,
            zookeeper_secrets: zookeeper_secrets.transpose()?,
            users: users.transpose()?,
            salts,
            audit_log: settings.audit_log.as_deref().map(audit_log).transpose()?,
        })
    }

    /// What is wrong with the files, although they are in use.
    pub(super) fn warnings(&self) -> Vec<String> {
        let of_users = self.users.iter().flat_map(|users| users.get().warnings().to_vec());
        self.acceptor.iter().flat_map(|acceptor| acceptor.get().warnings()).chain(of_users).collect()
    }

    fn warn(&self) {
        for warning in self.warnings() {
            tracing::warn!("{warning}");
        }
    }

    pub(super) fn expiry(&self) -> Option<SystemTime> {
        self.acceptor.as_ref()?.get().expiry
    }
}

/// A secret that outlasts a restart, and that all nodes share if they can: salts that differ between nodes would
/// reveal that a name is unknown. Strangers see the salts, so it must not be one that a person has chosen.
fn salt_key(settings: &Settings) -> Vec<u8> {
    let read = |path: &Option<PathBuf>| fs::read(path.as_ref().filter(|path| path.is_file())?).ok();
    let is_generated = |bytes: &Vec<u8>| Secret::new(String::from_utf8_lossy(bytes).trim()).is_generated();
    let shared = read(&settings.zookeeper.secret_file).filter(is_generated);
    shared.or_else(|| read(&settings.key)).unwrap_or_else(|| random::<32>().to_vec())
}

impl Security {
    /// [`Self::new`] and [`Self::load`].
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn open(settings: Settings) -> Result<Self, FileError> {
        let security = Self::new(settings);
        security.load().map(|()| security)
    }

    /// Reads the files, unless that is done. A thread then reloads them every ten seconds.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn load(&self) -> Result<(), FileError> {
        if self.material().is_some() || self.0.material.set(Material::load(&self.0)?).is_err() {
            return Ok(());
        }
        if let Some(path) = self.settings().first_file() {
            let shared = Arc::downgrade(&self.0);
            let spawned = thread::Builder::new().name("reload".to_owned()).spawn(move || watch(&shared));
            spawned.map_err(|error| FileError::new(path, error))?;
        }
        Ok(())
    }

    /// Reloads the files that have changed, and reopens the audit log. A file that cannot be used is logged, and
    /// its previous content stays in use. It blocks.
    pub fn reload(&self) {
        let Some(material) = self.material() else { return };
        let results = [
            ("certificates", material.acceptor.as_deref().map(Reloadable::reload)),
            ("certificates", material.to_nodes.as_ref().map(ClientTls::reload)),
            ("certificates", material.to_zookeeper.as_ref().map(ClientTls::reload)),
            ("revocations", material.revoked.reload()),
            ("users", material.users.as_ref().map(Reloadable::reload)),
            ("ZooKeeper secret", material.zookeeper_secrets.as_ref().map(Reloadable::reload)),
        ];
        let has_changed = results.iter().any(|(_, result)| matches!(result, Some(Ok(true))));
        let mut reported = None;
        for (what, result) in results {
            let is_new = reported != Some(what);
            match result {
                None | Some(Ok(false)) => continue,
                Some(Ok(true)) => {
                    self.0.reloads.send_modify(|count| *count += 1);
                    if is_new {
                        tracing::info!("reloaded the {what}");
                    }
                }
                Some(Err(error)) if is_new => {
                    self.0.counters.failed_reloads.fetch_add(1, Relaxed);
                    tracing::error!("{error}; keeping the previous {what}");
                }
                Some(Err(_)) => {}
            }
            reported = Some(what);
        }
        if has_changed {
            material.warn();
        }
        if let Some(log) = &material.audit_log {
            log.reopen();
        }
    }
}

/// Runs until the last clone of the [`Security`] is dropped.
fn watch(shared: &Weak<Shared>) {
    let mut warned: Option<Instant> = None;
    while let Some(security) = shared.upgrade().map(Security) {
        security.reload();
        if let Some(material) = security.material()
            && warned.is_none_or(|warned| warned.elapsed() >= DAY)
        {
            warned = Some(Instant::now());
            material.warn();
        }
        drop(security);
        thread::sleep(RELOAD_INTERVAL);
    }
}
