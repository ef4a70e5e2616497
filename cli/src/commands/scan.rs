//! Lists keys, page by page.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use quorumkv_client::{Client, Order, Span};

use crate::commands::items::{self, Fields};
use crate::commands::listing::{Listing, Progress};
use crate::commands::selection::{SpanArguments, StateArguments, intersection};
use crate::exit::Failure;
use crate::options::bytes_of;
use crate::output::Output;

/// The keys to list.
#[derive(Args, Debug)]
pub(crate) struct ScanArguments {
    #[command(flatten)]
    keys: SpanArguments,
    /// Maximum number of keys to list
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Start after this key
    #[arg(long, value_name = "KEY")]
    after: Option<OsString>,
    /// List from the last key to the first
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    state: StateArguments,
    /// List keys and versions, and read no values
    #[arg(long)]
    keys_only: bool,
    /// Also show the version of each key's creation, the number of its puts, and its lease
    #[arg(long)]
    meta: bool,
}

/// The number of keys to request at once.
pub(crate) const PAGE: u32 = 1000;

/// All pages show one version.
pub(crate) async fn run(
    client: &Client,
    scan: ScanArguments,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    if scan.limit == Some(0) {
        return Ok(());
    }
    let fields = Fields { value: !scan.keys_only, meta: scan.meta };
    let order = if scan.reverse { Order::Descending } else { Order::Ascending };
    let rest = scan.after.map_or(Span::ALL, |key| Span::ALL.after(&bytes_of(key), order));
    let range = client.range(intersection(scan.keys.span(), rest));
    let range = range.at(scan.state.read_point()).limit(scan.limit.unwrap_or(0)).page_size(PAGE);
    let range = if scan.reverse { range.reverse() } else { range };
    let range = if scan.keys_only { range.keys_only() } else { range };
    let (mut listing, mut first) = (Listing::new(range, Progress::default(), timeout), true);
    while let Some(page) = listing.next().await? {
        items::show(&page.items, fields, std::mem::take(&mut first), output)?;
        // If the reader has exited, the scan stops.
        output.flush()?;
    }
    Ok(())
}
