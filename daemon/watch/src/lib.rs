//! The watch hub of kvd, without IO (docs/design/watches.md). The daemon and the simulator run it.
//!
//! ```text
//! applied entries ──► Ring ──► Router ── which versions concern it ──► Stream ──► Output
//!                      └────────────── the encoded events ────────────► ▲
//!                     History ──────── older events, previous values ───┘
//! ```
//!
//! A node has one [`Ring`] of recent events and one [`Router`], and a [`Stream`] for each connection. They are
//! separate values, so that a shell can lock them separately: appending to the ring waits for no fan-out, and a
//! stream produces its [`Output`] without any lock.
//!
//! Nothing is queued for a watch. A stream has cursors, and reads its next batch when the shell has sent the last.

mod batch;
mod history;
mod index;
mod output;
mod page;
mod ring;
mod rope;
mod router;
mod slab;
mod stream;
mod watches;

#[cfg(test)]
mod tests;

pub use history::{History, NoHistory};
pub use output::Output;
pub use page::Page;
pub use ring::{Bounds, Excerpt, RecentChange, Ring};
pub use router::{Router, StreamId};
pub use stream::{BATCH_BYTES, DuplicateWatch, Read, Stream};
