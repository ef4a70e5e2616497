//! `kvd restore --from-etcd`: creates a new cluster from a running etcd (docs/moving.md).
//!
//! A [`Mirror`] copies the keys at one revision, and then applies etcd's later revisions as entries with the same
//! versions. The [`cut_over`] waits until nothing writes any more, and verifies the result.

mod access;
mod checksum;
mod cut_over;
mod error;
mod item;
mod mirror;
mod operator;
mod pages;
mod source;
mod watch;

use std::fmt::Arguments;
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use quorumkv_protocol::history::Retention;
use quorumkv_state::State;
use serde_json::json;
use tokio::runtime::Runtime;

pub use error::EtcdError;

use super::flags::RestoreFlags;
use super::new::NewCluster;
use super::target::{Operation, Target};
use super::{RecoverError, bump, loader};
use crate::coordination::HostPort;
use access::Access;
use cut_over::Copied;
use mirror::Mirror;
use operator::Operator;
use source::Source;

/// Makes the first node of a new cluster from etcd.
pub(super) fn restore(flags: &RestoreFlags, address: Option<&HostPort>) -> Result<(), RecoverError> {
    let access = Access::of(&flags.etcd)?;
    // Its threads receive the next page while this one writes to the state.
    let runtime = Runtime::new().map_err(RecoverError::make)?;
    let mut source = runtime.block_on(Source::connect(access))?;
    let bump = flags.bump.unwrap_or_else(|| bump::default(SystemTime::now(), SystemTime::now()));
    bump::apply(runtime.block_on(source.revision())?, bump)?;
    let target = Target::claim(&flags.to, Operation::Restore)?;
    let built = target.work_directory().join("new");
    let (cluster, mut copied) = (format!("{:x}", source.cluster()), None);
    let made = NewCluster::make(&built, address, |state| {
        let copied = copied.insert(runtime.block_on(copy(source, state, flags))?);
        let skipped_to = bump::apply(copied.revision, bump)?;
        Ok(loader::inheritance(Some(Retention::default()), skipped_to, copied.leases.clone()))
    })?;
    target.finish(&built)?;
    let moved = Moved { cluster, copied: copied.expect("it was copied"), bump, made };
    let text = if flags.json { moved.json() } else { moved.text(&flags.to) };
    writeln!(io::stdout(), "{text}").map_err(RecoverError::Output)
}

async fn copy(source: Source, state: &State, flags: &RestoreFlags) -> Result<Copied, RecoverError> {
    // It listens from the start, because the signal would otherwise end the process.
    let operator = flags.etcd.follow.then(Operator::listen).transpose().map_err(RecoverError::make)?;
    let mut mirror = Mirror::begin(source, state).await?;
    if let Some(operator) = operator {
        cut_over::follow(&mut mirror, operator).await?;
    }
    cut_over::finish(&mut mirror, &flags.etcd).await
}

/// Tells the operator what happens.
fn note(line: Arguments<'_>) {
    // Stderr may be closed.
    let _ = writeln!(io::stderr(), "kvd: {line}");
}

/// The result of a move.
struct Moved {
    /// etcd's id of its cluster.
    cluster: String,
    copied: Copied,
    bump: u64,
    made: NewCluster,
}

impl Moved {
    fn text(&self, to: &Path) -> String {
        let Self { cluster, copied, bump, made } = self;
        let Copied { revision, keys, leases, verified, checksum, quiet } = copied;
        let expired = match checksum.keys() - keys {
            0 => String::new(),
            expired => format!("; {expired} of them expired afterwards"),
        };
        format!(
            "restored: {keys} keys and {} leases of etcd's cluster {cluster} at revision {revision}\n\
             verified: both have {} keys with checksum {checksum} at revision {verified}{expired}; nothing wrote \
             to etcd in the last {:.1} s\n\
             {}\n\
             next: stop etcd, because later writes to it are not copied. Start kvd with {} and --etcd-listen, and \
             point the clients at it; then add nodes with empty directories: `kvctl member add HOST:PORT`.",
            leases.len(),
            checksum.keys(),
            quiet.as_secs_f64(),
            made.summary(*bump, to),
            made.flags(to),
        )
    }

    fn json(&self) -> String {
        let Copied { revision, keys, leases, verified, checksum, .. } = &self.copied;
        json!({
            "etcd": {
                "cluster": self.cluster,
                "revision": revision.to_string(),
                "keys": keys.to_string(),
                "leases": leases.len().to_string(),
            },
            "verified": {
                "revision": verified.to_string(),
                "keys": checksum.keys().to_string(),
                "checksum": checksum.to_string(),
            },
            "bump": self.bump.to_string(),
            "made": self.made.json(),
        })
        .to_string()
    }
}
