//! Quotas, stored as in ZooKeeper: in znodes below `/zookeeper/quota`.
//!
//! `/zookeeper/quota/PATH/zookeeper_limits` sets a quota on `PATH`. If
//! `/zookeeper/quota/PATH/zookeeper_stats` exists, it has the number of znodes at and below `PATH`, and their
//! bytes. The server keeps it up to date. Limits are not enforced, which is also ZooKeeper's default
//! (`enforceQuota`).

use std::sync::Arc;

use bytes::Bytes;

use super::Tree;
use super::sums::Sum;
use crate::wire::path;

const LIMITS: &str = "/zookeeper_limits";
const STATS: &str = "/zookeeper_stats";
const COUNT: &[u8] = b"count";
const BYTES: &[u8] = b"bytes";
const BYTE_HARD_LIMIT: &[u8] = b"byteHardLimit";
const COUNT_HARD_LIMIT: &[u8] = b"countHardLimit";

/// The path that has the quota, if `path` is a znode that sets one.
pub(super) fn root_of_limits(path: &str) -> Option<&str> {
    root_of(path, LIMITS)
}

fn root_of<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    path.strip_prefix(path::QUOTA)?.strip_suffix(name).filter(|root| root.starts_with('/'))
}

impl Tree {
    /// The deepest path with a quota that is `path` or one of its ancestors.
    fn quota_on(&self, path: &str) -> Option<&str> {
        path::deepest_ancestor(path, |upto| self.quotas.get_prev(upto).map(|root| &**root))
    }

    /// Updates the stats of the quota for a path, if there is one.
    pub(super) fn account(&mut self, path: &str, count: i64, bytes_before: usize, bytes: usize) {
        let Some(root) = self.quota_on(path) else { return };
        let stats_path = format!("{}{root}{STATS}", path::QUOTA);
        let Some(node) = self.nodes.get(stats_path.as_str()) else { return };
        let difference = bytes as i64 - bytes_before as i64;
        let mut stats = Stats::parse(node.data().map_or(&[], |data| data));
        stats.count = stats.count.wrapping_add(count);
        stats.bytes = stats.bytes.wrapping_add(difference);
        self.write_stats(&stats_path, &stats);
    }

    /// If `path` has the stats of a quota, computes them.
    pub(super) fn count_stats(&mut self, path: &str) {
        let Some(root) = root_of(path, STATS) else { return };
        let mut sum = Sum::default();
        if let Some(node) = self.nodes.get(root) {
            sum = self.sum_below(root);
            sum += Sum::of(node);
        }
        self.write_stats(
            path,
            &Stats { count: sum.znodes as i64, bytes: sum.bytes as i64, ..Stats::default() },
        );
    }

    /// Sets only the data of the znode. No client requested this change, so no watcher is notified.
    fn write_stats(&mut self, path: &str, stats: &Stats) {
        let node = self.nodes.get_mut(path).expect("the stats znode exists");
        let node = Arc::make_mut(node);
        let before = node.data_len();
        node.data = Some(Bytes::from(stats.to_string()));
        let bytes = node.data_len();
        self.data_bytes = self.data_bytes - before as u64 + bytes as u64;
        self.change_sums(path, before, bytes);
    }
}

/// The content of a quota's znodes: `count=N,bytes=N`, and perhaps `=;byteHardLimit=N;countHardLimit=N`. A
/// missing number is -1.
///
/// Clients write this. Unknown parts are lost when the server writes it the next time, so the content stays
/// short.
pub(super) struct Stats {
    count: i64,
    bytes: i64,
    byte_hard_limit: Option<i64>,
    count_hard_limit: Option<i64>,
}

impl Default for Stats {
    fn default() -> Self {
        Self { count: -1, bytes: -1, byte_hard_limit: None, count_hard_limit: None }
    }
}

impl Stats {
    pub(super) fn parse(data: &[u8]) -> Self {
        let mut stats = Self::default();
        for pair in data.split(|byte| matches!(byte, b',' | b';')) {
            let mut parts = pair.split(|byte| *byte == b'=');
            let (Some(key), Some(value)) = (parts.next(), parts.next()) else { continue };
            let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
            let Some(number) = number.or_else(|| value.is_empty().then_some(-1)) else { continue };
            match key {
                COUNT => stats.count = number,
                BYTES => stats.bytes = number,
                BYTE_HARD_LIMIT => stats.byte_hard_limit = Some(number),
                COUNT_HARD_LIMIT => stats.count_hard_limit = Some(number),
                _ => {}
            }
        }
        stats
    }
}

impl std::fmt::Display for Stats {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "count={},bytes={}", self.count, self.bytes)?;
        // Clients that do not know the other keys stop reading at the second '='.
        let mut before = "=;";
        for (key, limit) in
            [("byteHardLimit", self.byte_hard_limit), ("countHardLimit", self.count_hard_limit)]
        {
            if let Some(limit) = limit {
                write!(out, "{before}{key}={limit}")?;
                before = ";";
            }
        }
        Ok(())
    }
}
