//! Changes that are committed atomically.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::block::row_bytes;
use crate::builder::Builder;
use crate::context::Context;
use crate::error::Result;
use crate::frame::narrow;
use crate::layout::{Layout, Segment};
use crate::options::{Address, Keyspace};
use crate::rows::Rows;
use crate::values;

/// Changes to a database. Values go to files at once, and rows wait in memory. Dropping it leaves nothing behind.
#[derive(Debug)]
pub struct Edit {
    /// The rows of each keyspace, and the bytes that become obsolete there.
    keyspaces: Vec<(Rows, u64)>,
    values: Builder,
    ordinals: Range<u64>,
    released: Vec<Address>,
    mark: u64,
    note: Option<Bytes>,
}

impl Edit {
    pub(crate) fn new(context: &Arc<Context>, next_ordinal: u64) -> Self {
        Self {
            keyspaces: context.options.keyspaces.iter().map(|_| Default::default()).collect(),
            values: Builder::of_values(context),
            ordinals: next_ordinal..next_ordinal,
            released: Vec::new(),
            mark: 0,
            note: None,
        }
    }

    /// Sets the row of a key. The last change of a key counts.
    pub fn put(&mut self, keyspace: Keyspace, key: &[u8], value: &[u8]) {
        self.keyspaces[keyspace.0].0.add(key, Some(value));
    }

    /// Deletes the row of a key.
    pub fn delete(&mut self, keyspace: Keyspace, key: &[u8]) {
        self.keyspaces[keyspace.0].0.add(key, None);
        self.count_obsolete(keyspace, row_bytes(key, None));
    }

    /// Reports that this edit replaces or deletes a row of this length. That decides when all runs are merged.
    pub fn count_replaced(&mut self, keyspace: Keyspace, key: &[u8], length: usize) {
        self.count_obsolete(keyspace, row_bytes(key, None) + length as u64);
    }

    /// The same for any bytes, such as those of expired rows and their values.
    pub fn count_obsolete(&mut self, keyspace: Keyspace, bytes: u64) {
        self.keyspaces[keyspace.0].1 += bytes;
    }

    /// Appends a value to the value log. After an error, the edit can only be dropped.
    pub fn append(&mut self, value: &[u8]) -> Result<Address> {
        let ordinal = self.ordinals.end;
        self.values.add(&ordinal.to_be_bytes(), Some(value))?;
        self.ordinals.end += 1;
        Ok(Address { ordinal, length: narrow(value.len()) })
    }

    /// Releases a value to which no row refers any more. Each value must be released once.
    pub fn release(&mut self, address: Address) {
        self.released.push(address);
    }

    /// Lets the rows before a [time](crate::options::Expiry::time) expire.
    pub const fn expire_before(&mut self, mark: u64) {
        self.mark = mark;
    }

    /// Replaces the note: a few bytes that describe the content, and are read without the disk.
    pub fn set_note(&mut self, note: Bytes) {
        self.note = Some(note);
    }

    /// The approximate memory of its rows.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.keyspaces.iter().map(|(rows, _)| rows.bytes()).sum()
    }

    /// Writes its tables, and adds them to a layout.
    pub(crate) fn write(self, context: &Arc<Context>, layout: &mut Layout) -> Result<()> {
        if !self.ordinals.is_empty() {
            assert_eq!(self.ordinals.start, layout.next_ordinal, "two edits have appended values at once");
            layout.next_ordinal = self.ordinals.end;
            layout.segments.extend(self.values.finish(true)?.into_iter().map(Segment::of));
        }
        let trees = layout.trees.iter_mut().zip(context.options.keyspaces);
        for ((rows, obsolete_bytes), (tree, schema)) in self.keyspaces.into_iter().zip(trees) {
            rows.write(context, *schema, tree)?;
            tree.obsolete_bytes += if tree.runs.is_empty() { 0 } else { obsolete_bytes };
        }
        layout.mark = layout.mark.max(self.mark);
        if let Some(note) = self.note {
            layout.note = note;
        }
        values::release(context, layout, self.released)
    }
}
