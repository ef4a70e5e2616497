//! The result of a move, or of its check.

use std::path::Path;

use kvd_recover::new::NewCluster;
use serde_json::json;

use super::cut_over::Copied;
use super::preflight::Preflight;

const HISTORY: &str =
    "history: etcd's is not copied, so watches and reads of earlier revisions fail as compacted";

/// The facts about etcd that are known before a cluster is created.
pub(super) struct Findings {
    /// etcd's id of its cluster.
    pub(super) cluster: String,
    pub(super) preflight: Preflight,
    pub(super) warnings: Vec<String>,
}

impl Findings {
    /// The report of `--dry-run`.
    pub(super) fn report(&self, keys: u64, is_json: bool) -> String {
        let Self { cluster, preflight, warnings } = self;
        if is_json {
            let etcd = json!({ "cluster": cluster, "keys": keys.to_string() });
            return json!({ "etcd": etcd, "access": preflight.json(), "warnings": warnings, "made": null })
                .to_string();
        }
        format!(
            "checked: {keys} keys of etcd's cluster {cluster}\n{}\nnothing was made: leave out --dry-run",
            self.text()
        )
    }

    fn text(&self) -> String {
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        self.preflight
            .text()
            .into_iter()
            .chain([HISTORY.to_owned()])
            .chain(warnings)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// The result of a move.
pub(super) struct Moved {
    pub(super) findings: Findings,
    pub(super) copied: Copied,
    pub(super) bump: u64,
    pub(super) made: NewCluster,
}

impl Moved {
    pub(super) fn text(&self, to: &Path) -> String {
        let Self { findings: findings @ Findings { cluster, .. }, copied, bump, made } = self;
        let Copied { revision, keys, leases, verified, checksum, quiet } = copied;
        let expired = match checksum.keys() - keys {
            0 => String::new(),
            expired => format!("; {expired} of them expired afterwards"),
        };
        format!(
            "restored: {keys} keys and {} leases of etcd's cluster {cluster} at revision {revision}\n\
             verified: both have {} keys with checksum {checksum} at revision {verified}{expired}; nothing wrote \
             to etcd in the last {:.1} s\n\
             {}\n{}\n\
             next: stop etcd, because later writes to it are not copied. Start kvd with {} and --etcd-listen, and \
             point the clients at it; then add nodes with empty directories: `kvctl member add HOST:PORT`.",
            leases.len(),
            checksum.keys(),
            quiet.as_secs_f64(),
            findings.text(),
            made.summary(*bump, to),
            made.flags(to),
        )
    }

    pub(super) fn json(&self) -> String {
        let Copied { revision, keys, leases, verified, checksum, .. } = &self.copied;
        json!({
            "etcd": {
                "cluster": self.findings.cluster,
                "revision": revision.to_string(),
                "keys": keys.to_string(),
                "leases": leases.len().to_string(),
            },
            "verified": {
                "revision": verified.to_string(),
                "keys": checksum.keys().to_string(),
                "checksum": checksum.to_string(),
            },
            "access": self.findings.preflight.json(),
            "warnings": self.findings.warnings,
            "bump": self.bump.to_string(),
            "made": self.made.json(),
        })
        .to_string()
    }
}
