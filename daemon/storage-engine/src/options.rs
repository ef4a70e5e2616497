//! What the caller tells the engine about its data.

/// The index of a keyspace in [`Options::keyspaces`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keyspace(pub usize);

/// The name of a value in the value log. Cleaning does not change it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Address {
    /// The number of values that were appended before it.
    pub ordinal: u64,
    /// The length of the value.
    pub length: u32,
}

impl Address {
    /// Stands for a value of this length that the database does not have. Reading it fails as damage, and it must not
    /// be released.
    #[must_use]
    pub const fn lost(length: u32) -> Self {
        Self { ordinal: u64::MAX, length }
    }

    /// Whether it stands for a [lost](Self::lost) value.
    #[must_use]
    pub const fn is_lost(self) -> bool {
        self.ordinal == u64::MAX
    }
}

/// How a keyspace is used.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// Whether its tables get Bloom filters, which serve lookups but not scans.
    pub has_filter: bool,
    /// How many runs of one size are merged, at least 2. More cost fewer writes, and slower reads.
    pub fanout: u64,
    /// How its rows expire, if they do. Such a keyspace must get each key once, and no deletes.
    pub expiry: Option<Expiry>,
}

/// Lets merges drop the rows before a [mark](crate::edit::Edit::expire_before), without tombstones.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The logical time in a key.
    pub time: fn(&[u8]) -> u64,
    /// The value that a row owns. It is released when the row is dropped.
    pub address: fn(&[u8]) -> Option<Address>,
}

/// Settings of a database. Only the keyspaces must stay the same from one opening to the next.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The keyspaces.
    pub keyspaces: &'static [Schema],
    /// The size of a table of values before compression. The other sizes follow from it.
    pub file_bytes: u64,
    /// The size of the cache for blocks, indexes and filters.
    pub cache_bytes: u64,
    /// The number of tables that are kept open.
    pub open_files: usize,
}

impl Options {
    /// The size of a table of rows. A step of a merge writes one, so it bounds both pauses and working space.
    pub(crate) const fn row_file_bytes(&self) -> u64 {
        self.file_bytes / 4
    }

    /// The size at which a block ends.
    pub(crate) fn block_bytes(&self) -> u64 {
        (self.file_bytes / 32).clamp(64, 4 << 10)
    }

    /// A table up to this size is kept in the manifest, so that a trickle of writes creates no files.
    pub(crate) fn embedded_bytes(&self) -> u64 {
        (self.file_bytes / 64).min(4 << 10)
    }
}
