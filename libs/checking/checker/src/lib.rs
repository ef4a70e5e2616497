//! Histories of operations, and whether they are linearizable.
//!
//! A history is a set of [`Operation`]s, each on one key. No value is put twice within a history, so a value
//! identifies the operation that wrote it. Every response carries the version that it refers to.
//!
//! [`check()`] decides whether one order of all operations explains all responses. In such an order, each
//! operation takes effect at some moment between its call and its return. Writes are in the order of their
//! versions, over all keys, because versions are positions in one log. There are two checks, which share
//! nothing but the facts in the responses:
//!
//! - `versions` sweeps the history in time order, and keeps the highest version that is known to have been
//!   reached. This is the stricter one.
//! - [`zones()`] never compares versions. It looks at each key alone, and at the time during which each of
//!   its values must have been current (Gibbons and Korach, Testing Shared Memories, SIAM J. Comput. 1997).
//!   It does not notice that a write has a lower version than one that was acknowledged before, that reads of
//!   two keys contradict each other, or which delete made a key absent.
//!
//! Both run in O(n log n). [`search`](search()) tries all orders instead. It is for short histories, for the
//! tests, and for the rare key where it matters which of several unanswered requests took effect.
//!
//! An unanswered operation may have taken effect at any time after its call, or never. A failed operation has
//! no effect. An absent key has no version: it was never written, or a delete removed it, whose version may
//! be unknown if it was not answered.
//!
//! [`transactional`] checks histories of transactions over several keys, watches, leases and locks.

mod check;
mod facts;
mod gaps;
mod html;
mod operation;
mod row;
mod search;
mod stale;
mod text;
pub mod transactional;
mod unanswered;
mod versions;
mod violation;
mod zones;

pub use check::{Checked, check, check_local};
pub use html::html;
pub use operation::{Action, Operation, Outcome};
pub use row::Row;
pub use search::{Order, search};
pub use stale::Stale;
pub use violation::Violation;
pub use zones::zones;
