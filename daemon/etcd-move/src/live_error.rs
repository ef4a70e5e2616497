//! The reasons for which etcd is not copied.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorumkv_etcd::status::{Code, Status};
use quorumkv_protocol::{LeaseId, Version};
use quorumkv_secure::FileError;
use thiserror::Error;

/// Why etcd was not copied.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum EtcdError {
    /// The flags do not fit together.
    #[error("{0}")]
    Usage(String),
    /// The file of a certificate or a key cannot be read.
    #[error("cannot read {path} ({flag}): {source}")]
    File {
        /// The flag that names it.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The certificates cannot be used.
    #[error("{0}: check --cacert, --cert and --key")]
    Tls(#[from] FileError),
    /// No endpoint serves. The text has the reason for each of them.
    #[error("cannot reach etcd: {0}")]
    Unreachable(String),
    /// etcd does not accept the user.
    #[error(
        "etcd refuses access ({0}): give --user or --cert for a user who may read all keys, such as root"
    )]
    Denied(Status),
    /// etcd refuses a request for another reason.
    #[error("etcd refuses a request: {0}")]
    Refused(Status),
    /// The endpoints are not of one cluster.
    #[error(
        "{0} belongs to another cluster of etcd than the endpoints before it: name the members of one cluster"
    )]
    OtherCluster(String),
    /// etcd's responses contradict each other.
    #[error("etcd's data is inconsistent: {0}. Compare its members with `etcdctl endpoint hashkv --cluster`")]
    Inconsistent(String),
    /// Some keys exceed kvd's limits.
    #[error(
        "kvd cannot hold {0} of etcd's keys, which are named above: change or delete them, and run this again"
    )]
    Unfit(u64),
    /// Some users, roles or rights would be lost.
    #[error(
        "kvd cannot carry all of etcd's users and roles ({0}): correct this with etcd running, and try again. \
         `kvd restore --without-users` leaves all of them out"
    )]
    UnfitAccounts(String),
    /// A key has a lease that etcd does not know.
    #[error(
        "the key {key} has the lease {lease}, which does not exist in etcd: put the key again, or delete it"
    )]
    Orphan {
        /// The key.
        key: String,
        /// The key's lease.
        lease: LeaseId,
    },
    /// No copy got through before etcd compacted its revision.
    #[error(
        "etcd compacted its history during each of {0} copies: stop the writers first, or let etcd keep its history \
         for longer than a copy takes"
    )]
    Outrun(u32),
    /// The writers were not stopped.
    #[error(
        "etcd is still being written to after {waited:.0?} of waiting, at revision {revision} ({last}), so a copy \
         would lose writes: stop all writers and run this again, or use --follow to copy while they run"
    )]
    StillWritten {
        /// The time since the copy was complete.
        waited: Duration,
        /// etcd's revision.
        revision: Version,
        /// The last write.
        last: String,
    },
    /// The copy is not equal to etcd.
    #[error(
        "the copy differs from etcd at revision {revision}: it has {found}, and etcd has {expected}. Compare etcd's \
         members with `etcdctl endpoint hashkv --cluster`, and run this again with one endpoint"
    )]
    Mismatch {
        /// The revision that was compared.
        revision: Version,
        /// A summary of the keys in the copy.
        found: String,
        /// A summary of the keys in etcd.
        expected: String,
    },
}

impl EtcdError {
    /// The exit code, with the meaning that it has for kvctl (docs/reference/output.md).
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(_) | Self::Inconsistent(_) | Self::Orphan { .. } | Self::Mismatch { .. } => 1,
            Self::Usage(_) | Self::File { .. } | Self::Tls(_) | Self::OtherCluster(_) => 2,
            Self::Outrun(_) | Self::StillWritten { .. } => 4,
            Self::Unreachable(_) => 5,
            Self::Denied(_) => 8,
            Self::Unfit(_) | Self::UnfitAccounts(_) => 9,
        }
    }
}

impl From<Status> for EtcdError {
    fn from(status: Status) -> Self {
        // etcd reports these two as invalid arguments.
        let is_login =
            ["user name is empty", "authentication failed"].iter().any(|text| status.message.contains(text));
        if is_login || matches!(status.code, Code::PermissionDenied | Code::Unauthenticated) {
            Self::Denied(status)
        } else {
            Self::Refused(status)
        }
    }
}
