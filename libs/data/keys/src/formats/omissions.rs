//! Warns of what an import drops.

use quorumkv_records::lines::{Omission, Record};
use quorumkv_records::text::shortened;

use super::Warn;

/// The kinds that were reported. Each is reported at its first key, before that is written.
pub struct Omissions {
    reported: Vec<Omission>,
    has_reported_ttl: bool,
    warn: Warn,
}

impl Omissions {
    /// Reports to `warn`.
    pub fn new(warn: Warn) -> Self {
        Self { reported: Vec::new(), has_reported_ttl: false, warn }
    }

    /// Warns of each kind that this record is the first to have.
    pub fn report(&mut self, record: &Record) {
        if record.ttl_ms.is_some() && !std::mem::replace(&mut self.has_reported_ttl, true) {
            (self.warn)(&format!(
                "{} is the first key with ttl_ms: such keys get new leases, which nobody renews",
                shortened(&record.key, 200)
            ));
        }
        for &omission in &record.omitted {
            if !self.reported.contains(&omission) {
                self.reported.push(omission);
                (self.warn)(&format!(
                    "{} is the first key with {}",
                    shortened(&record.key, 200),
                    consequence(omission)
                ));
            }
        }
    }
}

const fn consequence(omission: Omission) -> &'static str {
    match omission {
        Omission::Lease => {
            "a lease: an import drops leases, so such keys never expire; `kvd restore --from-etcd` keeps leases and \
             revisions, and so does `kvd restore` of a backup"
        }
        Omission::Session => {
            "a session: an import drops sessions, so such keys are no longer locked, and never expire"
        }
        Omission::Flags => "flags: an import drops them, because a key has only its value",
        Omission::Namespace => {
            "a namespace or a partition: an import drops them, so keys of one name replace each other"
        }
    }
}
