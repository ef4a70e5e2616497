//! Writes a file from its first byte to its last. Trees grow from their leaves, with one open node on each level.

use std::collections::BTreeMap;
use std::io::{self, Write};

use bytes::BufMut;

use super::{BRANCH, FREELIST, HEADER, LEAF, Layout, META};

const PAGE_BYTES: usize = 4096;

/// The children of a branch. So many revisions fit one page.
const FANOUT: usize = 112;

/// A leaf takes further pages until at most one in this many of its bytes is unused, because unused bytes count
/// towards etcd's quota.
const WASTE_RATIO: usize = 8;

/// The flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// A file that is being written.
pub(crate) struct Writer<W> {
    out: W,
    pages: u64,
    roots: BTreeMap<&'static str, u64>,
}

/// A bucket that is being written.
#[derive(Default)]
pub(crate) struct Tree {
    leaf: Vec<(Vec<u8>, Vec<u8>)>,
    leaf_bytes: usize,
    /// For each level from the leaves up, the first key and the page of the nodes that have no parent yet.
    levels: Vec<Vec<(Vec<u8>, u64)>>,
}

impl<W: Write> Writer<W> {
    /// The file is valid only if [`finish`](Self::finish) returns this layout.
    pub(crate) fn begin(out: W, layout: Layout) -> io::Result<Self> {
        let mut writer = Self { out, pages: 0, roots: BTreeMap::new() };
        for transaction in 0..2 {
            writer.node(META, 0, &[&layout.encode(transaction)])?;
        }
        writer.node(FREELIST, 0, &[])?;
        Ok(writer)
    }

    /// Adds a row to a bucket. Its key must exceed the earlier ones.
    pub(crate) fn push(&mut self, tree: &mut Tree, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        let (used, size) = (HEADER + tree.leaf_bytes, HEADER + key.len() + value.len());
        let unused = used.next_multiple_of(PAGE_BYTES) - used;
        if size > unused && unused * WASTE_RATIO <= used {
            self.close_leaf(tree)?;
        }
        tree.leaf_bytes += size;
        tree.leaf.push((key, value));
        Ok(())
    }

    /// Completes a bucket.
    pub(crate) fn close(&mut self, name: &'static str, mut tree: Tree) -> io::Result<()> {
        self.close_leaf(&mut tree)?;
        let mut level = 0;
        while let count @ 2.. = tree.levels[level].len() {
            self.close_branch(&mut tree, level, count)?;
            level += 1;
        }
        self.roots.insert(name, tree.levels[level][0].1);
        Ok(())
    }

    /// Writes the list of buckets.
    pub(crate) fn finish(mut self) -> io::Result<Layout> {
        let bucket =
            |(name, root): (&&str, &u64)| (name.as_bytes().to_vec(), [root.to_le_bytes(), [0; 8]].concat());
        let root = self.leaf(&Vec::from_iter(self.roots.iter().map(bucket)), IS_BUCKET)?;
        Ok(Layout { page_bytes: narrow(PAGE_BYTES), root, pages: self.pages })
    }

    fn close_leaf(&mut self, tree: &mut Tree) -> io::Result<()> {
        let page = self.leaf(&tree.leaf, 0)?;
        let (first, _) = tree.leaf.drain(..).next().unwrap_or_default();
        tree.leaf_bytes = 0;
        self.adopt(tree, 0, (first, page))
    }

    fn adopt(&mut self, tree: &mut Tree, level: usize, child: (Vec<u8>, u64)) -> io::Result<()> {
        tree.levels.resize_with(tree.levels.len().max(level + 1), Vec::new);
        tree.levels[level].push(child);
        // Two remain for the next branch, because bbolt panics when it rebalances an only child.
        if tree.levels[level].len() == FANOUT + 2 { self.close_branch(tree, level, FANOUT) } else { Ok(()) }
    }

    fn close_branch(&mut self, tree: &mut Tree, level: usize, count: usize) -> io::Result<()> {
        let first = tree.levels[level][0].0.clone();
        let (mut elements, mut keys) = (Vec::new(), Vec::new());
        for (key, page) in tree.levels[level].drain(..count) {
            elements.put_u32_le(narrow(count * HEADER - elements.len() + keys.len()));
            elements.put_u32_le(narrow(key.len()));
            elements.put_u64_le(page);
            keys.extend(key);
        }
        let page = self.node(BRANCH, count, &[&elements, &keys])?;
        self.adopt(tree, level + 1, (first, page))
    }

    fn leaf(&mut self, rows: &[(Vec<u8>, Vec<u8>)], flags: u32) -> io::Result<u64> {
        let (mut elements, mut end) = (Vec::new(), rows.len() * HEADER);
        for (key, value) in rows {
            let element = [flags, narrow(end - elements.len()), narrow(key.len()), narrow(value.len())];
            elements.extend(element.map(u32::to_le_bytes).as_flattened());
            end += key.len() + value.len();
        }
        let mut parts = vec![&elements[..]];
        parts.extend(rows.iter().flat_map(|(key, value)| [&key[..], &value[..]]));
        self.node(LEAF, rows.len(), &parts)
    }

    /// Writes a node, and returns its page.
    fn node(&mut self, kind: u16, count: usize, parts: &[&[u8]]) -> io::Result<u64> {
        let used = HEADER + parts.iter().map(|part| part.len()).sum::<usize>();
        let (page, pages) = (self.pages, used.div_ceil(PAGE_BYTES));
        let mut header = Vec::with_capacity(HEADER);
        header.put_u64_le(page);
        header.put_u16_le(kind);
        header.put_u16_le(count.try_into().expect("a node with many rows is closed"));
        header.put_u32_le(narrow(pages - 1));
        self.out.write_all(&header)?;
        parts.iter().try_for_each(|part| self.out.write_all(part))?;
        self.out.write_all(&[0; PAGE_BYTES][..pages * PAGE_BYTES - used])?;
        self.pages += pages as u64;
        Ok(page)
    }
}

fn narrow(length: usize) -> u32 {
    length.try_into().expect("no value has gigabytes")
}
