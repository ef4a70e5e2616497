//! Walks the trees of a file. Pages have no checksums, so every number in them is checked before its use.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::{Buf, Bytes};

use super::{BRANCH, HEADER, LEAF, Layout, has_magic};
use crate::error::{Defect, damaged};

/// Each branch has two children or more, so no real tree is as deep.
const MAX_DEPTH: usize = 32;

/// bbolt splits a node with more than four values, and kvd holds no value above 64 MiB.
const MAX_NODE_BYTES: usize = 320 << 20;

/// The last transaction of a file.
#[derive(Debug)]
pub(crate) struct Reader {
    file: File,
    layout: Layout,
}

/// A walk through the keys and values of a bucket.
pub(crate) struct Rows<'a> {
    reader: &'a Reader,
    path: Vec<Node>,
    /// The bytes that may still be read. A tree has each page once, so this ends a walk in circles.
    budget: u64,
    previous: Option<Bytes>,
}

struct Node {
    bytes: Bytes,
    is_leaf: bool,
    unvisited: Range<usize>,
}

impl Reader {
    pub(crate) fn open(file: File) -> Result<Self, Defect> {
        let found = file.metadata()?.len();
        let mut head = [0; HEADER + 4];
        if file.read_at(&mut head, 0)? < head.len() || !has_magic(&head) {
            return Err(Defect::Foreign);
        }
        let require =
            |expected| if found < expected { Err(Defect::Truncated { found, expected }) } else { Ok(()) };
        let meta = |offset: u64| {
            let mut content = [0; Layout::ENCODED_BYTES];
            require(offset + (HEADER + content.len()) as u64)?;
            file.read_exact_at(&mut content, offset + HEADER as u64)?;
            // bbolt would use the other one, which may lack the last transaction.
            Layout::decode(&content).ok_or_else(|| damaged("one of its first two pages is invalid"))
        };
        let first = meta(0)?;
        let second = meta(first.1.page_bytes.into())?;
        let (_, layout) = if second.0 > first.0 { second } else { first };
        require(layout.bytes())?;
        Ok(Self { file, layout })
    }

    pub(crate) const fn file(&self) -> &File {
        &self.file
    }

    /// The rows of a bucket, if it exists.
    pub(crate) fn bucket(&self, name: &str) -> Result<Option<Rows<'_>>, Defect> {
        let mut buckets = self.rows(self.node(self.layout.root)?);
        while let Some((key, mut value)) = buckets.next_row()? {
            if key == name {
                if value.len() < HEADER {
                    return Err(damaged(format!("the bucket {name} has no root")));
                }
                // A small bucket has its only node in its value.
                let root = value.split_to(HEADER).get_u64_le();
                return Ok(Some(self.rows(if root == 0 { Node::parse(value)? } else { self.node(root)? })));
            }
        }
        Ok(None)
    }

    fn rows(&self, root: Node) -> Rows<'_> {
        Rows { reader: self, path: vec![root], budget: self.layout.bytes(), previous: None }
    }

    fn node(&self, page: u64) -> Result<Node, Defect> {
        let Layout { page_bytes, pages, .. } = self.layout;
        let invalid = || damaged(format!("page {page} is invalid"));
        if page >= pages {
            return Err(invalid());
        }
        let (offset, first) = (page * u64::from(page_bytes), page_bytes as usize);
        let mut bytes = vec![0; first];
        self.file.read_exact_at(&mut bytes, offset)?;
        let (id, overflow) = ((&bytes[..]).get_u64_le(), (&bytes[12..]).get_u32_le());
        if id != page || page + u64::from(overflow) >= pages || overflow as usize >= MAX_NODE_BYTES / first {
            return Err(invalid());
        }
        bytes.resize((overflow as usize + 1) * first, 0);
        self.file.read_exact_at(&mut bytes[first..], offset + first as u64)?;
        Node::parse(bytes.into()).map_err(|_| invalid())
    }
}

impl Rows<'_> {
    /// The next key with its value, in ascending order.
    pub(crate) fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, Defect> {
        let Some((key, value)) = self.step(Range::next)? else { return Ok(None) };
        if self.previous.replace(key.clone()).is_some_and(|previous| previous >= key) {
            return Err(damaged("its keys are out of order"));
        }
        Ok(Some((key, value)))
    }

    /// The highest key.
    pub(crate) fn last_key(mut self) -> Result<Option<Bytes>, Defect> {
        Ok(self.step(Range::next_back)?.map(|(key, _)| key))
    }

    fn step(
        &mut self,
        take: fn(&mut Range<usize>) -> Option<usize>,
    ) -> Result<Option<(Bytes, Bytes)>, Defect> {
        while let Some(node) = self.path.last_mut() {
            let Some(offset) = take(&mut node.unvisited).map(|index| HEADER * (index + 1)) else {
                self.path.pop();
                continue;
            };
            if node.is_leaf {
                return node.row(offset).map(Some).ok_or_else(|| damaged("a value exceeds its page"));
            }
            let child = self.reader.node((&node.bytes[offset + 8..]).get_u64_le())?;
            let budget =
                self.budget.checked_sub(child.bytes.len() as u64).filter(|_| self.path.len() < MAX_DEPTH);
            self.budget = budget.ok_or_else(|| damaged("its pages do not form a tree"))?;
            self.path.push(child);
        }
        Ok(None)
    }
}

impl Node {
    fn parse(bytes: Bytes) -> Result<Self, Defect> {
        match bytes.get(8..HEADER).map(|mut header| (header.get_u16_le(), usize::from(header.get_u16_le()))) {
            Some((kind @ (BRANCH | LEAF), count)) if HEADER * (count + 1) <= bytes.len() => {
                Ok(Self { bytes, is_leaf: kind == LEAF, unvisited: 0..count })
            }
            _ => Err(damaged("a bucket is invalid")),
        }
    }

    /// The row of a leaf's element at this offset.
    fn row(&self, offset: usize) -> Option<(Bytes, Bytes)> {
        let mut element = &self.bytes[offset + 4..];
        let key = offset.checked_add(element.get_u32_le() as usize)?;
        let value = key.checked_add(element.get_u32_le() as usize)?;
        let end = value.checked_add(element.get_u32_le() as usize)?;
        (end <= self.bytes.len()).then(|| (self.bytes.slice(key..value), self.bytes.slice(value..end)))
    }
}
