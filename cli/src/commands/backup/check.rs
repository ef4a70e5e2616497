//! Reads a whole backup and verifies its checksums.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use quorumkv_client::Lease;
use quorumkv_client::access::Record;
use quorumkv_records::backup::{BackupError, Header, Item, Reader, Summary};
use quorumkv_records::error::MAX_VALUE_BYTES;

use crate::commands::transfer;
use crate::exit::{Code, Failure};

/// An intact backup, without its keys.
pub(super) struct Checked {
    pub(super) summary: Summary,
    pub(super) access: Vec<Record>,
    pub(super) leases: Vec<Lease>,
    /// The length of the longest value.
    pub(super) longest: usize,
    /// A key with a lease, whose value is too long for the transaction that attaches it.
    pub(super) unattachable: Option<Bytes>,
}

/// The header, if this is a regular file that begins as a backup.
pub(crate) fn header_of(path: &Path) -> Option<Header> {
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    Some(Reader::open(file).ok()?.header().clone())
}

/// Reads the input, which has `size` bytes if known.
pub(super) fn check(name: &str, input: impl Read + Send, size: Option<u64>) -> Result<Checked, Failure> {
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

fn read(input: impl Read + Send) -> Result<Checked, BackupError> {
    let (mut reader, mut access, mut leases) = (Reader::open(input)?, Vec::new(), Vec::new());
    let (mut longest, mut unattachable) = (0, None);
    loop {
        match reader.next_item()? {
            Item::Access(record) => access.push(record),
            Item::Lease(lease) => leases.push(lease),
            Item::Key(item) => {
                longest = longest.max(item.value.len());
                if item.lease.is_some() && item.value.len() > MAX_VALUE_BYTES {
                    unattachable = Some(item.key);
                }
            }
            Item::End(summary) => return Ok(Checked { summary, access, leases, longest, unattachable }),
        }
    }
}
