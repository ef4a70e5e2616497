//! The values that a new cluster holds, but cannot write again with its default settings.

use std::collections::BTreeSet;

use quorumkv_protocol::range::KeyValue;
use quorumkv_records::text::shortened;

/// The keys that a warning names.
const MAX_NAMED: usize = 20;

/// Collects the keys whose size exceeds a limit.
pub struct Sizes {
    limit: usize,
    named: BTreeSet<String>,
    has_more: bool,
    /// The longest key with its value.
    largest: usize,
}

impl Sizes {
    /// Looks for keys that take more than `limit` bytes with their values.
    pub const fn above(limit: usize) -> Self {
        Self { limit, named: BTreeSet::new(), has_more: false, largest: 0 }
    }

    /// Measures a key with its value.
    pub fn add(&mut self, item: &KeyValue) {
        let size = item.key.len() + item.value.len();
        if size > self.limit {
            self.largest = self.largest.max(size);
            self.named.insert(shortened(&item.key, 200));
            if self.named.len() > MAX_NAMED {
                self.named.pop_last();
                self.has_more = true;
            }
        }
    }

    /// The warning about values above the limit, if there were any.
    pub fn warning(&self) -> Option<String> {
        let names = self.named.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let more = if self.has_more { " and more" } else { "" };
        // A transaction has more in its request than the key and the value.
        let needed = (self.largest + (64 << 10)).next_multiple_of(1 << 20);
        (self.largest > 0).then(|| {
            format!(
                "large values are copied; to write them again, give all nodes --max-request-bytes {needed} \
             or more: {names}{more}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::Version;
    use quorumkv_protocol::mutation::KeyMeta;

    use super::*;

    #[test]
    fn large_values_are_named() {
        let mut sizes = Sizes::above(100);
        let mut add = |key: &'static str, length| {
            sizes.add(&KeyMeta::default().item(key.into(), vec![0; length].into(), Version::new(1)));
            sizes.warning().unwrap_or_default()
        };
        assert_eq!(add("a", 99), "");
        add("b", 8 << 20);
        let warning = add("c", (8 << 20) + 1);
        assert!(warning.ends_with("9437184 or more: b, c"), "{warning}");
    }
}
