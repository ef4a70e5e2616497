//! Reads a snapshot of ZooKeeper.
//!
//! It holds a header, the sessions, the ACLs by number, the znodes with parents first, the path `/`, and a
//! *seal*: the Adler-32 of all bytes so far, and another `/`. A digest (3.6) and the last zxid (3.9) may follow,
//! each with its own seal.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;

use adler2::Adler32;
use bytes::Bytes;
use flate2::bufread::GzDecoder;

use super::digest::Digest;
use super::error::Problem;
use super::format::{self, MAX_ACL_ENTRIES, MAX_ITEMS, MAX_RECORD_BYTES, bounded};
use super::image::Image;
use super::owner;
use super::snappy::SnappyReader;
use crate::core::tree::Node;
use crate::wire::jute::Decoder;
use crate::wire::{Acl, path};

pub(super) const MAGIC: [u8; 4] = *b"ZKSN";

/// The number of the ACL that permits everything, which is not listed.
const OPEN_ACL: i64 = -1;

/// The string `/`, which ends a seal.
const SEAL_END: [u8; 5] = *b"\0\0\0\x01/";

/// The lengths of the optional parts, with their seals.
const DIGEST_BYTES: usize = 20 + 13;
const LAST_ZXID_BYTES: usize = 8 + 13;

/// The compression of a snapshot, which the extension of its name states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Compression {
    None,
    Gzip,
    Snappy,
}

/// The content of a snapshot. It is *fuzzy*: ZooKeeper kept applying transactions while it wrote the znodes.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) image: Image,
    /// The newest transaction that is known to have been applied by the end.
    pub(super) newest_zxid: i64,
    pub(super) digest: Option<Digest>,
}

/// Reads a whole snapshot. One that ZooKeeper has not finished is [`Problem::Truncated`].
pub(super) fn read(input: impl BufRead, compression: Compression) -> Result<Snapshot, Problem> {
    let input: Box<dyn Read> = match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(BufReader::new(GzDecoder::new(input))),
        Compression::Snappy => Box::new(SnappyReader::new(input)?),
    };
    let mut reader = JuteStream { input, checksum: Adler32::new() };
    format::check_header(&reader.array()?, MAGIC)?;
    let mut snapshot = Snapshot::default();
    for _ in 0..bounded("the number of sessions", reader.int()?, MAX_ITEMS)? {
        snapshot.image.sessions.insert(reader.long()?, reader.int()?);
    }
    let mut acls = HashMap::from([(OPEN_ACL, Acl::open().into())]);
    for _ in 0..bounded("the number of ACLs", reader.int()?, MAX_ITEMS)? {
        acls.insert(reader.long()?, reader.acl()?);
    }
    for count in 0.. {
        bounded("the number of znodes", count, MAX_ITEMS)?;
        match reader.buffer()?.as_deref() {
            Some(b"/") => break,
            path => reader.znode(&format::znode_path(path)?, &acls, &mut snapshot)?,
        }
    }
    reader.seal()?;
    reader.trailer(&mut snapshot)?;
    Ok(snapshot)
}

/// Reads jute from a stream, and computes its checksum.
struct JuteStream<R> {
    input: R,
    checksum: Adler32,
}

impl<R: Read> JuteStream<R> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Problem> {
        let array = format::read_array(&mut self.input)?;
        self.checksum.write_slice(&array);
        Ok(array)
    }

    fn int(&mut self) -> Result<i32, Problem> {
        self.array().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> Result<i64, Problem> {
        self.array().map(i64::from_be_bytes)
    }

    fn buffer(&mut self) -> Result<Option<Box<[u8]>>, Problem> {
        let length = match self.int()? {
            -1 => return Ok(None),
            length => bounded("the length of a field", length, MAX_RECORD_BYTES)?,
        };
        let bytes = format::read_bytes(&mut self.input, length)?;
        self.checksum.write_slice(&bytes);
        Ok(Some(bytes.into()))
    }

    fn acl(&mut self) -> Result<Arc<[Acl]>, Problem> {
        (0..bounded("the length of an ACL", self.int()?, MAX_ACL_ENTRIES)?)
            .map(|_| Ok(format::acl_entry(self.int()?, self.buffer()?.as_deref(), self.buffer()?.as_deref())))
            .collect()
    }

    fn znode(
        &mut self,
        path: &Arc<str>,
        acls: &HashMap<i64, Arc<[Acl]>>,
        snapshot: &mut Snapshot,
    ) -> Result<(), Problem> {
        let (data, acl) = (self.buffer()?.map(Bytes::from), acls.get(&self.long()?));
        let stat = self.array::<60>()?;
        let mut stat = Decoder::new(&stat);
        let (czxid, mzxid, ctime, mtime) = (stat.long()?, stat.long()?, stat.long()?, stat.long()?);
        // The stored `cversion` counts only creations, unlike the one that clients see.
        let (version, creations, aversion) = (stat.int()?, stat.int()?, stat.int()?);
        let (owner, pzxid) = (owner::decode(stat.long()?), stat.long()?);
        let created = Node::new(data, acl.cloned().unwrap_or_default(), owner, czxid, ctime);
        // Each server writes the server list into its own tree, without a transaction.
        if **path != *path::CONFIG {
            snapshot.newest_zxid = snapshot.newest_zxid.max(czxid).max(mzxid).max(pzxid);
        }
        let node = Node { mzxid, pzxid, mtime, version, aversion, creations, ..created };
        snapshot.image.load(path, node, acl.is_some())
    }

    fn seal(&mut self) -> Result<(), Problem> {
        let expected = (i64::from(self.checksum.checksum()), SEAL_END);
        let is_intact = (self.long()?, self.array()?) == expected;
        if is_intact { Ok(()) } else { Err(Problem::damaged("its checksum is wrong")) }
    }

    /// Reads the optional parts. Each can be disabled and neither has a tag, so their length tells them apart.
    fn trailer(mut self, snapshot: &mut Snapshot) -> Result<(), Problem> {
        let rest = format::read_at_most(&mut self.input, DIGEST_BYTES + LAST_ZXID_BYTES + 1)?;
        let has_only_zxid = rest.len() == LAST_ZXID_BYTES && rest.ends_with(&SEAL_END);
        let mut rest = JuteStream { input: &rest[..], checksum: self.checksum };
        if !rest.input.is_empty() && !has_only_zxid {
            let digest = Digest { zxid: rest.long()?, version: rest.int()?, sum: rest.long()? };
            rest.seal()?;
            snapshot.newest_zxid = snapshot.newest_zxid.max(digest.zxid);
            snapshot.digest = Some(digest).filter(|digest| digest.zxid > 0);
        }
        if !rest.input.is_empty() {
            // It may be the start of an epoch, which no log contains.
            let _last_zxid = rest.long()?;
            rest.seal()?;
        }
        if rest.input.is_empty() { Ok(()) } else { Err(Problem::damaged("unknown data follows its end")) }
    }
}
