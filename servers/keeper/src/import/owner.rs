//! ZooKeeper's stored `ephemeralOwner`, which also marks containers and TTL znodes.

use crate::core::txn::ZnodeOwner;

const CONTAINER: i64 = i64::MIN;

/// The bits that hold a TTL in milliseconds, and the value of all other bits in that case.
const TTL_BITS: i64 = (1 << 40) - 1;
const TTL_MARK: i64 = -1 << 56;

pub(super) const fn decode(stored: i64) -> ZnodeOwner {
    match stored {
        0 => ZnodeOwner::Nobody,
        CONTAINER => ZnodeOwner::Container,
        _ if stored & !TTL_BITS == TTL_MARK => ZnodeOwner::Ttl(stored & TTL_BITS),
        session => ZnodeOwner::Session(session),
    }
}

pub(super) const fn encode(owner: ZnodeOwner) -> i64 {
    match owner {
        ZnodeOwner::Nobody => 0,
        ZnodeOwner::Container => CONTAINER,
        ZnodeOwner::Ttl(ttl) => TTL_MARK | ttl,
        ZnodeOwner::Session(session) => session,
    }
}

/// Whether an owner that is no known session may be a kind of znode: a TTL as only 3.5.3 wrote it, or an
/// extension of a later version.
pub(super) const fn is_reserved(stored: i64) -> bool {
    stored & !TTL_BITS == CONTAINER || stored & TTL_MARK == TTL_MARK
}
