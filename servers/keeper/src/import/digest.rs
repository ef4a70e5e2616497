//! The digest that ZooKeeper 3.6 and later record of their tree: the sum of a CRC-32 of each znode.
//!
//! It checks the result of the whole import, independently of this code's reading of the files.

use std::borrow::Cow;

use flate2::Crc;

use super::error::Problem;
use super::image::Image;
use super::owner;
use crate::core::tree::Node;
use crate::wire::path;

/// The version of the calculation.
const VERSION: i32 = 2;

/// The digest of the tree right after a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Digest {
    pub(super) zxid: i64,
    pub(super) version: i32,
    pub(super) sum: i64,
}

/// Paths are hashed in the default character set of the JVM, which no file records.
#[derive(Clone, Copy)]
enum Charset {
    Utf8,
    Ascii,
    Latin1,
}

impl Digest {
    pub(super) fn check(self, image: &Image) -> Result<(), Problem> {
        if self.version != VERSION {
            return Err(Problem::Unknown { what: "digest version", number: self.version.into() });
        }
        let matches = |charset| {
            let covered = image.znodes().filter(|(path, _)| !path.starts_with("/zookeeper/"));
            covered.map(|(path, node)| i64::from(checksum(path, node, charset))).sum::<i64>() == self.sum
        };
        let is_equal = [Charset::Utf8, Charset::Ascii, Charset::Latin1].into_iter().any(matches);
        if is_equal { Ok(()) } else { Err(Problem::Digest(self.zxid)) }
    }
}

impl Charset {
    fn encode(self, text: &str) -> Cow<'_, [u8]> {
        let highest = match self {
            Self::Utf8 => return text.as_bytes().into(),
            Self::Ascii => 0x7f,
            Self::Latin1 => 0xff,
        };
        text.chars().map(|it| u8::try_from(it).ok().filter(|byte| *byte <= highest).unwrap_or(b'?')).collect()
    }
}

fn checksum(path: &str, node: &Node, charset: Charset) -> u32 {
    let mut crc = Crc::new();
    crc.update(&charset.encode(if path == path::ROOT { "" } else { path }));
    crc.update(node.data.as_deref().unwrap_or_default());
    crc.update(
        [node.czxid, node.mzxid, node.pzxid, node.ctime, node.mtime].map(i64::to_be_bytes).as_flattened(),
    );
    crc.update([node.version, node.creations, node.aversion].map(i32::to_be_bytes).as_flattened());
    crc.update(&owner::encode(node.owner).to_be_bytes());
    crc.sum()
}
