//! A stable merge sort of records by a number, in bounded memory. etcd orders keys by revision, and the state by name.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, BufMut};

/// The number and the length that precede a record.
const HEADER_BYTES: usize = 12;

pub(super) struct Sorter<'a> {
    scratch: &'a Path,
    limit: usize,
    buffer: Vec<u8>,
    index: Vec<(u64, Range<usize>)>,
    sorted: Sorted,
}

/// Sorted runs: the last one in memory, and the others in a file.
#[derive(Default)]
pub(super) struct Sorted {
    file: Option<File>,
    runs: Vec<Range<u64>>,
    last: Vec<u8>,
}

/// Reads a file from an offset of its own.
struct ReadFrom<'a>(&'a File, u64);

impl<'a> Sorter<'a> {
    /// Records beyond `limit` bytes go to an unnamed file in `scratch`.
    pub(super) fn new(scratch: &'a Path, limit: usize) -> Self {
        Self { scratch, limit, buffer: Vec::new(), index: Vec::new(), sorted: Sorted::default() }
    }

    pub(super) fn push(&mut self, number: u64, record: &[u8]) -> io::Result<()> {
        let start = self.buffer.len();
        self.buffer.put_u64(number);
        self.buffer.put_u32(record.len().try_into().map_err(io::Error::other)?);
        self.buffer.put_slice(record);
        self.index.push((number, start..self.buffer.len()));
        if self.buffer.len() + size_of_val(&*self.index) < self.limit {
            return Ok(());
        }
        self.spill().map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot sort the keys in {}: {error}", self.scratch.display()),
            )
        })
    }

    pub(super) fn finish(mut self) -> Sorted {
        self.sort();
        self.sorted
    }

    fn sort(&mut self) {
        self.index.sort_unstable_by_key(|(number, bytes)| (*number, bytes.start));
        self.sorted.last.clear();
        self.sorted.last.reserve(self.buffer.len());
        for (_, bytes) in self.index.drain(..) {
            self.sorted.last.extend_from_slice(&self.buffer[bytes]);
        }
        self.buffer.clear();
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let Sorted { file, runs, last } = &mut self.sorted;
        let file = match file {
            Some(file) => file,
            None => file.insert(tempfile::tempfile_in(self.scratch)?),
        };
        let start = runs.last().map_or(0, |run| run.end);
        runs.push(start..start + last.len() as u64);
        file.write_all_at(last, start)
    }
}

impl Sorted {
    /// Visits all records with their numbers, in order.
    pub(super) fn visit<E: From<io::Error>>(
        &self,
        mut visit: impl FnMut(u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut runs: Vec<Box<dyn BufRead + '_>> = Vec::new();
        for (file, run) in self.file.iter().cycle().zip(&self.runs) {
            runs.push(Box::new(BufReader::new(ReadFrom(file, run.start).take(run.end - run.start))));
        }
        runs.push(Box::new(&self.last[..]));
        let (mut heads, mut record) = (BinaryHeap::new(), Vec::new());
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(next_head(run, index)?);
        }
        while let Some(Reverse((number, index, length))) = heads.pop() {
            record.resize(length as usize, 0);
            runs[index].read_exact(&mut record)?;
            visit(number, &record)?;
            heads.extend(next_head(&mut runs[index], index)?);
        }
        Ok(())
    }
}

/// The number of a run's next record, the run's index, and the record's length.
fn next_head(run: &mut impl BufRead, index: usize) -> io::Result<Option<Reverse<(u64, usize, u32)>>> {
    if run.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut header = [0; HEADER_BYTES];
    run.read_exact(&mut header)?;
    let mut header = &header[..];
    Ok(Some(Reverse((header.get_u64(), index, header.get_u32()))))
}

impl Read for ReadFrom<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, self.1).inspect(|&read| self.1 += read as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sort_is_stable_with_any_number_of_runs() {
        let scratch = tempfile::tempdir().unwrap();
        let records = Vec::from_iter((0..500_u64).map(|n| (n * 7919 % 31, n.to_string().into_bytes())));
        let mut expected = records.clone();
        expected.sort_by_key(|(number, _)| *number);
        for limit in [1, 1000, usize::MAX] {
            let (mut sorter, mut found) = (Sorter::new(scratch.path(), limit), Vec::new());
            records.iter().for_each(|(number, record)| sorter.push(*number, record).unwrap());
            let collect = |number, record: &[u8]| {
                found.push((number, record.to_vec()));
                io::Result::Ok(())
            };
            sorter.finish().visit(collect).unwrap();
            assert_eq!(found, expected);
        }
    }
}
