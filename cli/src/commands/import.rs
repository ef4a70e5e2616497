//! Import: many concurrent puts, and a checkpoint of the certain progress.

use std::collections::{HashSet, VecDeque};
use std::io::{self, BufRead, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use indicatif::ProgressBar;
use quorumkv_client::{Client, Consistency, ScanOptions, WriteError};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::checkpoint::{Checkpoint, Mark};
use crate::commands::transfer;
use crate::exit::{Code, Failure};
use crate::formats;
use crate::invocation::{self, Input};
use crate::output::{Format, Output};
use crate::records::{Line, Lines, Record};

/// The most bytes of keys and values in flight, unless a single record has more.
const MAX_IN_FLIGHT: usize = 32 << 20;

/// The most lines in a batch of the reader.
const BATCH_LINES: usize = 256;

/// A batch ends once it has this many bytes.
const BATCH_BYTES: u64 = 1 << 20;

/// The most batches that wait to be written. The reader waits when there are more.
const BATCHES: usize = 4;

/// How often the checkpoint is written.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// The kind of input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Any file with keys and values.
    Records,
    /// A backup, which was checked.
    Backup,
}

/// A finished import.
pub(super) struct Imported {
    /// Records written by this run.
    records: u64,
    /// Lines of the input.
    lines: u64,
    /// Their name: `line`, or `record` if the lines mean nothing.
    unit: &'static str,
    /// Lines that an earlier run had written.
    resumed_after: u64,
}

pub(crate) async fn run(
    client: &Client,
    import: invocation::Import,
    timeout: Duration,
    output: &mut Output,
) -> Result<(), Failure> {
    show(&write_all(client, import, Kind::Records, timeout).await?, output)
}

/// Writes all records of the input.
pub(super) async fn write_all(
    client: &Client,
    import: invocation::Import,
    kind: Kind,
    timeout: Duration,
) -> Result<Imported, Failure> {
    let invocation::Import { input, checkpoint, window } = import;
    // Input and checkpoint are checked first, because errors in them need no cluster.
    let mut opened = open(&input, kind)?;
    let cluster = transfer::cluster_id(client, timeout).await?;
    let checkpoint = checkpoint.map(Checkpoint::new);
    let mark = match &checkpoint {
        Some(checkpoint) => checkpoint.load(&cluster)?,
        None => None,
    };
    let mark = mark.unwrap_or(Mark { cluster, lines: 0, crc32c: 0, backup: None });
    let unit = opened.unit;
    if !opened.lines.skip(mark.lines, mark.crc32c).map_err(|error| unreadable(&input, &error))? {
        let why = format!("belongs to another input, of which {} {unit}s were written", mark.lines);
        return Err(checkpoint.map_or_else(|| Failure::new(Code::Other, why.clone()), |c| c.unfit(&why)));
    }
    if mark.lines > 0 && is_gone(client, opened.lines.last_record(), timeout).await? {
        let why =
            format!("does not fit the cluster, where the key of {unit} {} was deleted since", mark.lines);
        return Err(checkpoint.map_or_else(|| Failure::new(Code::Other, why.clone()), |c| c.unfit(&why)));
    }
    let Opened { lines, bytes_read, .. } = opened;
    let resumed_after = mark.lines;
    let progress = Progress { unit, bytes_read, bar: bar(&input) };
    let mut transfer = Transfer::new(client.clone(), mark, checkpoint, Limits { window, timeout }, progress);
    let ended = transfer.run(read(lines, input)).await;
    transfer.finish(ended)?;
    Ok(Imported { records: transfer.records, lines: transfer.ledger.mark.lines, unit, resumed_after })
}

/// An input whose first lines were not read yet.
struct Opened {
    lines: Lines<Box<dyn BufRead + Send>>,
    /// The unit in which the input is counted.
    unit: &'static str,
    bytes_read: Arc<AtomicU64>,
}

fn open(input: &Input, kind: Kind) -> Result<Opened, Failure> {
    let bytes_read = Arc::new(AtomicU64::new(0));
    let source = Counted { reader: input.open()?, bytes: Arc::clone(&bytes_read) };
    let converted = formats::open(source).map_err(|error| unreadable(input, &error))?;
    let lines = match kind {
        Kind::Records => Lines::new(converted.lines),
        Kind::Backup => Lines::of_backup(converted.lines),
    };
    Ok(Opened { lines, unit: if converted.is_as_given { "line" } else { "record" }, bytes_read })
}

/// Whether the cluster lacks the last record that an earlier run has written. Somebody has then deleted its
/// keys.
async fn is_gone(client: &Client, last: Option<Record>, timeout: Duration) -> Result<bool, Failure> {
    let Some(Record { key, .. }) = last else { return Ok(false) };
    // A key is the first of all keys that begin with it.
    let options = ScanOptions { after: None, limit: 1, consistency: Consistency::Quorum };
    let page = transfer::page(client, &key, &options, timeout).await?;
    Ok(page.items.first().is_none_or(|first| first.key != key))
}

/// Counts the bytes of the input, of which there may be fewer or more than of its lines.
pub(super) struct Counted {
    pub(super) reader: Box<dyn Read + Send>,
    pub(super) bytes: Arc<AtomicU64>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        self.bytes.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

/// The input cannot be read, or not be understood.
fn unreadable(input: &Input, error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::InvalidData {
        return Failure::new(Code::Other, format!("{} cannot be imported: {error}", input.name()));
    }
    input.failed("read", error)
}

/// A bar for the bytes of the input.
pub(super) fn bar(input: &Input) -> ProgressBar {
    let size = match input {
        Input::File(path) => std::fs::metadata(path).ok().filter(std::fs::Metadata::is_file),
        Input::Stdin => None,
    };
    transfer::bar(size.map(|metadata| metadata.len()))
}

/// The result of an import.
#[derive(Serialize)]
struct ImportedJson {
    /// Records written by this run.
    records: String,
    /// Lines of the input.
    lines: String,
    /// Lines that an earlier run had written.
    resumed_after: String,
}

fn show(imported: &Imported, output: &mut Output) -> Result<(), Failure> {
    let Imported { records, lines, unit, resumed_after } = *imported;
    match output.format {
        Format::Table if resumed_after > 0 => output.line(&format!(
            "imported {records} records of {lines} {unit}s, going on after {unit} {resumed_after}"
        )),
        Format::Table if unit == "record" => output.line(&format!("imported {records} records")),
        Format::Table => output.line(&format!("imported {records} records of {lines} lines")),
        Format::Raw => output.line(&records.to_string()),
        Format::Json => output.json(&ImportedJson {
            records: records.to_string(),
            lines: lines.to_string(),
            resumed_after: resumed_after.to_string(),
        }),
    }
}

/// Reads and parses in a thread of its own, because reading stdin may block for long. The thread ends with
/// the input, with the receiver of its batches, or with the process.
fn read(
    mut lines: Lines<Box<dyn BufRead + Send>>,
    input: Input,
) -> mpsc::Receiver<Result<Vec<Line>, Failure>> {
    let (sender, receiver) = mpsc::channel(BATCHES);
    std::thread::spawn(move || {
        loop {
            let batch = batch(&mut lines).map_err(|error| unreadable(&input, &error));
            let goes_on = match &batch {
                Ok(batch) if batch.is_empty() => return,
                Ok(_) => true,
                Err(_) => false,
            };
            if sender.blocking_send(batch).is_err() || !goes_on {
                return;
            }
        }
    });
    receiver
}

fn batch<R: BufRead>(lines: &mut Lines<R>) -> io::Result<Vec<Line>> {
    let mut batch = Vec::new();
    let mut begun = None;
    while batch.len() < BATCH_LINES {
        let Some(line) = lines.next()? else { break };
        let (begun, end) = (*begun.get_or_insert(line.end), line.end);
        batch.push(line);
        if end - begun >= BATCH_BYTES {
            break;
        }
    }
    Ok(batch)
}

/// The limits of an import: the concurrent writes, and the time for each.
struct Limits {
    window: usize,
    timeout: Duration,
}

/// The progress bar of an import.
struct Progress {
    /// The unit in which the input is counted: `line`, or `record` if its lines mean nothing.
    unit: &'static str,
    bytes_read: Arc<AtomicU64>,
    bar: ProgressBar,
}

/// An import under way.
struct Transfer {
    client: Client,
    limits: Limits,
    checkpoint: Option<Checkpoint>,
    ledger: Ledger,
    writes: JoinSet<Finished>,
    /// Keys that are being written. A later line with the same key waits, so that the last line wins.
    keys: HashSet<Bytes>,
    /// Bytes of the keys and values that are being written.
    in_flight: usize,
    /// Records that were certainly written.
    records: u64,
    progress: Progress,
    saved: Instant,
}

/// A write that has ended.
struct Finished {
    line: u64,
    key: Bytes,
    size: usize,
    result: Result<(), WriteError>,
}

impl Transfer {
    fn new(
        client: Client,
        mark: Mark,
        checkpoint: Option<Checkpoint>,
        limits: Limits,
        progress: Progress,
    ) -> Self {
        Self {
            client,
            limits,
            checkpoint,
            ledger: Ledger { mark, open: VecDeque::new() },
            writes: JoinSet::new(),
            keys: HashSet::new(),
            in_flight: 0,
            records: 0,
            progress,
            saved: Instant::now(),
        }
    }

    /// Writes all batches. After a failure, it still waits for the writes in flight, because they may
    /// succeed.
    async fn run(&mut self, mut batches: mpsc::Receiver<Result<Vec<Line>, Failure>>) -> Result<(), Failure> {
        let writing = async {
            let started = self.start_all(&mut batches).await;
            let finished = self.wait_until(Self::is_idle).await;
            worse(started, finished)
        };
        tokio::select! {
            ended = writing => ended,
            failure = transfer::interrupted() => Err(failure),
        }
    }

    async fn start_all(
        &mut self,
        batches: &mut mpsc::Receiver<Result<Vec<Line>, Failure>>,
    ) -> Result<(), Failure> {
        while let Some(batch) = self.next_batch(batches).await? {
            self.progress.bar.set_position(self.progress.bytes_read.load(Ordering::Relaxed));
            for line in batch? {
                self.ledger.open(&line);
                let number = line.number;
                match line.record {
                    Err(problem) => {
                        let message = format!("line {number} of the input is malformed: {problem}");
                        return Err(Failure::new(Code::Other, message).detail("line", number.to_string()));
                    }
                    Ok(None) => self.ledger.close(number),
                    Ok(Some(record)) => self.start(number, record).await?,
                }
            }
            self.save_sometimes().await?;
        }
        Ok(())
    }

    /// The next batch. Handles ended writes in the meantime, because stdin may be silent for long.
    async fn next_batch(
        &mut self,
        batches: &mut mpsc::Receiver<Result<Vec<Line>, Failure>>,
    ) -> Result<Option<Result<Vec<Line>, Failure>>, Failure> {
        loop {
            tokio::select! {
                biased;
                batch = batches.recv() => return Ok(batch),
                Some(finished) = self.writes.join_next() => self.on_finished(finished.expect("a write does not panic"))?,
            }
        }
    }

    async fn start(&mut self, line: u64, record: Record) -> Result<(), Failure> {
        let Record { key, value } = record;
        let size = key.len() + value.len();
        self.wait_until(|transfer| {
            let room = transfer.in_flight + size <= MAX_IN_FLIGHT || transfer.is_idle();
            room && transfer.writes.len() < transfer.limits.window && !transfer.keys.contains(&key)
        })
        .await?;
        self.keys.insert(key.clone());
        self.in_flight += size;
        let (client, timeout) = (self.client.clone(), self.limits.timeout);
        self.writes.spawn(async move {
            let result = transfer::put(&client, key.clone(), value, timeout).await;
            Finished { line, key, size, result }
        });
        Ok(())
    }

    fn is_idle(&self) -> bool {
        self.writes.is_empty()
    }

    /// Waits for writes to end until the condition holds, or until none is left.
    async fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let mut ended = Ok(());
        while !condition(self) {
            let Some(finished) = self.writes.join_next().await else { break };
            ended = worse(ended, self.on_finished(finished.expect("a write does not panic")));
        }
        ended
    }

    fn on_finished(&mut self, finished: Finished) -> Result<(), Failure> {
        let Finished { line, key, size, result } = finished;
        self.keys.remove(&key);
        self.in_flight -= size;
        match result {
            Ok(()) => {
                self.records += 1;
                self.ledger.close(line);
                Ok(())
            }
            Err(error) => Err(Failure::from(error).detail("line", line.to_string())),
        }
    }

    async fn save_sometimes(&mut self) -> Result<(), Failure> {
        if self.saved.elapsed() < CHECKPOINT_INTERVAL {
            return Ok(());
        }
        self.progress.bar.set_message(format!("{} records", self.records));
        self.saved = Instant::now();
        let (Some(checkpoint), mark) = (self.checkpoint.take(), self.ledger.mark.clone()) else {
            return Ok(());
        };
        // The disk may be slow, and the connections need this thread in the meantime.
        let saving = tokio::task::spawn_blocking(move || (checkpoint.save(&mark), checkpoint));
        let (saved, checkpoint) = saving.await.expect("saving does not panic");
        self.checkpoint = Some(checkpoint);
        saved
    }

    /// Cleans up. After success, the checkpoint is removed; after a failure, it gets all certain progress.
    fn finish(&self, ended: Result<(), Failure>) -> Result<(), Failure> {
        self.progress.bar.finish_and_clear();
        let (failure, lines) = match (ended, self.ledger.mark.lines) {
            (Ok(()), _) => return self.checkpoint.as_ref().map_or(Ok(()), Checkpoint::remove),
            // The first line is wrong, so there is nothing to go on after.
            (Err(failure), 0) if failure.code() == Some(Code::Other) => return Err(failure),
            (Err(failure), lines) => (failure.detail("lines_written", lines.to_string()), lines),
        };
        let unit = self.progress.unit;
        let Some(checkpoint) = &self.checkpoint else {
            let advice =
                format!("the first {lines} {unit}s are written; with --checkpoint FILE it could go on there");
            return Err(failure.advise(advice));
        };
        checkpoint.save(&self.ledger.mark)?;
        Err(failure.advise(format!(
            "the first {lines} {unit}s are written; to go on after them: {}",
            transfer::command_line()
        )))
    }
}

/// The failure to report. An unknown outcome must not be hidden by a harmless failure.
fn worse(first: Result<(), Failure>, second: Result<(), Failure>) -> Result<(), Failure> {
    let is_unknown = |failure: &Failure| failure.code() == Some(Code::OutcomeUnknown);
    match (first, second) {
        (Err(first), Err(second)) if is_unknown(&second) && !is_unknown(&first) => Err(second),
        (first, second) => first.and(second),
    }
}

/// Knows which lines were certainly written.
struct Ledger {
    /// The leading written lines.
    mark: Mark,
    /// The later lines that were begun: the checksum up to the end of each, and whether it was written.
    open: VecDeque<(u32, bool)>,
}

impl Ledger {
    /// The next line was begun.
    fn open(&mut self, line: &Line) {
        self.open.push_back((line.checksum, false));
        debug_assert_eq!(line.number, self.mark.lines + self.open.len() as u64, "lines come in order");
    }

    /// The line was certainly written, or had nothing to write.
    fn close(&mut self, line: u64) {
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
        let mut ledger = Ledger { mark, open: VecDeque::new() };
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

    #[test]
    fn batches_end_by_lines_and_by_bytes() {
        let mut many = Lines::new(io::Cursor::new("\n".repeat(BATCH_LINES + 1)));
        assert_eq!(batch(&mut many).unwrap().len(), BATCH_LINES);
        assert_eq!(batch(&mut many).unwrap().len(), 1);
        assert!(batch(&mut many).unwrap().is_empty());
        let long = format!("{}\n", "x".repeat(1 << 20)).repeat(3);
        assert_eq!(batch(&mut Lines::new(long.as_bytes())).unwrap().len(), 2);
    }
}
