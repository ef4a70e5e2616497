//! Warns of what an import drops.

use quorumkv_records::lines::{Omission, Record};

use crate::output::shortened;
use crate::warnings::warn;

/// The kinds that were reported. Each is reported at its first key, before that is written.
#[derive(Default)]
pub(crate) struct Omissions(Vec<Omission>);

impl Omissions {
    pub(crate) fn report(&mut self, record: &Record) {
        for &omission in &record.omitted {
            if !self.0.contains(&omission) {
                self.0.push(omission);
                warn(&format!(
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
