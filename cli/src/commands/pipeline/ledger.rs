//! Tracks which input lines are confirmed as written, although writes complete in any order.

use std::collections::VecDeque;

use quorumkv_records::lines::Line;

use crate::checkpoint::Mark;

/// The maximum number of lines after the mark. The pipeline waits for the oldest write when there are more.
const MAX_OPEN_LINES: usize = 1 << 20;

/// Tracks which lines are confirmed as written.
pub(super) struct Ledger {
    /// The leading written lines.
    pub(super) mark: Mark,
    /// The started lines after the mark: the checksum up to the end of each, and whether it was written.
    open: VecDeque<(u32, bool)>,
}

impl Ledger {
    pub(super) const fn new(mark: Mark) -> Self {
        Self { mark, open: VecDeque::new() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.open.len() >= MAX_OPEN_LINES
    }

    /// Records the start of the next line.
    pub(super) fn open(&mut self, line: &Line) {
        self.open.push_back((line.checksum, false));
        debug_assert_eq!(line.number, self.mark.lines + self.open.len() as u64, "lines come in order");
    }

    /// Records that a line was written, or had nothing to write.
    pub(super) fn close(&mut self, line: u64) {
        let index = usize::try_from(line - self.mark.lines - 1).expect("the window fits into memory");
        self.open[index].1 = true;
        while let Some(&(crc32c, true)) = self.open.front() {
            self.open.pop_front();
            self.mark.lines += 1;
            self.mark.crc32c = crc32c;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(number: u64) -> Line {
        let checksum = u32::try_from(number).unwrap() * 10;
        Line { number, end: number, checksum, complete: true, record: Ok(None) }
    }

    #[test]
    fn the_mark_passes_only_what_has_no_gap_before_it() {
        let mark = Mark { cluster: String::new(), lines: 7, crc32c: 70, backup: None };
        let mut ledger = Ledger::new(mark);
        (8..=11).for_each(|number| ledger.open(&line(number)));
        ledger.close(9);
        ledger.close(11);
        assert_eq!((ledger.mark.lines, ledger.mark.crc32c), (7, 70));
        ledger.close(8);
        assert_eq!((ledger.mark.lines, ledger.mark.crc32c), (9, 90));
        ledger.close(10);
        assert_eq!((ledger.mark.lines, ledger.mark.crc32c), (11, 110));
        assert!(ledger.open.is_empty());
    }
}
