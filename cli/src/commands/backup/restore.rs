//! Restore: writes a backup into a cluster that is empty, or that may be changed.

use std::time::Duration;

use bytes::Bytes;
use quorumkv_client::{Client, Consistency, ScanOptions};
use serde::Serialize;

use super::{RestoreArguments, check};
use crate::checkpoint::{Checkpoint, Mark as Progress};
use crate::commands::{import, transfer};
use crate::exit::{Code, Failure};
use crate::invocation::{Import, Input, with_suffix};
use crate::output::{Format, Output};

/// The most writes in flight.
const WINDOW: usize = 256;

pub(crate) async fn run(
    client: &Client,
    arguments: RestoreArguments,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    let RestoreArguments { file, merge, checkpoint } = arguments;
    if file.as_os_str() == "-" {
        let refused =
            Failure::new(Code::Usage, "a backup is read twice, first to check it, and stdin cannot be");
        return Err(refused.advise("name a file"));
    }
    let path = checkpoint.unwrap_or_else(|| with_suffix(&file, ".progress"));
    let name = file.display().to_string();
    let input = Input::File(file);
    let backup = check::check(&input)?;
    let cluster = transfer::cluster_id(client, timeout).await?;
    let whole = backup.whole.expect("the last line of a backup has it");
    let checkpoint = Checkpoint::new(path.clone());
    match checkpoint.load(&cluster)? {
        Some(mark) if mark.backup.as_ref() != Some(&whole.checksum) => {
            return Err(checkpoint.unfit("belongs to another restore"));
        }
        Some(mark) => {
            let message = format!("goes on after line {}, where an earlier restore has stopped", mark.lines);
            Failure::new(Code::Other, message).print_warning();
        }
        None if !merge && !is_empty(client, timeout).await? => {
            return Err(Failure::new(Code::PreconditionFailed, "the cluster has keys, and nothing was changed")
                .advise(
                    "restore into an empty one, or use --merge, which replaces the keys that the backup has and keeps all others",
                ));
        }
        None => {
            // After an interruption the cluster is no longer empty, and this says why.
            let backup = Some(whole.checksum.clone());
            checkpoint.save(&Progress { cluster, lines: 0, crc32c: 0, backup })?;
        }
    }
    let import = Import { input, checkpoint: Some(path), window: WINDOW };
    import::write_all(client, import, import::Kind::Backup, timeout).await?;
    match output.format {
        Format::Table => output.line(&format!("restored {} records from {name}", whole.records)),
        Format::Raw => output.line(&whole.records),
        Format::Json => output.json(&RestoredJson { file: &name, records: &whole.records }),
    }
}

/// The result of a restore.
#[derive(Serialize)]
struct RestoredJson<'a> {
    file: &'a str,
    records: &'a str,
}

async fn is_empty(client: &Client, timeout: Duration) -> Result<bool, Failure> {
    let options = ScanOptions { after: None, limit: 1, consistency: Consistency::Quorum };
    let page = transfer::page(client, &Bytes::new(), &options, timeout).await?;
    Ok(page.items.is_empty())
}
