//! The limits on requests that an operator sets.

use quorumkv_protocol::Limit;

/// etcd's `--max-request-bytes` and `--max-txn-ops`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestLimits {
    /// The size of a request in protobuf.
    pub bytes: usize,
    /// The length of each list of a transaction, with those nested in it.
    pub operations: usize,
}

impl RequestLimits {
    /// The default limits of etcd.
    pub const DEFAULT: Self = Self { bytes: 1536 << 10, operations: 128 };

    /// The limits of one entry of the log.
    #[expect(clippy::cast_possible_truncation, reason = "the limits are small constants")]
    pub const HIGHEST: Self = Self {
        bytes: Limit::LargeValueBytes.value() as usize,
        operations: Limit::LargeTests.value() as usize,
    };

    /// The limits, as far as they can be served.
    #[must_use]
    pub fn capped(self) -> Self {
        Self {
            bytes: self.bytes.min(Self::HIGHEST.bytes),
            operations: self.operations.min(Self::HIGHEST.operations),
        }
    }
}
