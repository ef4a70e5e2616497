//! `kvd restore --from-etcd`: creates a new cluster from a running etcd (docs/guides/copy-etcd.md).
//!
//! A [`Preflight`] first names what will not work.
//! A [`Mirror`] copies the keys at one revision, and then applies etcd's later revisions as entries with the same
//! versions. The [`cut_over`] waits until nothing writes any more, and verifies the result.

mod access;
pub(crate) mod accounts;
mod checksum;
mod cut_over;
pub(crate) mod item;
mod mirror;
mod operator;
mod pages;
mod preflight;
mod report;
mod source;
mod watch;

use std::fmt::Arguments;
use std::io::{self, Write};
use std::time::SystemTime;

use kvd_recover::RestoreFlags;
use kvd_recover::bump;
use kvd_recover::loader;
use kvd_recover::new::{Inheritance, NewCluster};
use kvd_recover::sizes::Sizes;
use kvd_recover::target::{Operation, Target};
use kvd_state::State;
use quorumkv_protocol::history::Retention;
use quorumkv_zookeeper::HostPort;
use tokio::runtime::Runtime;

use crate::error::MoveError;
use crate::live_error::EtcdError;
use access::Access;
use cut_over::Copied;
use mirror::{Mirror, Pass};
use operator::Operator;
use preflight::Preflight;
use report::{Findings, Moved};
use source::Source;

/// Makes the first node of a new cluster from a running etcd. Returns the report.
///
/// # Errors
/// See [`MoveError`].
pub fn restore_cluster(flags: &RestoreFlags, address: Option<&HostPort>) -> Result<String, MoveError> {
    let access = Access::of(&flags.etcd)?;
    // Its threads receive the next page while this one writes to the state.
    let runtime = Runtime::new().map_err(MoveError::make)?;
    let mut source = runtime.block_on(Source::connect(access))?;
    let bump = flags.bump.unwrap_or_else(|| bump::default(SystemTime::now(), SystemTime::now()));
    bump::apply(runtime.block_on(source.revision())?, bump)?;
    let preflight = runtime.block_on(Preflight::run(&mut source, !flags.without_users))?;
    let text = if flags.etcd.dry_run {
        runtime.block_on(check(source, preflight, flags.json))?
    } else {
        for warning in preflight.warnings() {
            note(format_args!("warning: {warning}"));
        }
        let target = Target::claim(&flags.to, Operation::Restore)?;
        let (built, mut result) = (target.work_directory().join("new"), None);
        let made = NewCluster::make(&built, address, |state| {
            let (copied, findings, _) =
                result.insert(runtime.block_on(copy(source, preflight, state, flags))?);
            let skipped_to = bump::apply(copied.revision, bump)?;
            let inheritance =
                loader::inheritance(Some(Retention::default()), skipped_to, copied.leases.clone());
            Ok::<_, MoveError>(Inheritance { access: findings.preflight.records(), ..inheritance })
        })?;
        target.finish(&built)?;
        let (copied, findings, _) = result.expect("it was copied");
        let moved = Moved { findings, copied, bump, made };
        if flags.json { moved.json() } else { moved.text(&flags.to) }
    };
    Ok(text)
}

/// Reads all keys, and stores none. Returns the report.
async fn check(mut source: Source, preflight: Preflight, is_json: bool) -> Result<String, MoveError> {
    let Pass { keys, sizes, .. } = mirror::read_all(&mut source, None).await?;
    Ok(findings(&source, preflight, &sizes).report(keys, is_json))
}

async fn copy(
    source: Source,
    preflight: Preflight,
    state: &State,
    flags: &RestoreFlags,
) -> Result<(Copied, Findings, Sizes), MoveError> {
    // It listens from the start, because the signal would otherwise end the process.
    let operator = flags.etcd.follow.then(Operator::listen).transpose().map_err(MoveError::make)?;
    let mut mirror = Mirror::begin(source, state).await?;
    if let Some(operator) = operator {
        if let Some(warning) = mirror.sizes.warning() {
            note(format_args!("warning: {warning}"));
        }
        cut_over::follow(&mut mirror, operator).await?;
    }
    let (copied, accounts) = cut_over::finish(&mut mirror, &flags.etcd).await?;
    Ok((copied, findings(&mirror.source, preflight.with(accounts)?, &mirror.sizes), mirror.sizes))
}

fn findings(source: &Source, preflight: Preflight, sizes: &Sizes) -> Findings {
    let warnings = preflight.warnings().into_iter().chain(sizes.warning()).collect();
    Findings { cluster: format!("{:x}", source.cluster()), preflight, warnings }
}

/// Tells the operator what happens.
fn note(line: Arguments<'_>) {
    // Stderr may be closed.
    let _ = writeln!(io::stderr(), "kvd: {line}");
}
