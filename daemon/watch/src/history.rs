//! The source of the events that have left the ring, and of previous values.

use std::convert::Infallible;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::range::KeyValue;

/// A view of the applied state, taken after the [`Read`](crate::Read) that it serves. The hub only asks for what
/// the view's settings say it has.
pub trait History {
    /// Why the state cannot be read.
    type Error;

    /// The settings of this view.
    fn settings(&self) -> ClusterSettings;

    /// Visits the keys that changed after one version and up to another: by version, and within a version in the
    /// order of the entry's effects. The visitor may call [`get_at`](Self::get_at).
    ///
    /// # Errors
    /// The state cannot be read.
    fn changes(
        &self,
        after: Version,
        upto: Version,
        visit: &mut dyn FnMut(Version, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Self::Error>;

    /// A key as it was at a version, which may be the one before the compaction mark.
    ///
    /// # Errors
    /// The state cannot be read.
    fn get_at(&self, key: &Bytes, version: Version) -> Result<Option<KeyValue>, Self::Error>;
}

/// Stands in for the state in a read that does not [need](crate::Read::needs_history) it.
#[derive(Clone, Copy, Debug)]
pub struct NoHistory;

impl History for NoHistory {
    type Error = Infallible;

    fn settings(&self) -> ClusterSettings {
        ClusterSettings::default()
    }

    fn changes(
        &self,
        _: Version,
        _: Version,
        _: &mut dyn FnMut(Version, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Infallible> {
        unreachable!("history is off")
    }

    fn get_at(&self, _: &Bytes, _: Version) -> Result<Option<KeyValue>, Infallible> {
        unreachable!("history is off")
    }
}
