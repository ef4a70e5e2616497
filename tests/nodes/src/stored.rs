//! What happens to a data directory behind its node's back.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cluster::Cluster;
use crate::faults::pick;

/// Bits are flipped among the first bytes of a file. The rest of a log segment is mostly unused.
const DAMAGED_BYTES: u64 = 1 << 20;

impl Cluster<'_> {
    /// Kills a node, and removes its data.
    pub(crate) fn empty(&mut self, node: usize) -> Result<()> {
        self.kill(node);
        Ok(fs::remove_dir_all(self.data(node))?)
    }

    /// Stops a node, copies its directory, and starts it again.
    pub(crate) fn take_copy(&mut self, node: usize) -> Result<()> {
        self.stop(node)?;
        let (data, copy) = (self.data(node), self.data(node).with_file_name("copy"));
        for file in files(&data)? {
            let to = copy.join(file.strip_prefix(&data)?);
            fs::create_dir_all(to.parent().context("it is in a directory")?)?;
            fs::copy(file, to)?;
        }
        self.start(node)?;
        self.await_all_ready()
    }

    /// Kills a node, and replaces its directory by the copy.
    pub(crate) fn put_copy_back(&mut self, node: usize) -> Result<()> {
        self.empty(node)?;
        self.nodes[node].is_harmed = true;
        Ok(fs::rename(self.data(node).with_file_name("copy"), self.data(node))?)
    }

    /// Flips a bit in one of a node's files whose path is wanted.
    pub(crate) fn flip_stored_bit(&mut self, node: usize, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
        let data = self.data(node);
        let name = |file: &Path| file.strip_prefix(&data).unwrap_or(file).display().to_string();
        let mut candidates = Vec::new();
        for file in files(&data)?.into_iter().filter(|file| is_wanted(&name(file))) {
            let mut bytes = Vec::new();
            File::open(&file)?.take(DAMAGED_BYTES).read_to_end(&mut bytes)?;
            let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
            bytes.truncate(used);
            candidates.extend((used > 0).then_some((file, bytes)));
        }
        anyhow::ensure!(!candidates.is_empty(), "node {node} has no such file");
        let (file, bytes) = pick(&mut self.random, &candidates);
        // In a text, a wrong number is worse than wrong syntax.
        let is_number = |&at: &usize| bytes[at].is_ascii_digit() && matches!(bytes[at - 1], b' ' | b':');
        let numbers = Vec::from_iter((1..bytes.len()).filter(is_number));
        let (at, bit) = match bytes.is_ascii() && !numbers.is_empty() && self.random.bool() {
            true => (pick(&mut self.random, &numbers), self.random.u8(..3)),
            false => (self.random.usize(..bytes.len()), self.random.u8(..8)),
        };
        File::options().write(true).open(&file)?.write_all_at(&[bytes[at] ^ 1 << bit], at as u64)?;
        self.nodes[node].is_harmed = true;
        self.tell(format!("node {node}: a bit flips in byte {at} of {}", name(&file)));
        Ok(())
    }
}

/// All files below a directory, in order.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}
