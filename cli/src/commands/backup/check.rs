//! Reads a whole backup and verifies its checksums.

use std::io::Read;

use quorumkv_client::Lease;
use quorumkv_records::backup::{BackupError, Item, Reader, Summary};

use crate::commands::transfer;
use crate::exit::{Code, Failure};

/// Reads the input, which has `size` bytes if known. Returns the last line of an intact backup, and its leases.
pub(super) fn check(
    name: &str,
    input: impl Read + Send,
    size: Option<u64>,
) -> Result<(Summary, Vec<Lease>), Failure> {
    let bar = transfer::bar(size);
    let checked = read(bar.wrap_read(input));
    bar.finish_and_clear();
    checked.map_err(|error| {
        let failure = Failure::new(Code::Other, format!("{name} {error}"));
        match error.advice() {
            Some(advice) => failure.advise(advice),
            None => failure,
        }
    })
}

fn read(input: impl Read + Send) -> Result<(Summary, Vec<Lease>), BackupError> {
    let (mut reader, mut leases) = (Reader::open(input)?, Vec::new());
    loop {
        match reader.next_item()? {
            Item::Lease(lease) => leases.push(lease),
            Item::Key(_) => {}
            Item::End(summary) => return Ok((summary, leases)),
        }
    }
}
