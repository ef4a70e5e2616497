//! Counts calls by the version of the API that their clients name.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Clients choose the text. A further one, a longer one, and one that is no version count as [`UNKNOWN`].
const MAX_VERSIONS: usize = 16;
const MAX_VERSION_BYTES: usize = 32;

const UNKNOWN: &str = "unknown";

/// The kinds of calls, as etcd's labels name them.
const KINDS: [&str; 2] = ["unary", "stream"];

/// The counters of `etcd_server_client_requests_total`.
#[derive(Debug, Default)]
pub struct ClientRequests {
    named: [(OnceLock<String>, [AtomicU64; 2]); MAX_VERSIONS],
    unknown: [AtomicU64; 2],
}

impl ClientRequests {
    /// The version, the kind and the number of the calls that were seen. No version needs escaping.
    pub fn counts(&self) -> impl Iterator<Item = (&str, &'static str, u64)> {
        let named = self.named.iter().filter_map(|(name, counters)| Some((name.get()?.as_str(), counters)));
        named.chain([(UNKNOWN, &self.unknown)]).flat_map(|(version, counters)| {
            KINDS.into_iter().zip(counters).map(move |(kind, count)| (version, kind, count.load(Relaxed)))
        })
    }

    pub(crate) fn add(&self, version: Option<&str>, is_stream: bool) {
        let is_version = |text: &&str| {
            text.len() <= MAX_VERSION_BYTES
                && text.starts_with(|first: char| first.is_ascii_digit())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-".contains(&byte))
        };
        let named = version.filter(is_version).and_then(|version| {
            self.named.iter().find(|(name, _)| name.get_or_init(|| version.to_owned()) == version)
        });
        named.map_or(&self.unknown, |(_, counters)| counters)[usize::from(is_stream)].fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_add_labels_without_end() {
        let requests = ClientRequests::default();
        for version in [Some("3.7"), Some("3.7"), Some("3\"}"), Some(UNKNOWN), None] {
            requests.add(version, true);
        }
        (0..100).for_each(|minor| requests.add(Some(&format!("4.{minor}")), false));
        let counts = Vec::from_iter(requests.counts());
        assert_eq!(counts[..2], [("3.7", "unary", 0), ("3.7", "stream", 2)]);
        assert_eq!(counts[2 * MAX_VERSIONS..], [(UNKNOWN, "unary", 85), (UNKNOWN, "stream", 3)]);
    }
}
