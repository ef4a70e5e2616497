//! etcd's `--force-new-cluster`: `kvd recover` of one directory onto itself.

use std::path::Path;
use std::slice;
use std::time::SystemTime;

use quorumkv_protocol::EntryId;
use quorumkv_protocol::membership::Configuration;

use crate::RecoverError;
use crate::bump;
use crate::copy;
use crate::membership_of;
use crate::new::NewCluster;
use crate::parse_address;
use crate::replacement::{self, Replacement};
use crate::salvage::Salvage;
use crate::survivor::Survivor;

/// Makes the node of a closed directory the only member of a new cluster. Does nothing if it has no cluster or is
/// alone already, because the flag is often left on. `check_empty` may refuse a node that has received nothing.
///
/// # Errors
/// See [`RecoverError`].
pub fn in_place<E: From<RecoverError>>(
    kvd_dir: &Path,
    address: &str,
    check_empty: impl FnOnce() -> Result<(), E>,
) -> Result<(), E> {
    replacement::complete(kvd_dir)?;
    if membership_of(kvd_dir)?.is_none() {
        return Ok(());
    }
    let survivor = Survivor::open(kvd_dir, &kvd_dir.with_file_name("."))?;
    let Configuration { voters, learners, .. } =
        survivor.configurations().pop().unwrap_or(Configuration::UNKNOWN);
    if voters.is_empty() || survivor.last == EntryId::ZERO {
        check_empty()?;
    }
    if voters.iter().chain(&learners).all(|member| member.node == survivor.node) {
        return Ok(());
    }
    // The replacement deletes the log, and with it the writes that could still be salvaged from it.
    if let Some(why) = &survivor.log_lost {
        let reason = format!(
            "{why}. Use --force-new-cluster on another member. To give up the writes after the state's last entry, \
             run `kvd recover`, which leaves this directory as it is"
        );
        return Err(RecoverError::Log { path: kvd_dir.to_owned(), reason }.into());
    }
    survivor.check_trusted()?;
    let salvage = Salvage::of(&survivor, &[])?;
    salvage.iter().try_for_each(|salvage| salvage.check_complete(&survivor))?;
    let last = survivor.last_version();
    tracing::warn!(%last, "making a new cluster of this node alone: writes that only other members have are lost");
    let skipped_to = bump::apply(last, bump::default(survivor.written, SystemTime::now()))?;
    let replacement = Replacement::begin(kvd_dir)?;
    NewCluster::make(&replacement.path(), Some(&parse_address(address)?), |state| {
        copy::fill(state, &survivor, slice::from_ref(&survivor), salvage.as_ref(), skipped_to)
    })?;
    drop(survivor);
    Ok(replacement.commit()?)
}
