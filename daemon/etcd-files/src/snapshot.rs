//! Writes a snapshot as a stream.

use std::io::{self, BufWriter, Write};

use prost::Message;
use quorumkv_etcd::messages::KeyValue;
use ring::digest::{Context, SHA256};

use crate::bolt::{Layout, Tree, Writer};
use crate::schema::{self, Change, Metadata, RowKey};

const BUFFER_BYTES: usize = 256 << 10;

/// Takes the history of a snapshot. It has the schema of etcd 3.4, which later versions upgrade.
///
/// The first pages of a database state its layout, so the history is given twice: to [`plan`](Self::plan), where
/// only the lengths of the values matter, and then to [`write`](Self::write).
pub struct SnapshotWriter<'a> {
    file: Writer<&'a mut dyn Write>,
    keys: Tree,
    last: RowKey,
}

/// Computes the SHA-256 of what passes.
pub(crate) struct Hashing<W>(W, Context);

impl SnapshotWriter<'_> {
    /// Computes the layout of the database.
    ///
    /// # Errors
    /// That of `history`.
    pub fn plan<E: From<io::Error>>(
        metadata: &Metadata,
        history: impl FnOnce(&mut SnapshotWriter<'_>) -> Result<(), E>,
    ) -> Result<Layout, E> {
        write_database(&mut io::sink(), Layout::default(), metadata, history)
    }

    /// Writes the database, and returns its SHA-256, with which the snapshot has to end.
    ///
    /// # Errors
    /// That of `history` or of `out`, or the content does not have the planned layout.
    pub fn write<E: From<io::Error>>(
        out: &mut dyn Write,
        layout: Layout,
        metadata: &Metadata,
        history: impl FnOnce(&mut SnapshotWriter<'_>) -> Result<(), E>,
    ) -> Result<[u8; 32], E> {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, Hashing::new(out));
        if write_database(&mut out, layout, metadata, history)? != layout {
            return Err(io::Error::other("the content of the snapshot differs from its plan").into());
        }
        out.flush()?;
        Ok(out.into_parts().0.finish())
    }

    /// Adds the next change.
    ///
    /// # Errors
    /// The output has failed.
    ///
    /// # Panics
    /// If a later revision was added.
    pub fn add(&mut self, revision: u64, change: Change) -> io::Result<()> {
        assert!(revision >= self.last.revision, "revision {revision} is out of order");
        let position = if revision == self.last.revision { self.last.position + 1 } else { 0 };
        let (item, is_delete) = match change {
            Change::Put(item) => (item, false),
            Change::Delete(key) => (KeyValue { key, ..KeyValue::default() }, true),
        };
        self.last = RowKey { revision, position, is_delete };
        self.file.push(&mut self.keys, self.last.encode(), item.encode_to_vec())
    }

    /// Gives the snapshot a revision, unless it has a change that late. etcd takes the revision from the last row, and
    /// its own tools leave an empty one too when they raise it.
    ///
    /// # Errors
    /// The output has failed.
    pub fn end_at(&mut self, revision: u64) -> io::Result<()> {
        if revision <= self.last.revision.max(1) {
            return Ok(());
        }
        self.last = RowKey { revision, ..RowKey::default() };
        self.file.push(&mut self.keys, self.last.encode(), Vec::new())
    }
}

fn write_database<E: From<io::Error>>(
    out: &mut dyn Write,
    layout: Layout,
    metadata: &Metadata,
    history: impl FnOnce(&mut SnapshotWriter<'_>) -> Result<(), E>,
) -> Result<Layout, E> {
    let mut writer =
        SnapshotWriter { file: Writer::begin(out, layout)?, keys: Tree::default(), last: RowKey::default() };
    history(&mut writer)?;
    writer.end_at(metadata.compacted)?;
    let SnapshotWriter { mut file, keys, .. } = writer;
    file.close(schema::KEYS, keys)?;
    write_metadata(&mut file, metadata)?;
    Ok(file.finish()?)
}

fn write_metadata(file: &mut Writer<&mut dyn Write>, metadata: &Metadata) -> io::Result<()> {
    let Metadata { compacted, leases, auth, .. } = metadata;
    let mut bucket = |name, rows: &mut dyn Iterator<Item = (Vec<u8>, Vec<u8>)>| {
        let mut tree = Tree::default();
        for (key, value) in rows {
            file.push(&mut tree, key, value)?;
        }
        file.close(name, tree)
    };
    // As bytes, negative ids come last.
    let leases = leases.range(0..).chain(leases.range(..0));
    bucket(schema::LEASES, &mut leases.map(|(id, lease)| (id.to_be_bytes().into(), lease.encode_to_vec())))?;
    bucket(
        schema::USERS,
        &mut auth.users.values().map(|user| (user.name.clone().into(), user.encode_to_vec())),
    )?;
    bucket(
        schema::ROLES,
        &mut auth.roles.values().map(|role| (role.name.clone().into(), role.encode_to_vec())),
    )?;
    let settings = [
        (schema::AUTH_ENABLED.into(), vec![auth.is_enabled.into()]),
        (schema::AUTH_REVISION.into(), auth.revision.to_be_bytes().into()),
    ];
    bucket(schema::AUTH, &mut settings.into_iter())?;
    let mut meta = vec![(schema::CONSISTENT_INDEX.into(), vec![0; 8])];
    if *compacted > 0 {
        let mark = RowKey { revision: *compacted, ..RowKey::default() };
        meta.extend(
            [schema::FINISHED_COMPACTION, schema::SCHEDULED_COMPACTION]
                .map(|key| (key.into(), mark.encode())),
        );
    }
    bucket(schema::META, &mut meta.into_iter())?;
    [schema::ALARMS, schema::CLUSTER, schema::MEMBERS, schema::REMOVED_MEMBERS]
        .into_iter()
        .try_for_each(|name| bucket(name, &mut std::iter::empty()))
}

impl<W> Hashing<W> {
    pub(crate) fn new(out: W) -> Self {
        Self(out, Context::new(&SHA256))
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.1.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|&written| self.1.update(&bytes[..written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
