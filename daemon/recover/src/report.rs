//! Reports what is kept, and what may be lost.

use std::fmt::Write as _;
use std::path::Path;

use bytes::Bytes;
use quorumkv_protocol::membership::Configuration;
use quorumkv_records::text::text_or_base64;
use serde_json::{Value, json};

use crate::RecoverError;
use crate::new::{NewCluster, OPEN};
use crate::salvage::Salvage;
use crate::survivor::Survivor;

/// The findings in the given directories.
pub(crate) struct Report<'a> {
    survivors: &'a [Survivor],
    best: &'a Survivor,
    /// Present if the best state has bad blocks.
    salvage: Option<&'a Salvage<'a>>,
    /// The configurations in which the best log was, or may have been, committed. The newest is last.
    configurations: Vec<Configuration>,
    /// The number of versions that the new cluster skips.
    bump: u64,
}

impl<'a> Report<'a> {
    pub(crate) fn new(
        survivors: &'a [Survivor],
        best: &'a Survivor,
        salvage: Option<&'a Salvage<'a>>,
        bump: u64,
    ) -> Self {
        Self { survivors, best, salvage, configurations: best.configurations(), bump }
    }

    /// The newest configuration of the best log, which is in effect.
    fn latest(&self) -> &Configuration {
        self.configurations.last().expect("the state has one")
    }

    /// The voters of a configuration whose logs are given, with everything that they have voted for.
    fn present(&self, configuration: &Configuration) -> usize {
        let is_whole = |one: &Survivor| one.log_lost.is_none() && !one.is_older_copy;
        let is_here = |voter| self.survivors.iter().any(|one| one.node == voter && is_whole(one));
        configuration.count(is_here)
    }

    /// The voters of the newest configuration whose directories are given.
    pub(crate) fn present_voters(&self) -> usize {
        self.latest().count(|voter| self.survivors.iter().any(|one| one.node == voter))
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.present(self.latest()) >= self.latest().quorum()
    }

    pub(crate) fn quorum_error(&self) -> RecoverError {
        let latest = self.latest();
        RecoverError::Quorum {
            present: self.present(latest),
            voters: latest.voters.len(),
            quorum: latest.quorum(),
        }
    }

    /// Whether no quorum can have committed anything without one of the given nodes.
    fn loses_nothing(&self) -> bool {
        self.configurations.iter().all(|configuration| {
            configuration.voters.len() - self.present(configuration) < configuration.quorum()
        })
    }

    /// The human-readable report.
    pub(crate) fn text(&self, made: Option<&NewCluster>, to: &Path, is_for_etcd: bool) -> String {
        let last = match made {
            Some(made) if is_for_etcd => format!(
                "{}\nnext: start one member with `kvd etcd --data-dir {}`, its usual flags, and only itself in \
                 --initial-cluster; then add the others with `etcdctl member add`, and start them with empty \
                 directories. Do not start members of the old cluster {}.",
                made.summary(self.bump, to),
                to.display(),
                self.best.cluster
            ),
            Some(made) => made.text(self.bump, to, &self.best.cluster.to_string()),
            None => "nothing was made: leave out --dry-run".to_owned(),
        };
        self.findings() + &last
    }

    /// The report without its last lines, which say what was made.
    pub(crate) fn findings(&self) -> String {
        let best = self.best;
        let mut text = String::new();
        for survivor in self.survivors {
            let is_best = if std::ptr::eq(survivor, best) { "best" } else { "    " };
            let log = match &survivor.log_lost {
                Some(why) if survivor.last != survivor.applied => {
                    format!("log only to {}: {why}", survivor.last)
                }
                Some(why) => format!("its log cannot be used: {why}"),
                None => format!("log to {}", survivor.last),
            };
            let doubt =
                survivor.state_doubt.as_ref().map_or(String::new(), |why| format!(", damaged: {why}"));
            let age = if survivor.is_older_copy { "; an older copy, which counts as missing" } else { "" };
            let _ = writeln!(
                text,
                "{is_best}  {} (node {}): {log}, state to {}{doubt}{age}",
                survivor.path.display(),
                survivor.node,
                survivor.applied
            );
        }
        let _ = writeln!(text, "kept: {}", self.kept());
        let _ = writeln!(text, "may be lost: {}", self.lost());
        if let Some(salvage) = self.salvage {
            let _ =
                writeln!(text, "repaired: {} keys, from the log or from other directories", salvage.found());
            if salvage.is_meta_lost {
                text.push_str(
                    "lost metadata: leases, users, the requirement to log in and the history setting may be missing or \
                     outdated; check them before clients connect\n",
                );
            }
            for key in salvage.keys.keys() {
                let _ = writeln!(text, "lost key: \"{}\"", key.escape_ascii());
            }
            for (from, to) in &salvage.ranges {
                let (from, to) = (from.escape_ascii(), to.escape_ascii());
                let _ = writeln!(text, "lost range: keys from \"{from}\" to before \"{to}\" may be missing");
            }
        }
        if let Some((users, roles)) = self.users_and_roles() {
            let _ = writeln!(
                text,
                "users: {users} users and {roles} roles are as they were at version {}; repeat later removals and \
                 changes of secrets",
                best.last_version()
            );
            if !best.access().settings().is_some_and(|settings| settings.auth_enabled) {
                let _ = writeln!(text, "warning: {OPEN}");
            }
        }
        text
    }

    /// The numbers of users and roles that are kept, if there are any.
    fn users_and_roles(&self) -> Option<(usize, usize)> {
        let access = self.best.access();
        (!access.is_empty()).then(|| (access.users().count(), access.roles().count()))
    }

    fn kept(&self) -> String {
        let (applied, last) = (self.best.state.version(), self.best.last_version());
        if applied == last {
            format!("versions up to {last}, all of them committed")
        } else {
            format!(
                "versions up to {last}; up to {applied} they are known to be committed, those after it may be writes that were \
                 never acknowledged"
            )
        }
    }

    fn lost(&self) -> String {
        let latest = self.latest();
        let (voters, present, quorum) = (latest.voters.len(), self.present(latest), latest.quorum());
        let missing = match voters - present {
            0 => "none is missing".to_owned(),
            1 => "1 is missing or incomplete".to_owned(),
            missing => format!("{missing} are missing or incomplete"),
        };
        if self.loses_nothing() {
            let but =
                if self.salvage.is_none_or(Salvage::is_complete) { "" } else { ", except as listed below" };
            format!("nothing that was acknowledged{but}: that took {quorum} of {voters} nodes, and {missing}")
        } else {
            format!(
                "every version after {}: a write was acknowledged when {quorum} of {voters} nodes had it, and {missing}",
                self.best.last_version()
            )
        }
    }

    /// The report for programs.
    pub(crate) fn json(&self, made: Option<&NewCluster>) -> String {
        let best = self.best;
        let survivors: Vec<Value> = self
            .survivors
            .iter()
            .map(|survivor| {
                json!({
                    "directory": survivor.path.display().to_string(),
                    "node": survivor.node.to_string(),
                    "last": survivor.last_version().to_string(),
                    "applied": survivor.state.version().to_string(),
                    "log_lost": survivor.log_lost,
                    "state_damaged": survivor.state_doubt,
                    "best": std::ptr::eq(survivor, best),
                })
            })
            .collect();
        let latest = self.latest();
        let lost_after = (!self.loses_nothing()).then(|| best.last_version().to_string());
        let (users, roles) = self.users_and_roles().unwrap_or_default();
        let keys = self.salvage.iter().flat_map(|it| it.keys.keys()).map(|key| named([("key", key)]));
        let ranges = self
            .salvage
            .iter()
            .flat_map(|it| &it.ranges)
            .map(|(from, to)| named([("from", from), ("to", to)]));
        json!({
            "old_cluster": best.cluster.to_string(),
            "survivors": survivors,
            "voters": latest.voters.len(),
            "voters_present": self.present(latest),
            "kept_to": best.last_version().to_string(),
            "committed_to": best.state.version().to_string(),
            "may_be_lost_after": lost_after,
            "repaired_keys": self.salvage.map_or(0, Salvage::found),
            "lost_metadata": best.is_meta_lost,
            "lost_keys": keys.collect::<Value>(),
            "lost_ranges": ranges.collect::<Value>(),
            "users": users,
            "roles": roles,
            "bump": self.bump.to_string(),
            "made": made.map(NewCluster::json),
        })
        .to_string()
    }
}

/// An object with these keys of the store. One that is not text is in the member `NAME_base64`.
fn named<const N: usize>(keys: [(&str, &Bytes); N]) -> Value {
    let member = |(name, key): (&str, &Bytes)| match text_or_base64(key) {
        (Some(text), _) => (name.to_owned(), json!(text)),
        (None, encoded) => (format!("{name}_base64"), json!(encoded)),
    };
    Value::Object(keys.into_iter().map(member).collect())
}
