//! Reads etcd's database. A snapshot is a database followed by its SHA-256.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{self, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorumkv_etcd::messages::{AlarmMember, KeyValue};

use crate::bolt::{Reader, Rows};
use crate::cluster::Cluster;
use crate::error::{Defect, FileError, damaged, in_file};
use crate::schema::{self, Change, Lease, Metadata, Role, RowKey, User};
use crate::snapshot::Hashing;

/// The length of a database is a multiple of this.
const SECTOR_BYTES: u64 = 512;

const CHECKSUM_BYTES: u64 = 32;

/// An open database. No etcd can open it meanwhile.
#[derive(Debug)]
pub struct Database {
    /// Everything but the keys.
    pub metadata: Metadata,
    /// The last revision.
    pub revision: u64,
    /// Whether it is a snapshot, whose checksum has matched.
    pub has_checksum: bool,
    /// The index of the last entry that it is known to contain.
    pub(crate) consistent_index: u64,
    /// The ids of the present and former members. After a restore by etcd 3.4, it has the old cluster's too.
    pub(crate) member_ids: BTreeSet<u64>,
    /// The minor version of etcd whose schema it has. Databases state that from 3.6 on.
    pub(crate) schema: Option<u8>,
    name: PathBuf,
    reader: Reader,
}

impl Database {
    /// Opens a snapshot or a database, and verifies a snapshot's checksum.
    ///
    /// # Errors
    /// See [`Defect`].
    pub fn open(path: &Path) -> Result<Self, FileError> {
        Self::of_file(File::open(path).map_err(in_file(path))?, path)
    }

    /// Like [`open`](Self::open), for an open file that errors call `name`.
    ///
    /// # Errors
    /// See [`Defect`].
    pub fn of_file(file: File, name: &Path) -> Result<Self, FileError> {
        Self::read(file, name).map_err(in_file(name))
    }

    /// Visits each revision that has changes, in order. Before the compaction mark, most changes are missing.
    ///
    /// # Errors
    /// That of `visit`, or the file is damaged.
    pub fn revisions<E: From<FileError>>(
        &self,
        mut visit: impl FnMut(u64, Vec<Change>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut rows = required(&self.reader, schema::KEYS).map_err(in_file(&self.name))?;
        let (mut current, mut changes) = (0, Vec::new());
        while let Some((revision, change)) = next_change(&mut rows).map_err(in_file(&self.name))? {
            if revision != current && !changes.is_empty() {
                visit(current, std::mem::take(&mut changes))?;
            }
            current = revision;
            changes.push(change);
        }
        if changes.is_empty() { Ok(()) } else { visit(current, changes) }
    }

    /// The members as of the consistent index.
    pub(crate) fn cluster(&self) -> Result<Cluster, FileError> {
        let mut cluster = Cluster::default();
        each_row(&self.reader, schema::MEMBERS, |id, json| cluster.add_stored(id, json))
            .and_then(|()| each_row(&self.reader, schema::REMOVED_MEMBERS, |id, _| cluster.add_removed(id)))
            .map_err(in_file(&self.name))?;
        Ok(cluster)
    }

    fn read(file: File, name: &Path) -> Result<Self, Defect> {
        lock(&file)?;
        let reader = Reader::open(file)?;
        let has_checksum = verify(reader.file())?;
        let (mut compacted, mut consistent_index, mut member_ids) = (0, 0, BTreeSet::new());
        let mut version = None;
        let mut meta = required(&reader, schema::META)?;
        while let Some((key, value)) = meta.next_row()? {
            match &*key {
                schema::CONSISTENT_INDEX => consistent_index = number(&value)?,
                // A compaction that has only begun has already removed rows.
                schema::FINISHED_COMPACTION | schema::SCHEDULED_COMPACTION => {
                    compacted = RowKey::decode(&value)?.revision.max(compacted);
                }
                schema::STORAGE_VERSION => version = Some(minor_version(&value)?),
                _ => {}
            }
        }
        for bucket in [schema::MEMBERS, schema::REMOVED_MEMBERS] {
            each_row(&reader, bucket, |id, _| {
                member_ids.extend(u64::from_str_radix(&String::from_utf8_lossy(id), 16));
                Ok(())
            })?;
        }
        let last =
            required(&reader, schema::KEYS)?.last_key()?.map(|key| RowKey::decode(&key)).transpose()?;
        let revision = last.unwrap_or_default().revision.max(compacted).max(1);
        let metadata = Metadata { compacted, ..read_metadata(&reader)? };
        Ok(Self {
            metadata,
            revision,
            has_checksum,
            consistent_index,
            member_ids,
            schema: version,
            name: name.to_owned(),
            reader,
        })
    }
}

/// Takes the lock that excludes etcd.
pub(crate) fn lock(file: &File) -> Result<(), Defect> {
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(Defect::InUse),
        // etcd cannot run on a file system without locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// Returns whether the file has a checksum.
fn verify(mut file: &File) -> Result<bool, Defect> {
    let found = file.metadata()?.len();
    match found % SECTOR_BYTES {
        0 => return Ok(false),
        CHECKSUM_BYTES => {}
        rest @ ..CHECKSUM_BYTES => {
            return Err(Defect::Truncated { found, expected: found - rest + CHECKSUM_BYTES });
        }
        _ => return Err(damaged("its length is not that of a snapshot or a database")),
    }
    let (mut hashing, mut stated) = (Hashing::new(io::sink()), [0; 32]);
    file.rewind()?;
    io::copy(&mut BufReader::with_capacity(256 << 10, file.take(found - CHECKSUM_BYTES)), &mut hashing)?;
    file.read_exact(&mut stated)?;
    if hashing.finish() == stated { Ok(true) } else { Err(damaged("its SHA-256 does not match")) }
}

fn read_metadata(reader: &Reader) -> Result<Metadata, Defect> {
    let mut metadata = Metadata::default();
    let Metadata { leases, auth, alarms, .. } = &mut metadata;
    each_row(reader, schema::LEASES, |_, value| {
        let lease = Lease::decode(value)?;
        leases.insert(lease.id, lease);
        Ok(())
    })?;
    each_row(reader, schema::ALARMS, |key, _| {
        let AlarmMember { alarm, member_id } = AlarmMember::decode(key)?;
        alarms.insert((alarm, member_id));
        Ok(())
    })?;
    each_row(reader, schema::USERS, |_, value| {
        let user = User::decode(value)?;
        auth.users.insert(user.name.clone(), user);
        Ok(())
    })?;
    each_row(reader, schema::ROLES, |_, value| {
        let role = Role::decode(value)?;
        auth.roles.insert(role.name.clone(), role);
        Ok(())
    })?;
    each_row(reader, schema::AUTH, |key, value| {
        match (key, value) {
            (schema::AUTH_ENABLED, [flag @ (0 | 1)]) => auth.is_enabled = *flag == 1,
            (schema::AUTH_REVISION, _) => auth.revision = number(value)?,
            // To ignore the row might open a closed cluster.
            _ => return Err(damaged("a setting of its authentication is invalid")),
        }
        Ok(())
    })?;
    Ok(metadata)
}

fn required<'a>(reader: &'a Reader, bucket: &str) -> Result<Rows<'a>, Defect> {
    reader.bucket(bucket)?.ok_or(Defect::Foreign)
}

/// Visits the rows of a bucket that may be absent.
fn each_row(
    reader: &Reader,
    bucket: &str,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Defect>,
) -> Result<(), Defect> {
    let Some(mut rows) = reader.bucket(bucket)? else { return Ok(()) };
    while let Some((key, value)) = rows.next_row()? {
        visit(&key, &value)?;
    }
    Ok(())
}

fn next_change(rows: &mut Rows<'_>) -> Result<Option<(u64, Change)>, Defect> {
    while let Some((key, value)) = rows.next_row()? {
        // `etcdutl snapshot restore --bump-revision` leaves an empty row.
        if !value.is_empty() {
            return change(RowKey::decode(&key)?, value).map(Some);
        }
    }
    Ok(None)
}

fn change(RowKey { revision, is_delete, .. }: RowKey, value: Bytes) -> Result<(u64, Change), Defect> {
    let item = KeyValue::decode(value)?;
    let is_put = item.mod_revision == revision.cast_signed()
        && (1..=item.mod_revision).contains(&item.create_revision)
        && item.version > 0;
    if item.key.is_empty() || revision == 0 || !(is_delete || is_put) {
        return Err(damaged(format!("a key of revision {revision} is invalid")));
    }
    Ok((revision, if is_delete { Change::Delete(item.key) } else { Change::Put(item) }))
}

fn number(value: &[u8]) -> Result<u64, Defect> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| damaged("a number is invalid"))
}

fn minor_version(value: &[u8]) -> Result<u8, Defect> {
    match *value {
        [b'3', b'.', digit @ b'4'..=b'7', b'.', ..] => Ok(digit - b'0'),
        _ => Err(Defect::Newer(value[..value.len().min(20)].escape_ascii().to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_schemas_are_read() {
        let read = ["3.6.0", "3.7.0", "3.8.0", "3.70.0", "4.4.0"].map(|it| minor_version(it.as_bytes()).ok());
        assert_eq!(read, [Some(6), Some(7), None, None, None]);
    }
}
