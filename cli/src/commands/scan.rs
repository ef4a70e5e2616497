//! Lists keys, page by page.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use quorumkv_client::{Client, KeyValue, Order, ScanOptions, Span, Version};

use crate::commands::items::{self, Fields};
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

pub(crate) async fn run(client: &Client, scan: ScanArguments, output: &mut Output) -> Result<(), Failure> {
    let fields = Fields { value: !scan.keys_only, meta: scan.meta };
    if scan.limit == Some(0) {
        Ok(())
    } else if scan.keys.has_bounds() || scan.state.has_version() || scan.reverse || scan.meta {
        list_range(client, scan, fields, output).await
    } else {
        list_prefix(client, scan, fields, output).await
    }
}

/// All pages show one version.
async fn list_range(
    client: &Client,
    scan: ScanArguments,
    fields: Fields,
    output: &mut Output,
) -> Result<(), Failure> {
    let order = if scan.reverse { Order::Descending } else { Order::Ascending };
    let rest = scan.after.map_or(Span::ALL, |key| Span::ALL.after(&bytes_of(key), order));
    let range = client.range(intersection(scan.keys.span(), rest));
    let range = range.at(scan.state.read_point()).limit(scan.limit.unwrap_or(0)).page_size(PAGE);
    let range = if scan.reverse { range.reverse() } else { range };
    let mut pages = if scan.keys_only { range.keys_only() } else { range }.pages();
    let mut first = true;
    while let Some(page) = pages.next().await {
        items::show(&page?.items, fields, std::mem::take(&mut first), output)?;
        output.flush()?;
    }
    Ok(())
}

/// Nodes of every release serve this, and the reader may take any time between two pages.
async fn list_prefix(
    client: &Client,
    scan: ScanArguments,
    fields: Fields,
    output: &mut Output,
) -> Result<(), Failure> {
    let (prefix, consistency) = (scan.keys.prefix(), scan.state.consistency.into());
    let (mut after, mut left) = (scan.after.map(bytes_of), scan.limit.unwrap_or(u64::MAX));
    let mut first = true;
    while left > 0 {
        let limit = u32::try_from(left).unwrap_or(u32::MAX).min(PAGE);
        let options = ScanOptions { after: after.take(), limit, consistency };
        let (items, more): (Vec<_>, _) = if scan.keys_only {
            let page = client.scan_keys(prefix.clone(), options).await?;
            (
                page.items.into_iter().map(|item| plain(item.key, Bytes::new(), item.version)).collect(),
                page.more,
            )
        } else {
            let page = client.scan(prefix.clone(), options).await?;
            let items =
                page.items.into_iter().map(|item| plain(item.key, item.value.value, item.value.version));
            (items.collect(), page.more)
        };
        items::show(&items, fields, std::mem::take(&mut first), output)?;
        left = left.saturating_sub(items.len() as u64);
        // Flush each page immediately. If the reader has exited, the scan stops.
        output.flush()?;
        if !more {
            break;
        }
        after = items.last().map(|item| item.key.clone());
    }
    Ok(())
}

/// A key whose metadata is unknown, and is not shown.
const fn plain(key: Bytes, value: Bytes, version: Version) -> KeyValue {
    KeyValue { key, value, version, created: Version::ZERO, count: 0, lease: None }
}
