//! Bad input for a coordination server. It gets ZooKeeper's error or a closed connection, and no other client
//! notices.

mod healthy_client;
mod many_sessions;
mod packets;
mod slow;

use anyhow::{Result, ensure};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::probe::resident_bytes;

/// Memory that keeperd may have in use while and after it is sent bad things, in MiB.
const MAX_MIB: u64 = 256;

/// Checks that keeperd lives, and that its memory is bounded.
fn check(keeperd: &mut Keeperd) -> Result<()> {
    keeperd.check_running()?;
    let mib = resident_bytes(keeperd.pid()?)? >> 20;
    ensure!(mib <= MAX_MIB, "keeperd has {mib} MiB in use");
    Ok(())
}
